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
{{- if and $console.enabled (include "platbook.members" $ | fromJsonArray) }}{{ $allow = append $allow "ingest" }}{{ end }}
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
The ID in the Secret RELEASE-client. A certificate that the administrator supplies can have any
name, so it is read from the DER encoding, in which one byte with its length precedes the URI.
*/}}
{{- define "platbook.sharedId" -}}
{{- $name := include "platbook.fullname" . }}
{{- $id := printf "spiffe://platbook/platbook/client/%s" $name }}
{{- if eq .Values.tls.source "secret" }}
{{- $id = printf "spiffe://%s/platbook/client/%s" (.Values.tls.trustDomain | default "platbook") $name }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (printf "%s-client" $name) }}
{{- $pem := get ($secret.data | default dict) "tls.crt" | b64dec }}
{{- $der := regexFind "-----BEGIN CERTIFICATE-----[^-]+" $pem | trimPrefix "-----BEGIN CERTIFICATE-----" | nospace | b64dec }}
{{- with regexFind "(?s).spiffe://[!-~]+" $der }}
{{- $found := substr 1 (index . 0 | add1 | int) . }}
{{- if contains "/platbook/client/" $found }}{{ $id = $found }}{{ end }}
{{- end }}
{{- end }}
{{- $id }}
{{- end }}

{{/* The permissions that the chart grants, by SPIFFE ID, as JSON. Disabled services are included,
because a certificate from an earlier release may write if it has no entry. */}}
{{- define "platbook.grants" -}}
{{- $services := include "platbook.permissions" . | fromYaml }}
{{- $grants := dict }}
{{- if eq (include "platbook.identities" .) "perService" }}
{{- range $identity, $entry := $services }}
{{- $_ := set $grants (include "platbook.spiffeId" (dict "root" $ "identity" $identity)) $entry.allow }}
{{- end }}
{{- with include "platbook.restrictedClient" . }}
{{- $_ := set $grants . (list "read" "ingest" "follow") }}
{{- end }}
{{- else }}
{{- $allow := list "read" "write" "follow" }}
{{- if has "users" $services.console.allow }}{{ $allow = append $allow "users" }}{{ end }}
{{- $_ := set $grants (include "platbook.sharedId" .) $allow }}
{{- end }}
{{- toJson $grants }}
{{- end }}

{{/* The value `access`, followed by an entry for each identity that it lacks. */}}
{{- define "platbook.access" -}}
{{- $access := .Values.access -}}
{{ $access }}
{{- range $id, $allow := include "platbook.grants" . | fromJson }}
{{- if not (regexMatch (printf `(?m)^[\s\[]*certificates\s*\.\s*["']%[1]s["']|^\s*["']%[1]s["']\s*[=.]` (regexQuoteMeta $id)) $access) }}
[certificates.{{ quote $id }}]
allow = {{ toJson $allow }}
{{- else if has "users" $allow }}
{{- $own := regexFind (printf `%s["'][^\[]*allow\s*=\s*\[[^\]]*` (regexQuoteMeta $id)) $access }}
{{- if and (regexMatch `["']write["']` $own) (not (regexMatch `["']users["']` $own)) }}
{{- fail (printf "in the value `access`, add \"users\" to `allow` of %s: the console needs it, and `write` does not include it" $id) }}
{{- end }}
{{- end }}
{{- end }}
{{ end }}

{{/*
Returns `true` if the site is public only because it was before `console.publicSite` existed: its
running console has sign-in without members, and no earlier revision has stated the value.
*/}}
{{- define "platbook.inheritsPublicSite" -}}
{{- if not (kindIs "bool" .Values.console.publicSite) }}
{{- $name := include "platbook.fullname" . }}
{{- $settings := (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default dict }}
{{- with lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-console" $name) }}
{{- $args := (first .spec.template.spec.containers).args }}
{{- $hasSignIn := or (has "--sign-in" $args) (has "--oidc-issuer" $args) }}
{{- if and $hasSignIn (not (contains " --members=" (join " " $args))) (not (hasKey $settings "public-site")) }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The console's `--members`, as JSON. A site with sign-in is closed unless it is public. */}}
{{- define "platbook.members" -}}
{{- $console := .Values.console }}
{{- $members := $console.members | default list }}
{{- $hasSignIn := or ($console.signIn).email ($console.signIn).oidcIssuer }}
{{- if and $console.publicSite (or $members (not $hasSignIn)) }}
{{- fail "console.publicSite requires console.signIn, and excludes console.members" }}
{{- end }}
{{- if and $hasSignIn (not $members) (not $console.publicSite) (not (include "platbook.inheritsPublicSite" .)) }}
{{- $members = list "invited" }}
{{- end }}
{{- toJson $members }}
{{- end }}
