{{/* The prefix of all resource names, truncated to leave space for pod and DNS name suffixes. */}}
{{- define "platbook.fullname" -}}
{{- $name := .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- contains "platbook" $name | ternary $name (printf "%s-platbook" $name) -}}
{{- end }}

{{/* Immutable labels for selectors and volumes. Takes root and component. */}}
{{- define "platbook.selector" -}}
app.kubernetes.io/name: platbook
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "platbook.labels" -}}
{{ include "platbook.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ .root.Chart.Name }}-{{ .root.Chart.Version }}
{{- end }}

{{- define "platbook.metadata" -}}
name: {{ include "platbook.fullname" .root }}{{ with .suffix }}-{{ . }}{{ end }}
namespace: {{ .root.Release.Namespace }}
labels:
  {{- include "platbook.labels" . | nindent 2 }}
{{- end }}

{{/* Addresses of the nodes that bootstrap the cluster. */}}
{{- define "platbook.founders" -}}
{{- $nodes := printf "%s-node" (include "platbook.fullname" .) -}}
{{- range $id := untilStep 1 (add1 (min 3 .Values.nodes.replicas) | int) 1 -}}
{{- if gt $id 1 }},{{ end }}{{ $id }}={{ $nodes }}-{{ $id }}.{{ $nodes }}.{{ $.Release.Namespace }}.svc:7000
{{- end -}}
{{- end }}

{{- define "platbook.router" -}}
https://{{ include "platbook.fullname" . }}-router.{{ .Release.Namespace }}.svc:{{ .Values.routers.service.port }}
{{- end }}

{{/* Combines the section `pods` with the same keys of a component, which take precedence. */}}
{{- define "platbook.podSettings" -}}
{{- $common := .root.Values.pods | default dict }}
{{- $own := .values | default dict }}
{{- $settings := dict "priorityClassName" ($own.priorityClassName | default $common.priorityClassName) }}
{{- range $key := list "podAnnotations" "podSecurityContext" }}
{{- $_ := set $settings $key (mergeOverwrite (get $common $key | default dict | deepCopy) (get $own $key | default dict)) }}
{{- end }}
{{- range $key, $id := dict "extraEnv" "name" "extraVolumes" "name" "extraVolumeMounts" "mountPath" }}
{{- $taken := list }}
{{- range get $own $key | default list }}{{ $taken = append $taken (get . $id) }}{{ end }}
{{- $inherited := list }}
{{- range get $common $key | default list }}
{{- if not (has (get . $id) $taken) }}{{ $inherited = append $inherited . }}{{ end }}
{{- end }}
{{- $_ := set $settings $key (concat $inherited (get $own $key | default list)) }}
{{- end }}
{{- toYaml $settings }}
{{- end }}

{{/*
The annotations of a server's pods. The checksum restarts them when the configuration changes;
certificate renewal needs no restart. The Cluster Autoscaler never removes a host that has an
emptyDir, unless the volume is declared disposable.
*/}}
{{- define "platbook.annotations" -}}
{{- $defaults := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "tmp"
    "platbook/settings" (printf "%s\n%s" .root.Values.settings .root.Values.access | sha256sum) }}
{{- mergeOverwrite $defaults (include "platbook.podSettings" . | fromYaml).podAnnotations | toYaml }}
{{- end }}

{{/* The annotations of a pod that runs to completion, and would lose its work in an eviction. */}}
{{- define "platbook.jobAnnotations" -}}
{{- $defaults := dict "cluster-autoscaler.kubernetes.io/safe-to-evict" "false" }}
{{- mergeOverwrite $defaults (include "platbook.podSettings" . | fromYaml).podAnnotations | toYaml }}
{{- end }}

{{/* The components that have their own ServiceAccount, separated by spaces. */}}
{{- define "platbook.accounts" -}}
{{- if .Values.serviceAccount.perComponent }}ingest warehouse backup kafka search indexer console{{ if (.Values.pull).sources }} pull{{ end }}{{ if (.Values.sql).enabled }} sql{{ end }}{{ end -}}
{{- end }}

{{- define "platbook.probe" -}}
{{ if .portName }}tcpSocket: {port: {{ .portName }}}{{ else }}httpGet: {path: {{ .path }}, port: http, scheme: HTTPS}{{ end }}
timeoutSeconds: 5
{{- end }}

{{/*
The pod spec of a component. Parameters:
  root, component, args
  values     the component's section of the chart values
  role       the role whose certificate is mounted
  identity   the service whose certificate replaces it, unless identities are shared
  router, config  replace the router's URL and the name of the configuration file
  port       the HTTP port; without it the pod has no probes
  portName   the name of a port that does not speak HTTP; it gets TCP probes and is not scraped
  storage    whether to mount a persistent volume at /data
  claim      an existing claim for that volume; a StatefulSet supplies its own
  secret     a Secret to mount at /secrets
  scratch    the `storage` and `storageClass` of a volume for /tmp, instead of the host's disk
  account    the component whose ServiceAccount is used, if it is another one
  env, startup, preStop, grace, spread
*/}}
{{- define "platbook.pod" -}}
{{- $root := .root -}}
{{- $settings := include "platbook.podSettings" . | fromYaml -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- $account := .account | default .component }}
{{- $hasAccount := has $account (include "platbook.accounts" $root | splitList " ") }}
serviceAccountName: {{ include "platbook.fullname" $root }}{{ if $hasAccount }}-{{ $account }}{{ end }}
terminationGracePeriodSeconds: {{ .grace | default 30 }}
{{- $security := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532
    "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{- mergeOverwrite $security $settings.podSecurityContext | toYaml | nindent 2 }}
{{- with $settings.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "affinity" }}
{{- with get $.values $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- with .spread }}
topologySpreadConstraints: {{- . | trim | nindent 2 }}
{{- end }}
containers:
  - name: {{ .component }}
    image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag | default $root.Chart.AppVersion }}"
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    args: {{- toYaml .args | nindent 6 }}
    env:
      - {name: PLATBOOK_LOG_FORMAT, value: json}
      - {name: PLATBOOK_CONFIG, value: /etc/platbook/{{ .config | default "platbook" }}.toml}
      - {name: PLATBOOK_TLS, value: /tls}
      - {name: PLATBOOK_ROUTER, value: {{ .router | default (include "platbook.router" $root) | quote }}}
      {{- if eq (include "platbook.identities" $root) "perService" }}
      - {name: PLATBOOK_ACCESS, value: /etc/platbook/permissions.toml}
      {{- else }}
      - {name: PLATBOOK_ACCESS, value: /etc/platbook/access.toml}
      {{- end }}
      {{- with $settings.extraEnv }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .env }}
      {{- . | trim | nindent 6 }}
      {{- end }}
    {{- with .values.envFrom }}
    envFrom: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- if .port }}
    ports:
      - {name: {{ .portName | default "http" }}, containerPort: {{ .port }}}
    {{- if .startup }}
    startupProbe:
      {{- include "platbook.probe" (dict "path" "/healthz" "portName" .portName) | nindent 6 }}
      periodSeconds: 5
      failureThreshold: {{ div .startup 5 }}
    {{- end }}
    livenessProbe:
      {{- include "platbook.probe" (dict "path" "/healthz" "portName" .portName) | nindent 6 }}
      periodSeconds: 10
      failureThreshold: 6
    readinessProbe:
      {{- include "platbook.probe" (dict "path" "/readyz" "portName" .portName) | nindent 6 }}
      periodSeconds: 2
      failureThreshold: 1
    {{- end }}
    {{- if .preStop }}
    lifecycle:
      preStop: {sleep: {seconds: {{ .preStop }}}}
    {{- end }}
    resources: {{- toYaml .values.resources | nindent 6 }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: tls, mountPath: /tls, readOnly: true}
      - {name: settings, mountPath: /etc/platbook, readOnly: true}
      - {name: tmp, mountPath: /tmp}
      {{- if .values.mapVolume }}
      - {name: map, mountPath: /map, readOnly: true}
      {{- end }}
      {{- if .secret }}
      - {name: secrets, mountPath: /secrets, readOnly: true}
      {{- end }}
      {{- if .storage }}
      - {name: data, mountPath: /data}
      {{- end }}
      {{- with $settings.extraVolumeMounts }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
volumes:
  - name: tls
    secret: {secretName: {{ include "platbook.tlsSecret" . }}, defaultMode: 0440}
  - name: settings
    configMap: {name: {{ include "platbook.fullname" $root }}}
  - name: tmp
    {{- if (.scratch).storage }}
    ephemeral:
      volumeClaimTemplate:
        spec:
          accessModes: [ReadWriteOnce]
          {{- with .scratch.storageClass }}
          storageClassName: {{ . }}
          {{- end }}
          resources: {requests: {storage: {{ .scratch.storage }}}}
    {{- else }}
    emptyDir: {}
    {{- end }}
  {{- with .secret }}
  - name: secrets
    secret: {secretName: {{ . | quote }}, defaultMode: 0440}
  {{- end }}
  {{- with .claim }}
  - name: data
    persistentVolumeClaim: {claimName: {{ . }}}
  {{- end }}
  {{- with $settings.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- with .values.mapVolume }}
  - name: map
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* The volume claim template. It is immutable, so it carries no version labels. */}}
{{- define "platbook.volume" -}}
volumeClaimTemplates:
  - metadata:
      name: data
      labels:
        {{- include "platbook.selector" . | nindent 8 }}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .values.storageClass }}
      storageClassName: {{ . }}
      {{- end }}
      resources: {requests: {storage: {{ .values.storage }}}}
{{- end }}
