{{- /* One Deployment per source. One of its replicas is active, and the others stand by. */}}
{{- $pull := .Values.pull | default dict }}
{{- $base := dict "root" . "component" "pull" "port" 8089 "env" (include "platbook.waitFor" .) }}
{{- if $pull.sources }}{{ include "platbook.budget" $base }}{{ end }}
{{- range $name, $source := $pull.sources }}
{{- $args := list "pull" "--listen" "[::]:8089" "--source" $name }}
{{- range $flag, $value := dict "--preset" $source.preset "--url" $source.url "--photos" $pull.photos }}
{{- if $value }}{{ $args = concat $args (list $flag $value) }}{{ end }}
{{- end }}
{{- $envFrom := $pull.envFrom | default list }}
{{- with $source.secret }}{{ $envFrom = append $envFrom (dict "secretRef" (dict "name" .)) }}{{ end }}
{{- $values := set (deepCopy $pull) "envFrom" $envFrom }}
{{- $own := dict "part" $name "values" $values "args" (concat $args ($source.args | default list)) }}
{{- include "platbook.workload" (merge $own $base) }}
{{- end }}
