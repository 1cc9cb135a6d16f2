{{- $secret := include "platbook.tlsSecret" (dict "root" . "role" "client" "identity" "metrics") }}
{{- $part := dict "root" . "component" "monitoring" }}
{{- $labels := .Values.monitoring.labels }}
{{- if .Values.monitoring.scrape }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
    {{- with $labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: platbook
      app.kubernetes.io/instance: {{ .Release.Name }}
  podMetricsEndpoints:
    - port: http
      scheme: https
      tlsConfig:
        serverName: platbook
        ca: {secret: {name: {{ $secret }}, key: ca.crt}}
        cert: {secret: {name: {{ $secret }}, key: tls.crt}}
        keySecret: {name: {{ $secret }}, key: tls.key}
{{- end }}
{{- if .Values.monitoring.alarms }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
    {{- with $labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/alarms.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" "dashboard") $part) | nindent 2 }}
    grafana_dashboard: "1"
data:
  platbook.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}
