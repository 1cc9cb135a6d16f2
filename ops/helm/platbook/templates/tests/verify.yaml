{{- /* `helm test` verifies that all replicas hold identical data. */}}
{{- $part := dict "root" . "component" "verify" "suffix" "verify" }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    {{- include "platbook.jobAnnotations" $part | nindent 4 }}
spec:
  restartPolicy: Never
  {{- $values := dict "resources" (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) }}
  {{- $own := dict "values" $values "args" (list "cluster" "verify") "role" "operator" }}
  {{- include "platbook.pod" (merge $own $part) | nindent 2 }}
