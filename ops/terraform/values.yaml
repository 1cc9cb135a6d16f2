# Chart values for the cluster defined in main.tf, with at least two replicas of every service.
# `terraform output -raw values` supplies the registry, the queue, the buckets and OpenSearch.
zoneSpread: required
serviceAccount: {perComponent: true}
settings: |
  [node]
  compaction = "universal"
nodes:
  # The disk that `platbook plan --compaction universal` assumes.
  storage: 2000Gi
  # EKS has no default storage class, so every volume names one.
  storageClass: gp3-nodes
  resources:
    requests: {cpu: "6", memory: 48Gi}
    limits: {memory: 48Gi}
routers:
  autoscaling: {enabled: true, min: 3}
  service:
    type: LoadBalancer
    port: 443
    annotations:
      service.beta.kubernetes.io/aws-load-balancer-type: nlb
      # The controller built into EKS reads only `internal`; the AWS Load Balancer Controller prefers `scheme`.
      service.beta.kubernetes.io/aws-load-balancer-internal: "true"
      service.beta.kubernetes.io/aws-load-balancer-scheme: internal
      service.beta.kubernetes.io/aws-load-balancer-cross-zone-load-balancing-enabled: "true"
warehouse:
  replicas: 2
  job: {storage: 500Gi, storageClass: gp3}
backup: {replicas: 2, group: backup}
search: {replicas: 2, storageClass: gp3}
restore: {storageClass: gp3}
comps: {enabled: true, replicas: 2, group: comps, storageClass: gp3}
alerts:
  enabled: true
  replicas: 2
  storageClass: gp3
  database: {secret: platbook-database}
  envFrom: [{secretRef: {name: platbook-email}}]
console:
  replicas: 2
  warehouse: true
  resources:
    limits: {memory: 2Gi}
admin: {enabled: true, replicas: 2}
monitoring: {dashboard: true}
