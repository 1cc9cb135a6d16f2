{{- $job := .Values.warehouse.job | default dict }}
{{- with $job.command }}
{{- $parts := $job.parts | default 16 | int }}
{{- $at := required "warehouse.job requires warehouse.to" $.Values.warehouse.to }}
{{- $args := list "warehouse" . "--warehouse" $at "--part" (printf "$(JOB_COMPLETION_INDEX)/%d" $parts) }}
{{- $imports := eq . "import-versions" }}
{{- if $imports }}
{{- if not $job.files }}
{{- fail "warehouse.job.command=import-versions requires warehouse.job.files" }}
{{- end }}
{{- $args = concat (list "warehouse" . "--warehouse" $at "--pod" (printf "$(JOB_COMPLETION_INDEX)/%d" $parts)) $job.files }}
{{- end }}
{{- range $job.flags }}
{{- $args = append $args (toString .) }}
{{- end }}
{{- /* A Job's pods are immutable, so each revision has its own Job. Its labels differ from the
members', whose Service and disruption budget must not select it. */}}
{{- $labels := dict "root" $ "component" "warehouse-job" "suffix" (printf "job-%d" $.Release.Revision) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "platbook.metadata" $labels | nindent 2 }}
spec:
  completionMode: Indexed
  {{- with $.Values.finishedJobSeconds }}
  ttlSecondsAfterFinished: {{ int . }}
  {{- end }}
  {{- if $imports }}
  {{- /* Pods start in the order of their indexes. The second half waits for the first, and would wait for ever for a part that has failed. */}}
  completions: {{ mul 2 $parts }}
  maxFailedIndexes: 0
  {{- else }}
  completions: {{ $parts }}
  {{- end }}
  parallelism: {{ $job.parallelism | default 4 }}
  backoffLimitPerIndex: 2
  template:
    metadata:
      labels:
        {{- include "platbook.labels" $labels | nindent 8 }}
      annotations:
        {{- include "platbook.jobAnnotations" (dict "root" $ "values" $.Values.warehouse) | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "platbook.pod" (dict "root" $ "component" "warehouse" "values" $.Values.warehouse "role" "client" "identity" "warehouse" "args" $args "scratch" $job) | nindent 6 }}
{{- end }}
