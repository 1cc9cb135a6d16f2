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
{{- $services := include "platbook.permissions" . | fromYaml }}
{{- $certificates := dict
    "node" (dict "hosts" (list "node"))
    "router" (dict "hosts" (list "router" "router-all"))
    "client" (dict "hosts" list)
    "operator" (dict "hosts" $services.console.hosts) }}
{{- range $identity, $entry := $services }}
{{- /* The shared certificate keeps all names, because pods serve it until they are replaced. */}}
{{- $_ := set $certificates.client "hosts" (concat $certificates.client.hosts $entry.hosts) }}
{{- if eq (include "platbook.identities" $) "perService" }}
{{- $id := include "platbook.spiffeId" (dict "root" $ "identity" $identity) }}
{{- $_ := set $certificates (printf "%s-identity" $identity) (set $entry "id" $id) }}
{{- end }}
{{- end }}
{{- $grants := include "platbook.grants" . | fromJson }}
{{- range $suffix, $certificate := $certificates }}
{{- $id := $certificate.id | default (printf "spiffe://platbook/platbook/%s/%s" $suffix $name) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "platbook.metadata" (merge (dict "suffix" $suffix) $part) | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ $suffix }}
  duration: {{ $.Values.tls.duration }}
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  # The SPIFFE ID carries the role. Nodes and routers authenticate by it, not by host name.
  uris: [{{ quote $id }}]
  {{- if hasKey $grants $id }}
  # These permissions apply on a server whose access file has no entry for the ID.
  subject:
    organizationalUnits: [{{ get $grants $id | join " platbook:" | print "platbook:" | quote }}]
  {{- end }}
  dnsNames:
    # A fixed server name for clients that connect by IP address, such as Prometheus.
    - platbook
    {{- range $certificate.hosts }}
    - {{ $name }}-{{ . }}
    - {{ $name }}-{{ . }}.{{ $.Release.Namespace }}
    - {{ $name }}-{{ . }}.{{ $.Release.Namespace }}.svc
    {{- end }}
    {{- if and (eq $suffix "node") ($.Values.admin).enabled }}
    # `doctor` reads the metrics of each node at its own address.
    - "*.{{ $name }}-node.{{ $.Release.Namespace }}.svc"
    {{- end }}
    {{- if eq $suffix "router" }}
    {{- range $.Values.routers.hosts }}
    - {{ . | quote }}
    {{- end }}
    {{- end }}
  issuerRef: {{- toYaml $issuer | nindent 4 }}
{{- end }}
{{- end }}
