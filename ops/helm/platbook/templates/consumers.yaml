{{- /* Consumers whose replicas share the work: ingesters through the queue, and the warehouse and
the backup through a consumer group. */}}
{{- $parts := list }}
{{- /* These variables let commands such as `forget` find the copies after `kubectl exec`. */}}
{{- $backupEnv := list }}
{{- with .Values.backup.to }}{{ $backupEnv = list (dict "name" "PLATBOOK_BACKUP" "value" .) }}{{ end }}
{{- with .Values.ingesters.queueUrl }}
{{- $args := list "ingest" "--listen" "[::]:9091" "--queue-url" . }}
{{- if $.Values.ingesters.trackHistory }}{{ $args = append $args "--track-history" }}{{ end }}
{{- $parts = append $parts (dict "component" "ingest" "values" $.Values.ingesters "port" 9091 "args" $args "env" (include "platbook.waitFor" $)) }}
{{- end }}

{{- with .Values.warehouse.to }}
{{- /* The member name defaults to the pod's name, which a restarted container keeps. */}}
{{- $args := list "warehouse" "--listen" "[::]:8084" "--warehouse" . }}
{{- with $.Values.warehouse.derivedRetentionHours }}
{{- $args = concat $args (list "--derived-retention-hours" (toString (int .))) }}
{{- end }}
{{- $env := append $backupEnv (dict "name" "PLATBOOK_WAREHOUSE" "value" .) }}
{{- $part := dict "component" "warehouse" "values" $.Values.warehouse "port" 8084 "args" $args "env" (toYaml $env) }}
{{- $parts = append $parts (set $part "exclusive" (le (int $.Values.warehouse.replicas) 1)) }}
{{- end }}

{{- with .Values.backup.to }}
{{- $backup := $.Values.backup }}
{{- $args := list "backup" "--listen" "[::]:8085" "--to" . }}
{{- $env := toYaml $backupEnv }}
{{- if $backup.group }}
{{- $env = print $env "\n- {name: PLATBOOK_BACKUP_MEMBER, valueFrom: {fieldRef: {fieldPath: metadata.name}}}" }}
{{- $args = concat $args (list "--group" $backup.group) }}
{{- else if gt (int $backup.replicas) 1 }}
{{- fail "backup.replicas above 1 requires backup.group; without it, the replicas stop each other" }}
{{- end }}
{{- $part := dict "component" "backup" "values" $backup "port" 8085 "args" $args "env" $env }}
{{- $parts = append $parts (set $part "exclusive" (not $backup.group)) }}
{{- end }}

{{- range $part := $parts }}
{{- $_ := set $part "root" $ }}
{{- include "platbook.budget" $part }}
{{- include "platbook.workload" $part }}
{{- end }}
