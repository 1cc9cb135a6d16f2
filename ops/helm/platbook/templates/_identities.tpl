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
{{- /* Release 0.2.0 stored the permissions as identities.toml. */}}
{{- $isSeparate = or (hasKey $live.data "permissions.toml") (hasKey $live.data "identities.toml") }}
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

{{/* Each identity's permissions, from the table that `platbook setup` also reads, and the Services
that its certificate names. */}}
{{- define "platbook.permissions" }}
{{- $console := .Values.console }}
{{- $hosts := dict "restore" list "metrics" list "search" (list "search" "indexer")
    "comps" (include "platbook.comps.members" . | fromYamlArray | concat (list "comps"))
    "console" (empty $console.exposed | ternary list (list "console")) }}
{{- range $identity, $allow := .Files.Get "files/permissions.json" | fromJson }}
{{- if eq $identity "console" }}
{{- if and $console.enabled $.Values.alerts.enabled }}{{ $allow = append $allow "users" }}{{ end }}
{{- if and $console.enabled $console.members }}{{ $allow = append $allow "ingest" }}{{ end }}
{{- if $console.operator }}{{ $allow = append $allow "operate" }}{{ end }}
{{- end }}
{{- if and (eq $identity "ingest") $.Values.ingesters.trackHistory }}{{ $allow = append $allow "read" }}{{ end }}
{{ $identity }}:
  allow: {{ toJson $allow }}
  hosts: {{ hasKey $hosts $identity | ternary (get $hosts $identity) (list $identity) | toJson }}
{{- end }}
{{- end }}

{{/*
The ID of the Secret RELEASE-client, if the chart restricts it. No service uses that certificate
once each has its own, but an existing installation's clients may rely on all that it allows.
*/}}
{{- define "platbook.restrictedClient" -}}
{{- $name := include "platbook.fullname" . }}
{{- $isNew := .Release.IsInstall }}
{{- if $live := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $isNew = hasKey $live.data "restricted-client" }}
{{- else if lookup "v1" "Secret" .Release.Namespace (printf "%s-client" $name) }}
{{- $isNew = false }}
{{- end }}
{{- if and $isNew (eq .Values.tls.source "certManager") }}spiffe://platbook/platbook/client/{{ $name }}{{ end }}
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
{{- $root := . }}
{{- $entries := dict }}
{{- range $identity, $entry := include "platbook.permissions" $root | fromYaml }}
{{- $_ := set $entries (include "platbook.spiffeId" (dict "root" $root "identity" $identity)) $entry.allow }}
{{- end }}
{{- with include "platbook.restrictedClient" $root }}
{{- $_ := set $entries . (list "read" "ingest" "follow") }}
{{- end -}}
{{ $root.Values.access }}
{{- range $id, $allow := $entries }}
{{- if not (regexMatch (printf `(?m)^[\s\[]*certificates\s*\.\s*["']%[1]s["']|^\s*["']%[1]s["']\s*[=.]` (regexQuoteMeta $id)) $root.Values.access) }}
[certificates.{{ quote $id }}]
allow = {{ toJson $allow }}
{{- end }}
{{- end }}
{{ end }}
