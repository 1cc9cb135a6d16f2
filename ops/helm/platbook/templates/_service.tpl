{{/* The labels that select one workload. Kafka's parts share a component and differ in `part`. */}}
{{- define "platbook.workloadSelector" -}}
{{ include "platbook.selector" . }}
{{- with .part }}
platbook/part: {{ . }}
{{- end }}
{{- end }}

{{/*
Spreads a component over zones and hosts. Tainted hosts are not counted, so that a failed zone does
not block replacements. Pods of the previous revision are not counted either, because they leave.
*/}}
{{- define "platbook.spread" }}
{{- $isRequired := eq (.root.Values.zoneSpread | default "preferred") "required" }}
{{- range $key := list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
- maxSkew: 1
  topologyKey: {{ $key }}
  whenUnsatisfiable: {{ and $isRequired (hasSuffix "zone" $key) | ternary "DoNotSchedule" "ScheduleAnyway" }}
  nodeTaintsPolicy: Honor
  {{- if not $.storage }}
  matchLabelKeys: [pod-template-hash]
  {{- end }}
  labelSelector:
    matchLabels:
      {{- include "platbook.workloadSelector" $ | nindent 6 }}
{{- end }}
{{- end }}

{{/* Lets a drain evict one pod of a component at a time, and any pod that is not ready. */}}
{{- define "platbook.budget" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" .component) .) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "platbook.selector" . | nindent 6 }}
{{- end }}

{{/* The Service of a component, or of one `pod`. With `monitored`, it includes pods that are not ready. */}}
{{- define "platbook.endpoint" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" (.suffix | default .component)) .) | nindent 2 }}
spec:
  {{- if .monitored }}
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- include "platbook.selector" . | nindent 4 }}
    {{- with .pod }}
    statefulset.kubernetes.io/pod-name: {{ include "platbook.fullname" $.root }}-{{ . }}
    {{- end }}
  ports:
    - {name: {{ .portName | default "http" }}, port: {{ .port }}, appProtocol: {{ .protocol | default "https" }}}
{{- end }}

{{/*
The StatefulSet (with `storage`) or Deployment of a service. Takes the parameters of platbook.pod, and:
  exclusive  whether the old pod must stop before its replacement starts
  part       distinguishes several workloads of one component
*/}}
{{- define "platbook.workload" }}
{{- $suffix := list .component .part | compact | join "-" }}
{{- $defaults := dict "suffix" $suffix "role" "client" "startup" (.storage | default false | ternary 3600 600) }}
{{- $pod := merge (dict "spread" (include "platbook.spread" .)) . $defaults }}
{{- if not (hasKey . "identity") }}{{ $_ := set $pod "identity" .component }}{{ end }}
---
apiVersion: apps/v1
kind: {{ .storage | default false | ternary "StatefulSet" "Deployment" }}
metadata:
  {{- include "platbook.metadata" $pod | nindent 2 }}
spec:
  {{- if and (.root.Values.restore).from (ne .component "admin") }}
  # Until the restore has begun, an ingester could write to the cluster and make it unusable as a
  # target, and a service without data would take it for a new installation.
  replicas: 0
  {{- else }}
  {{- /* With `helm upgrade --reuse-values`, values that an earlier chart lacked are absent. */}}
  replicas: {{ .values.replicas | default 1 }}
  {{- end }}
  {{- if .storage }}
  serviceName: {{ include "platbook.fullname" .root }}-{{ .component }}
  # With OrderedReady, a rollout never replaces a pod that fails to start.
  podManagementPolicy: Parallel
  {{- else if .exclusive }}
  strategy: {type: Recreate}
  {{- else }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  {{- end }}
  selector:
    matchLabels:
      {{- include "platbook.workloadSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "platbook.labels" . | nindent 8 }}
        {{- with .part }}
        platbook/part: {{ . }}
        {{- end }}
      annotations:
        {{- include "platbook.annotations" . | nindent 8 }}
    spec:
      {{- include "platbook.pod" $pod | nindent 6 }}
  {{- if .storage }}
  {{- include "platbook.volume" . | nindent 2 }}
  {{- end }}
{{- end }}
