{{- $nodes := .Values.nodes }}
{{- $part := dict "root" . "component" "node" "suffix" "node" "values" $nodes }}
{{- $name := printf "%s-node" (include "platbook.fullname" .) }}
apiVersion: v1
kind: Service
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
spec:
  # Headless service. Nodes must resolve each other before they can become ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "platbook.selector" $part | nindent 4 }}
  ports:
    - {name: http, port: 7000, appProtocol: tls}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $nodes.replicas }}
  # Bootstrap and recovery from a full outage need a quorum, so pods must start concurrently.
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  selector:
    matchLabels:
      {{- include "platbook.selector" $part | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "platbook.labels" $part | nindent 8 }}
      annotations:
        {{- include "platbook.annotations" $part | nindent 8 }}
    spec:
      {{- $env := include "platbook.nodes.env" (dict "root" . "name" $name) }}
      {{- $spread := include "platbook.nodes.spread" $part }}
      {{- $args := list "node" "--join" "--listen" "[::]:7000" "--data" "/data/node" }}
      {{- $own := dict "args" $args "role" "node" "port" 7000 "storage" true "startup" 1800 }}
      {{- $own = merge $own (dict "env" $env "spread" $spread "grace" (add $nodes.stopWait 30)) }}
      {{- include "platbook.pod" (merge $own $part) | nindent 6 }}
  {{- include "platbook.volume" $part | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "platbook.metadata" $part | nindent 2 }}
spec:
  maxUnavailable: 1
  # All pods are unready during an outage, and evicting them then could lose their disks.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "platbook.selector" $part | nindent 6 }}

{{- define "platbook.nodes.env" }}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- name: PLATBOOK_ID
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
# Kubernetes 1.35 and later set this label on pods.
- name: PLATBOOK_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
- {name: PLATBOOK_ADVERTISE, value: "$(POD_NAME).{{ .name }}.{{ .root.Release.Namespace }}.svc:7000"}
- {name: PLATBOOK_PEERS, value: {{ include "platbook.founders" .root | quote }}}
- {name: PLATBOOK_STOP_WAIT, value: {{ .root.Values.nodes.stopWait | quote }}}
{{- end }}

{{- define "platbook.nodes.spread" }}
{{- /* Volumes pin pods to their first placement, so minDomains keeps pods pending until there are
three zones. For hosts it exceeds the host count, which allows only one pod per host. */}}
{{- $keys := dict }}
{{- if .values.spreadOverZones }}{{ $_ := set $keys "topology.kubernetes.io/zone" 3 }}{{ end }}
{{- if .values.spreadOverHosts }}{{ $_ := set $keys "kubernetes.io/hostname" 1000 }}{{ end }}
{{- range $key, $least := $keys }}
- maxSkew: 1
  minDomains: {{ $least }}
  topologyKey: {{ $key }}
  whenUnsatisfiable: DoNotSchedule
  labelSelector:
    matchLabels:
      {{- include "platbook.selector" $ | nindent 6 }}
{{- end }}
{{- end }}
