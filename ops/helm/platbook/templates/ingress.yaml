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
    (dict "component" "console" "ingress" $console.ingress "port" 8083 "paths" (list "/"))
    (dict "component" "router" "ingress" .Values.routers.ingress "port" .Values.routers.service.port "paths" (list "/v1"))
    (dict "component" "alerts" "ingress" .Values.alerts.ingress "port" 8082 "paths" (list "/u" "/c" "/b")) }}
{{- $ingress := $route.ingress | default dict }}
{{- $service := printf "%s-%s" (include "platbook.fullname" $) $route.component }}
{{- if and $ingress.host ($ingress.gateway).name }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  {{- include "platbook.metadata" (dict "root" $ "component" $route.component "suffix" $route.component) | nindent 2 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs: [{{ omit $ingress.gateway "caConfigMap" | toJson }}]
  hostnames: [{{ quote $ingress.host }}]
  rules:
    - matches:
        {{- range $route.paths }}
        - path: {type: PathPrefix, value: {{ . }}}
        {{- end }}
      backendRefs: [{name: {{ $service }}, port: {{ $route.port }}}]
      {{- if ne $route.component "alerts" }}
      # Change streams and live pages stay open, and many gateways end a request after 15 seconds.
      timeouts: {request: 0s}
      {{- end }}
{{- if ne $route.component "console" }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  {{- include "platbook.metadata" (dict "root" $ "component" $route.component "suffix" $route.component) | nindent 2 }}
spec:
  targetRefs: [{group: "", kind: Service, name: {{ $service }}}]
  validation:
    hostname: platbook
    {{- $problem := printf "the %s accepts only HTTPS, so its ingress.gateway requires caConfigMap" $route.component }}
    caCertificateRefs: [{group: "", kind: ConfigMap, name: {{ required $problem $ingress.gateway.caConfigMap | quote }}}]
{{- end }}
{{- else if $ingress.host }}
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
              service: {name: {{ $service }}, port: {name: http}}
          {{- end }}
{{- end }}
{{- end }}
