{{- /* Moves replicas to the remaining nodes before the StatefulSet scales down. */}}
{{- $nodes := .Values.nodes }}
{{- $name := printf "%s-node" (include "platbook.fullname" .) }}
{{- $is := false }}
{{- if eq $nodes.drain "auto" }}
{{- $before := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $before }}{{ $is = ne (int $before.spec.replicas) (int $nodes.replicas) }}{{ end }}
{{- else }}
{{- $is = eq $nodes.drain "always" }}
{{- end }}
{{- if $is }}
{{- $part := dict "root" . "component" "drain" "suffix" "drain" }}
{{- $stay := list }}
{{- range $id := untilStep 1 (add1 $nodes.replicas | int) 1 }}
{{- $stay = append $stay (printf "%s-%d.%s.%s.svc:7000" $name $id $name $.Release.Namespace) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    metadata:
      labels:
        {{- include "platbook.labels" $part | nindent 8 }}
      annotations:
        {{- include "platbook.jobAnnotations" $part | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- $values := dict "resources" (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) }}
      {{- $args := list "cluster" "drain" "--except" (join "," $stay) }}
      {{- $own := dict "values" $values "args" $args "role" "operator" }}
      {{- include "platbook.pod" (merge $own $part) | nindent 6 }}
{{- end }}
