{{/*
Returns `perService` or `shared`. An existing installation keeps its choice, because its consumer
groups belong to the identities that it has used.
*/}}
{{- define "platbook.identities" -}}
{{- $choice := .Values.tls.identities | default "auto" }}
{{- if eq $choice "auto" }}
{{- $name := include "platbook.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $isSeparate := and .Release.IsInstall (eq .Values.tls.source "certManager") }}
{{- if $live := lookup "v1" "ConfigMap" $namespace $name }}
{{- $isSeparate = hasKey $live.data "identities.toml" }}
{{- else if lookup "v1" "Secret" $namespace (printf "%s-client" $name) }}
{{- /* Secrets outlive an uninstalled release, as its volumes do. */}}
{{- $isSeparate = not (empty (lookup "v1" "Secret" $namespace (printf "%s-metrics-identity" $name))) }}
{{- end }}
{{- $choice = $isSeparate | ternary "perService" "shared" }}
{{- /* Every template asks, so this saves repeated requests to the API server. */}}
{{- $_ := set .Values.tls "identities" $choice }}
{{- end }}
{{- $choice }}
{{- end }}

{{/*
Each identity's permissions, and the Services that its certificate names. The warehouse and the Kafka
bridge have `read` for their `verify` commands.
*/}}
{{- define "platbook.permissions" }}
ingest: {allow: [write], hosts: [ingest]}
search: {allow: [read, follow], hosts: [search, indexer]}
comps: {allow: [read, follow], hosts: {{ include "platbook.comps.members" . | fromYamlArray | concat (list "comps") | toJson }}}
alerts: {allow: [read, follow], hosts: [alerts]}
warehouse: {allow: [read, follow], hosts: [warehouse]}
kafka: {allow: [read, follow], hosts: [kafka]}
backup: {allow: [follow], hosts: [backup]}
restore: {allow: [write, follow], hosts: []}
console:
  allow: [read, follow{{ if .Values.alerts.enabled }}, users{{ end }}{{ if .Values.console.operator }}, operate{{ end }}]
  hosts: [{{ if .Values.console.exposed }}console{{ end }}]
metrics: {allow: [], hosts: []}
{{- end }}

{{/* The SPIFFE ID of a service. Takes root and identity. */}}
{{- define "platbook.spiffeId" -}}
spiffe://{{ .root.Values.tls.trustDomain | default "platbook" }}/platbook/client/{{ include "platbook.fullname" .root }}-{{ .identity }}
{{- end }}

{{/* The Secret of `identity` or, if there is none or identities are shared, of `role`. */}}
{{- define "platbook.tlsSecret" -}}
{{- $isSeparate := and (not (empty .identity)) (eq (include "platbook.identities" .root) "perService") -}}
{{ include "platbook.fullname" .root }}-{{ if $isSeparate }}{{ .identity }}-identity{{ else }}{{ .role }}{{ end }}
{{- end }}

{{/*
The value `access`, followed by an entry for each identity that it lacks. Disabled services are
included, because a client certificate without an entry may write.
*/}}
{{- define "platbook.access" -}}
{{ .Values.access }}
{{- range $identity, $entry := include "platbook.permissions" . | fromYaml }}
{{- $id := include "platbook.spiffeId" (dict "root" $ "identity" $identity) }}
{{- if not (regexMatch (printf `(?m)^[\s\[]*certificates\s*\.\s*["']%[1]s["']|^\s*["']%[1]s["']\s*[=.]` (regexQuoteMeta $id)) $.Values.access) }}
[certificates.{{ quote $id }}]
allow = {{ toJson $entry.allow }}
{{- end }}
{{- end }}
{{ end }}
