{{- /* These components have no clients, so they have a Service only if something calls their probes.
Only a monitor needs to reach the pods that are not ready. */}}
{{- $isMonitored := or (.Values.admin).enabled (and .Values.console.enabled .Values.console.monitor) }}
{{- $awaited := include "platbook.awaited" . | fromYamlArray }}
{{- range include "platbook.workers" . | fromYamlArray }}
{{- if or $isMonitored (has . $awaited) }}
{{- include "platbook.endpoint" (merge (dict "root" $ "monitored" $isMonitored) .) }}
{{- end }}
{{- end }}

{{- /* The workers that must accept an empty cluster before a feed writes to it. Certificates from
Secrets may lack their names, which would hold the feed back for good. */}}
{{- define "platbook.awaited" }}
{{- if and (eq .Values.tls.source "certManager") (or .Values.ingesters.queueUrl (.Values.pull).sources) }}
{{- range include "platbook.workers" . | fromYamlArray }}
{{ if has .component (list "warehouse" "backup") }}- {{ toJson . }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The environment of a feed. */}}
{{- define "platbook.waitFor" }}
{{- $urls := list }}
{{- range include "platbook.awaited" . | fromYamlArray }}
{{- $urls = append $urls (printf "https://%s-%s.%s.svc:%d" (include "platbook.fullname" $) .component $.Release.Namespace (int .port)) }}
{{- end }}
{{- with $urls }}- {name: PLATBOOK_WAIT_FOR, value: {{ join "," . | quote }}}{{ end }}
{{- end }}

{{- define "platbook.workers" }}
{{ if .Values.ingesters.queueUrl }}- {component: ingest, port: 9091}{{ end }}
{{ if (.Values.pull).sources }}- {component: pull, port: 8089}{{ end }}
{{ if .Values.warehouse.to }}- {component: warehouse, port: 8084}{{ end }}
{{ if .Values.backup.to }}- {component: backup, port: 8085}{{ end }}
{{ if .Values.kafka.brokers }}- {component: kafka, port: 8086}{{ end }}
{{- end }}
