{{- /* Search: independent replicas with an embedded index each, or stateless API replicas and a
consumer group of indexers on OpenSearch. */}}
{{- $search := .Values.search }}
{{- if $search.enabled }}
{{- $engine := $search.engine | default dict }}
{{- $api := dict "root" . "component" "search" "values" $search "port" 8081 "preStop" 5 }}
{{- $args := list "search" "--listen" "[::]:8081" }}
{{- $_ := set $api "args" (concat $args (list "--data" "/data/search")) }}
{{- $_ := set $api "storage" true }}

{{- if $engine.url }}
{{- $hasPassword := regexMatch "^https?://[^/@]*:[^/]+@" $engine.url }}
{{- if and $hasPassword (not (regexMatch "^https?://[^/@]*:\\$\\(\\w+\\)@[^@]*$" $engine.url)) }}
{{- fail "search.engine.url contains a password; write $(NAME) instead, and supply NAME in search.envFrom" }}
{{- end }}
{{- /* Unlike an argument, the variable does not reveal an expanded password in the process list. */}}
{{- $remote := dict "env" (list (dict "name" "PLATBOOK_SEARCH_ENGINE" "value" $engine.url) | toYaml) "secret" $engine.caSecret }}
{{- range $flag, $value := dict "--engine-index" $engine.index "--engine-aws-region" $engine.awsRegion }}
{{- if $value }}{{ $args = concat $args (list $flag $value) }}{{ end }}
{{- end }}
{{- if $engine.caSecret }}{{ $args = concat $args (list "--engine-ca" "/secrets/ca.crt") }}{{ end }}

{{- $indexer := dict "root" . "component" "indexer" "identity" "search" "port" 8081 "args" (concat $args (list "--role" "indexer")) }}
{{- with $engine.shards }}
{{- $_ := set $indexer "args" (concat $indexer.args (list "--engine-shards" (toString (int .)))) }}
{{- end }}
{{- $own := $search.indexers | default dict }}
{{- $values := merge (dict "replicas" ($own.replicas | default 2) "resources" $own.resources) (omit $search "replicas" "resources") }}
{{- $indexer = merge (set $indexer "values" $values) $remote }}
{{- include "platbook.budget" $indexer }}
{{- include "platbook.workload" $indexer }}

{{- if not $engine.buildOnly }}
{{- $api = merge (dict "args" (concat $args (list "--role" "api"))) (omit $api "args" "storage") $remote }}
{{- end }}
{{- end }}

{{- include "platbook.endpoint" $api }}
{{- include "platbook.budget" $api }}
{{- include "platbook.workload" $api }}
{{- end }}
