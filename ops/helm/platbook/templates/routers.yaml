{{- $routers := .Values.routers }}
{{- $part := dict "root" . "component" "router" "suffix" "router" "values" $routers }}
apiVersion: v1
kind: Service
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
  {{- with $routers.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $routers.service.type }}
  {{- if (.Values.restore).from }}
  # No router is ready during a restore, but the restore itself must reach them.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- include "platbook.selector" $part | nindent 4 }}
  ports:
    - {name: http, port: {{ $routers.service.port }}, targetPort: http, appProtocol: https}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
spec:
  {{- if not $routers.autoscaling.enabled }}
  replicas: {{ $routers.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      {{- include "platbook.selector" $part | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "platbook.labels" $part | nindent 8 }}
      annotations:
        {{- include "platbook.annotations" $part | nindent 8 }}
    spec:
      {{- $nodes := regexReplaceAll "[0-9]+=" (include "platbook.founders" .) "" }}
      {{- $args := list "router" "--listen" "[::]:8443" "--nodes" $nodes }}
      {{- $spread := include "platbook.spread" $part }}
      {{- /* The preStop delay lets the endpoint's removal reach clients before shutdown. */}}
      {{- $own := dict "args" $args "role" "router" "port" 8443 "preStop" 5 "spread" $spread }}
      {{- include "platbook.pod" (merge $own $part) | nindent 6 }}
{{- include "platbook.budget" $part }}
{{- if $routers.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ include "platbook.fullname" . }}-router}
  minReplicas: {{ $routers.autoscaling.min }}
  maxReplicas: {{ $routers.autoscaling.max }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ $routers.autoscaling.cpuPercent }}}
{{- end }}
