{{- $part := dict "root" . "component" "shared" }}
{{- range $suffix := include "platbook.accounts" . | splitList " " | concat (list "") | uniq }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" $suffix) $part) | nindent 2 }}
  {{- with $.Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
data:
  platbook.toml: {{ .Values.settings | quote }}
  {{- if .Values.console.publicSite }}
  # Tells later upgrades that the site closes when the value is removed.
  public-site: "true"
  {{- end }}
  {{- if eq (include "platbook.identities" .) "shared" }}
  access.toml: {{ include "platbook.access" . | quote }}
  {{- else }}
  {{- with .Values.access }}
  access.toml: {{ . | quote }}
  {{- end }}
  permissions.toml: {{ include "platbook.access" . | quote }}
  {{- with include "platbook.restrictedClient" . }}
  # Tells later upgrades that this certificate could never act for users.
  restricted-client: {{ quote . }}
  {{- end }}
  {{- end }}
  {{- if (.Values.admin).enabled }}
  admin.toml: {{ include "platbook.admin.settings" . | quote }}
  {{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- $nodes := dict "root" . "component" "node" "suffix" "node" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "platbook.metadata" $nodes | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "platbook.selector" $nodes | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "platbook.selector" $nodes | nindent 14 }}
        - podSelector:
            matchLabels:
              {{- include "platbook.selector" (dict "root" . "component" "router") | nindent 14 }}
        {{- if (.Values.admin).enabled }}
        - podSelector:
            matchLabels:
              {{- include "platbook.selector" (dict "root" . "component" "admin") | nindent 14 }}
        {{- end }}
        - {{- toYaml .Values.networkPolicy.prometheus | nindent 10 }}
{{- end }}
