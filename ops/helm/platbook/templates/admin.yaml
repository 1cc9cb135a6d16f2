{{- /* A pod with the operator certificate, for `kubectl exec`. The image has no shell to keep it alive,
so it runs a console that only `kubectl port-forward` can reach. */}}
{{- if (.Values.admin).enabled }}
{{- /* The usual Service has no endpoints during an outage, which is when a diagnosis is needed. */}}
{{- include "platbook.endpoint" (dict "root" . "component" "router" "suffix" "router-all" "port" 8443 "monitored" true) }}
{{- if and .Values.search.enabled (.Values.search.engine).url }}
{{- include "platbook.endpoint" (dict "root" . "component" "indexer" "port" 8081 "monitored" true) }}
{{- end }}
{{- $routers := printf "%s,https://%s-router-all.%s.svc:8443" (include "platbook.router" .) (include "platbook.fullname" .) .Release.Namespace }}
{{- $part := dict "root" . "component" "admin" "values" .Values.admin "role" "operator" "identity" "" "config" "admin" "router" $routers }}
{{- $_ := set $part "args" (list "console" "--listen" "127.0.0.1:8083" "--operator") }}
{{- include "platbook.budget" $part }}
{{- include "platbook.workload" $part }}
{{- end }}

{{- /* The configuration file that tells `doctor`, `explain` and `debug bundle` where the processes are. */}}
{{- define "platbook.admin.settings" }}
{{- $processes := include "platbook.workers" . | fromYamlArray }}
{{- range list
    (dict "component" "router-all" "name" "router" "port" 8443 "enabled" true)
    (dict "component" "search" "port" 8081 "enabled" .Values.search.enabled)
    (dict "component" "indexer" "name" "search-indexer" "port" 8081 "enabled" (and .Values.search.enabled (.Values.search.engine).url))
    (dict "component" "comps" "port" 8088 "enabled" (and (.Values.comps).enabled (not .Values.comps.group)))
    (dict "component" "alerts" "port" 8082 "enabled" .Values.alerts.enabled)
    (dict "component" "console" "port" 8083 "enabled" (and .Values.console.enabled .Values.console.exposed)) }}
{{- if .enabled }}{{ $processes = append $processes . }}{{ end }}
{{- end }}
{{- range include "platbook.comps.members" . | fromYamlArray }}
{{- $processes = append $processes (dict "component" . "port" 8088) }}
{{- end }}
{{- $monitors := list }}
{{- range $processes }}
{{- $monitors = append $monitors (printf "%s=https://%s-%s.%s.svc:%d" (.name | default .component) (include "platbook.fullname" $) .component $.Release.Namespace (int .port)) }}
{{- end -}}
monitor = [
{{- range $monitors }}
  "{{ . }}",
{{- end }}
]
{{- /* The pod's console reads the list above too, and speaks only HTTP. */}}
{{- if (.Values.sql).enabled }}
[client]
monitor = {{ append $monitors (printf "sql=postgresql://%s-sql.%s.svc:5433" (include "platbook.fullname" .) .Release.Namespace) | toJson }}
{{- end }}
{{- if (.Values.restore).from }}
[doctor]
restoring = true
{{- end }}
{{ end }}
