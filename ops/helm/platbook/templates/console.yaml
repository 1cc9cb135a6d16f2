{{- $console := .Values.console }}
{{- if $console.enabled }}
{{- $name := include "platbook.fullname" . }}
{{- $role := $console.operator | ternary "operator" "client" }}
{{- $part := dict "root" . "component" "console" "values" $console "role" $role }}
{{- $service := printf "https://%s-%%s.%s.svc:%%d" $name .Release.Namespace }}
{{- $args := list "console" "--listen" ($console.exposed | ternary "[::]:8083" "127.0.0.1:8083") }}
{{- if $console.exposed }}{{ $args = append $args "--insecure" }}{{ end }}
{{- if $console.operator }}{{ $args = append $args "--operator" }}{{ end }}
{{- if .Values.search.enabled }}{{ $args = concat $args (list "--search" (printf $service "search" 8081)) }}{{ end }}
{{- if (.Values.comps).enabled }}{{ $args = concat $args (list "--comps" (printf $service "comps" 8088)) }}{{ end }}
{{- if .Values.alerts.enabled }}{{ $args = concat $args (list "--alerts" (printf $service "alerts" 8082)) }}{{ end }}
{{- $signIn := $console.signIn | default dict }}
{{- if or $signIn.email $signIn.oidcIssuer }}
{{- if not .Values.alerts.enabled }}{{ fail "console.signIn requires alerts.enabled" }}{{ end }}
{{- if not $console.envFrom }}{{ fail "console.signIn requires PLATBOOK_CONSOLE_SESSION_KEY in console.envFrom" }}{{ end }}
{{- $url := required "console.signIn.publicUrl is required" $signIn.publicUrl }}
{{- $args = concat $args (list "--auth" "--behind-proxy" "--public-url" $url) }}
{{- if $signIn.email }}{{ $args = append $args "--sign-in" }}{{ end }}
{{- range $signIn.administrators }}{{ $args = concat $args (list "--administrator" .) }}{{ end }}
{{- end }}
{{- range include "platbook.members" . | fromJsonArray }}
{{- if not (or $signIn.email $signIn.oidcIssuer) }}{{ fail "console.members requires console.signIn" }}{{ end }}
{{- $args = append $args (printf "--members=%s" .) }}
{{- end }}
{{- range $flag, $value := dict "--oidc-issuer" $signIn.oidcIssuer "--oidc-client-id" $signIn.oidcClientId
    "--outlines" $console.outlines "--tiles" $console.tiles "--map-attribution" $console.mapAttribution }}
{{- if $value }}{{ $args = concat $args (list $flag $value) }}{{ end }}
{{- end }}
{{- with (.Values.pull).photos }}{{ $args = concat $args (list "--photos" .) }}{{ end }}
{{- if $console.pictures }}{{ $args = append $args "--pictures" }}{{ end }}
{{- /* Kubernetes expands $(NAME) in arguments, and reads $$ as $. */}}
{{- with $console.disclaimer }}{{ $args = append $args (printf "--disclaimer=%s" (replace "$" "$$" .)) }}{{ end }}
{{- if $console.warehouse }}
{{- $args = concat $args (list "--warehouse" (required "console.warehouse requires warehouse.to" .Values.warehouse.to)) }}
{{- end }}
{{- if $console.monitor }}
{{- range include "platbook.workers" . | fromYamlArray }}
{{- $args = concat $args (list "--monitor" (printf "%s=%s" .component (printf $service .component (int .port)))) }}
{{- end }}
{{- end }}
{{- $_ := set $part "args" $args }}
{{- /* The kubelet cannot probe a console that listens only on loopback. */}}
{{- if $console.exposed }}
{{- $part = merge $part (dict "port" 8083 "protocol" "http" "preStop" 5) }}
{{- include "platbook.endpoint" $part }}
{{- end }}
{{- include "platbook.budget" $part }}
{{- include "platbook.workload" $part }}
{{- end }}
