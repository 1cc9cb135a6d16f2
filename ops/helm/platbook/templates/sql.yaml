{{- /* Serves the warehouse's tables to PostgreSQL clients. The replicas are independent. */}}
{{- if (.Values.sql).enabled }}
{{- $at := required "sql.enabled requires warehouse.to" .Values.warehouse.to }}
{{- $part := dict "root" . "component" "sql" "values" .Values.sql "port" 5433 "portName" "postgres" "protocol" "tcp" "preStop" 5 }}
{{- include "platbook.endpoint" $part }}
{{- include "platbook.budget" $part }}
{{- $args := list "sql" "serve" "--listen" "[::]:5433" "--warehouse" $at }}
{{- if and .Values.console.enabled .Values.console.exposed (include "platbook.members" . | fromJsonArray) }}
{{- $args = append $args (printf "--keys=https://%s-console.%s.svc:8083" (include "platbook.fullname" .) .Release.Namespace) }}
{{- end }}
{{- include "platbook.workload" (set $part "args" $args) }}
{{- end }}
