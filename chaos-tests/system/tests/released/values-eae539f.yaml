# Every chart value of release eae539f. A word that starts with `pin-` and a number from 1100 to 1199
# are markers, which chart.py requires in the same resources as in that release.
image: {repository: pin-image-repository, tag: pin-image-tag, pullPolicy: IfNotPresent}
imagePullSecrets:
- {name: pin-imagepullsecrets}
tls:
  source: certManager
  issuer: {name: pin-tls-issuer, kind: ClusterIssuer}
  duration: 1100h
settings: '# pin-settings'
access: '# pin-access'
zoneSpread: required
nodes:
  replicas: 3
  storage: 1101Gi
  storageClass: pin-nodes-storageclass
  resources:
    limits: {example.com/pin-nodes-resources: 1}
  spreadOverZones: true
  spreadOverHosts: true
  stopWait: 1190
  drain: auto
  nodeSelector: {key: pin-nodes-nodeselector}
  tolerations:
  - {key: pin-nodes-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-nodes-affinity}
routers:
  replicas: 1103
  autoscaling: {enabled: true, min: 1104, max: 1105, cpuPercent: 60}
  resources:
    limits: {example.com/pin-routers-resources: 1}
  service:
    type: ClusterIP
    port: 1106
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
  replicas: 1107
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
  replicas: 1108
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
  replicas: 1109
  group: pin-backup-group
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
  parts: 2
  replicas: 1110
  secret: pin-kafka-secret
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
  replicas: 1111
  engine:
    url: https://example.com/pin-search-engine-url
    index: pin-search-engine-index
    shards: 1112
    awsRegion: pin-search-engine-awsregion
    caSecret: pin-search-engine-casecret
    buildOnly: false
  indexers:
    replicas: 1113
    resources:
      limits: {example.com/pin-search-indexers-resources: 1}
  envFrom:
  - secretRef: {name: pin-search-envfrom}
  storage: 1114Gi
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
comps:
  enabled: true
  replicas: 1115
  storage: 1116Gi
  storageClass: pin-comps-storageclass
  resources:
    limits: {example.com/pin-comps-resources: 1}
  nodeSelector: {key: pin-comps-nodeselector}
  tolerations:
  - {key: pin-comps-tolerations}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: pin-comps-affinity}
alerts:
  enabled: true
  replicas: 1117
  database: {secret: pin-alerts-database-secret, key: pin-alerts-database-key, migrate: false}
  smtpConnections: 1118
  smtpRate: 1119
  storage: 1120Gi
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
  replicas: 1121
  signIn:
    email: true
    oidcIssuer: https://example.com/pin-console-signin-oidcissuer
    oidcClientId: pin-console-signin-oidcclientid
    publicUrl: https://pin-console-signin-publicurl.example
    administrators: [pin-console-signin-administrators@example.com]
  envFrom:
  - secretRef: {name: pin-console-envfrom}
  monitor: true
  warehouse: true
  outlines: /map/pin-console-outlines
  tiles: /map/pin-console-tiles
  mapAttribution: pin-console-mapattribution
  mapVolume:
    configMap: {name: pin-console-mapvolume}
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
  perComponent: true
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
