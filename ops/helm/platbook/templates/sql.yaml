{{- /* Serves the warehouse's tables to PostgreSQL clients. The replicas are independent. */}}
{{- if (.Values.sql).enabled }}
{{- $at := required "sql.enabled requires warehouse.to" .Values.warehouse.to }}
{{- $part := dict "root" . "component" "sql" "values" .Values.sql "port" 5433 "portName" "postgres" "protocol" "tcp" "preStop" 5 }}
{{- include "platbook.endpoint" $part }}
{{- include "platbook.budget" $part }}
{{- include "platbook.workload" (set $part "args" (list "sql" "serve" "--listen" "[::]:5433" "--at" $at)) }}
{{- end }}
