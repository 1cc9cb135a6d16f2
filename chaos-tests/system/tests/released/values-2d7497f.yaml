# Every chart value of release 2d7497f. chart.rs requires each marker in the rendered output.
image: {repository: pin-image-repository, tag: pin-image-tag, pullPolicy: IfNotPresent}
imagePullSecrets:
- {name: pin-imagepullsecrets}
tls:
  source: certManager
  issuer: {name: pin-tls-issuer, kind: ClusterIssuer}
  duration: 720h
settings: '# pin-settings'
access: '# pin-access'
nodes:
  replicas: 3
  storage: 100Gi
  storageClass: pin-nodes-storageclass
  resources:
    limits: {example.com/pin-nodes-resources: 1}
  spreadOverZones: true
  spreadOverHosts: true
  stopWait: 300
  drain: auto
  nodeSelector: {key: pin-nodes-nodeselector}
  tolerations:
  - {key: pin-nodes-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-nodes-affinity}
routers:
  replicas: 2
  autoscaling: {enabled: true, min: 2, max: 20, cpuPercent: 60}
  resources:
    limits: {example.com/pin-routers-resources: 1}
  service:
    type: ClusterIP
    port: 8443
    annotations: {key: pin-routers-service-annotations}
  hosts: [pin-routers-hosts]
  nodeSelector: {key: pin-routers-nodeselector}
  tolerations:
  - {key: pin-routers-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-routers-affinity}
ingesters:
  queueUrl: https://example.com/pin-ingesters-queueurl
  replicas: 2
  resources:
    limits: {example.com/pin-ingesters-resources: 1}
  envFrom:
  - secretRef: {name: pin-ingesters-envfrom}
  nodeSelector: {key: pin-ingesters-nodeselector}
  tolerations:
  - {key: pin-ingesters-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-ingesters-affinity}
warehouse:
  to: s3://bucket/pin-warehouse-to
  resources:
    limits: {example.com/pin-warehouse-resources: 1}
  envFrom:
  - secretRef: {name: pin-warehouse-envfrom}
  nodeSelector: {key: pin-warehouse-nodeselector}
  tolerations:
  - {key: pin-warehouse-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-warehouse-affinity}
backup:
  to: s3://bucket/pin-backup-to
  resources:
    limits: {example.com/pin-backup-resources: 1}
  envFrom:
  - secretRef: {name: pin-backup-envfrom}
  nodeSelector: {key: pin-backup-nodeselector}
  tolerations:
  - {key: pin-backup-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-backup-affinity}
kafka:
  brokers: pin-kafka-brokers
  topic: pin-kafka-topic
  resources:
    limits: {example.com/pin-kafka-resources: 1}
  envFrom:
  - secretRef: {name: pin-kafka-envfrom}
  nodeSelector: {key: pin-kafka-nodeselector}
  tolerations:
  - {key: pin-kafka-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-kafka-affinity}
search:
  enabled: true
  storage: 50Gi
  storageClass: pin-search-storageclass
  resources:
    limits: {example.com/pin-search-resources: 1}
  nodeSelector: {key: pin-search-nodeselector}
  tolerations:
  - {key: pin-search-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-search-affinity}
alerts:
  enabled: true
  storage: 10Gi
  storageClass: pin-alerts-storageclass
  resources:
    limits: {example.com/pin-alerts-resources: 1}
  envFrom:
  - secretRef: {name: pin-alerts-envfrom}
  nodeSelector: {key: pin-alerts-nodeselector}
  tolerations:
  - {key: pin-alerts-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-alerts-affinity}
console:
  enabled: true
  exposed: true
  operator: true
  resources:
    limits: {example.com/pin-console-resources: 1}
  nodeSelector: {key: pin-console-nodeselector}
  tolerations:
  - {key: pin-console-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-console-affinity}
serviceAccount:
  annotations: {key: pin-serviceaccount-annotations}
networkPolicy:
  enabled: true
  prometheus:
    namespaceSelector:
      matchLabels: {key: pin-networkpolicy-prometheus-namespaceselector}
    podSelector:
      matchLabels: {key: pin-networkpolicy-prometheus-podselector}
monitoring:
  scrape: true
  alarms: true
  dashboard: true
  labels: {key: pin-monitoring-labels}
