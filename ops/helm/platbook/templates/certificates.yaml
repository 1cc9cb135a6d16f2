{{- if eq .Values.tls.source "certManager" }}
{{- $name := include "platbook.fullname" . }}
{{- $part := dict "root" . "component" "certificates" }}
{{- $issuer := .Values.tls.issuer }}
{{- if not $issuer }}
{{- $issuer = dict "name" (printf "%s-ca" $name) "kind" "Issuer" }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" "self-signed") $part) | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" "ca") $part) | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }}
  secretName: {{ $name }}-ca
  duration: 87600h
  # Rotating the key would create a new CA, which every process must trust before it is used.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" "ca") $part) | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- $members := include "platbook.comps.members" . | fromYamlArray }}
{{- $services := dict
    "node" (list "node")
    "router" (list "router")
    "client" (concat (list "ingest" "search" "comps" "alerts" "warehouse" "backup" "kafka") $members)
    "operator" list }}
{{- range $role, $components := $services }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" $role) $part) | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ $role }}
  duration: {{ $.Values.tls.duration }}
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  # The SPIFFE ID carries the role. Nodes and routers authenticate by it, not by host name.
  uris: ["spiffe://platbook/platbook/{{ $role }}/{{ $name }}"]
  dnsNames:
    # A fixed server name for clients that connect by IP address, such as Prometheus.
    - platbook
    {{- range $components }}
    - {{ $name }}-{{ . }}
    - {{ $name }}-{{ . }}.{{ $.Release.Namespace }}
    - {{ $name }}-{{ . }}.{{ $.Release.Namespace }}.svc
    {{- end }}
    {{- if eq $role "router" }}
    {{- range $.Values.routers.hosts }}
    - {{ . | quote }}
    {{- end }}
    {{- end }}
  issuerRef: {{- toYaml $issuer | nindent 4 }}
{{- end }}
{{- end }}
