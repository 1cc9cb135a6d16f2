{{- $restore := .Values.restore | default dict }}
{{- if $restore.from }}
{{- if eq (trimSuffix "/" $restore.from) (trimSuffix "/" .Values.backup.to) }}
{{- fail "backup.to must differ from restore.from; the restored cluster cannot continue the old backup" }}
{{- else if (.Values.warehouse.job).command }}
{{- fail "warehouse.job cannot run during a restore" }}
{{- end }}
{{- $parts := $restore.parts | default 1 | int }}
{{- /* The long deadline covers the start of a cluster that is installed together with the Job. */}}
{{- $args := list "restore" "--from" $restore.from "--resume" "--deadline-ms" "60000" }}
{{- with $restore.at }}{{ $args = concat $args (list "--at" .) }}{{ end }}
{{- if gt $parts 1 }}
{{- $exchange := required "restore.parts above 1 requires restore.exchange" $restore.exchange }}
{{- $args = concat $args (list "--part" (printf "$(JOB_COMPLETION_INDEX)/%d" $parts) "--exchange" $exchange) }}
{{- end }}
{{- $values := set (omit .Values.backup "resources") "resources" ($restore.resources | default dict) }}
{{- /* A Job's pods are immutable, so each revision has its own Job, which resumes the previous one. */}}
{{- $part := dict "root" . "component" "restore" "suffix" (printf "restore-%d" .Release.Revision) }}
{{- $part = merge $part (dict "values" $values "args" $args "role" "client" "identity" "restore" "account" "backup" "scratch" $restore) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
spec:
  completionMode: Indexed
  {{- with .Values.finishedJobSeconds }}
  ttlSecondsAfterFinished: {{ int . }}
  {{- end }}
  completions: {{ $parts }}
  # The parts wait for each other, so all must run at once, and none can finish if one gives up.
  parallelism: {{ $parts }}
  backoffLimitPerIndex: 6
  maxFailedIndexes: 0
  podReplacementPolicy: Failed
  template:
    metadata:
      labels:
        {{- include "platbook.labels" $part | nindent 8 }}
      annotations:
        {{- include "platbook.jobAnnotations" $part | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "platbook.pod" $part | nindent 6 }}
{{- end }}
