{{- $console := .Values.console }}
{{- if ($console.ingress).host }}
{{- if not (and $console.enabled $console.exposed) }}
{{- fail "console.ingress requires console.enabled and console.exposed" }}
{{- else if not (or ($console.signIn).email ($console.signIn).oidcIssuer $console.proxyAuthenticates) }}
{{- fail "console.ingress requires console.signIn, or console.proxyAuthenticates if the ingress has its own login" }}
{{- end }}
{{- end }}
{{- if and (.Values.alerts.ingress).host (not .Values.alerts.enabled) }}
{{- fail "alerts.ingress requires alerts.enabled" }}
{{- end }}

{{- /* Alerts publishes only its unsubscribe links, confirmation links and bounce notifications. */}}
{{- range $route := list
    (dict "component" "console" "ingress" $console.ingress "paths" (list "/"))
    (dict "component" "router" "ingress" .Values.routers.ingress "paths" (list "/v1"))
    (dict "component" "alerts" "ingress" .Values.alerts.ingress "paths" (list "/u" "/c" "/b")) }}
{{- $ingress := $route.ingress | default dict }}
{{- if $ingress.host }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "platbook.metadata" (dict "root" $ "component" $route.component "suffix" $route.component) | nindent 2 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $ingress.host }}]
      {{- with $ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          {{- range $route.paths }}
          - path: {{ . }}
            pathType: Prefix
            backend:
              service: {name: {{ include "platbook.fullname" $ }}-{{ $route.component }}, port: {name: http}}
          {{- end }}
{{- end }}
{{- end }}
