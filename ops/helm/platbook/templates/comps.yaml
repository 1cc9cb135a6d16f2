{{- /* Comps: replicas with a volume each, which are independent or divide the markets in a group. */}}
{{- if (.Values.comps).enabled }}
{{- $part := dict "root" . "component" "comps" "values" .Values.comps "port" 8088 "storage" true "preStop" 5 }}
{{- $args := list "comps" "--listen" "[::]:8088" "--data" "/data/comps" }}
{{- with .Values.comps.group }}
{{- $url := printf "https://{member}.%s.svc:8088" $.Release.Namespace }}
{{- $args = concat $args (list "--group" . "--member" "$(POD_NAME)" "--member-url" $url) }}
{{- $_ := set $part "env" "- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}" }}
{{- end }}
{{- include "platbook.endpoint" $part }}
{{- /* Pods get DNS names only from a headless governing Service. Neither the StatefulSet's serviceName
nor that Service's cluster IP can change, so each member has a Service of its own. */}}
{{- range include "platbook.comps.members" . | fromYamlArray }}
{{- include "platbook.endpoint" (merge (dict "suffix" . "pod" . "monitored" true) $part) }}
{{- end }}
{{- include "platbook.budget" $part }}
{{- include "platbook.workload" (set $part "args" $args) }}
{{- end }}

{{- /* The pods in `comps.group`, without the release's prefix, as a YAML list. */}}
{{- define "platbook.comps.members" }}
{{- if and (.Values.comps).enabled .Values.comps.group }}
{{- range until (int (.Values.comps.replicas | default 1)) }}
- comps-{{ . }}
{{- end }}
{{- end }}
{{- end }}
