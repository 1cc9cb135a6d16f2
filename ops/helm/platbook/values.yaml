# Default values. Any command-line flag can also be set in `settings`, which has the format of
# /etc/platbook/platbook.toml.

image:
  repository: platbook
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# TLS certificates for nodes, routers and services.
tls:
  # certManager: cert-manager issues the certificates from a CA created for this release.
  # secret: use the Secrets RELEASE-node, -router, -client and -operator (see `platbook certs`).
  source: certManager
  # perService: each service has the Secret RELEASE-SERVICE-identity, and only the permissions it needs.
  # shared: all services use RELEASE-client, which can write and act for every user.
  # auto: an existing installation keeps its choice, and a new one with cert-manager uses perService.
  # Tools that render without cluster access, such as Argo CD, take every installation for a new one.
  # Read docs/kubernetes.md before changing this for an existing installation.
  identities: auto
  # The domain in the services' SPIFFE IDs. With `secret`, it must equal `platbook certs init --domain`.
  trustDomain: platbook
  # An existing cert-manager issuer, as {name: ..., kind: ClusterIssuer}. It must allow URI SANs,
  # and an organizational unit, which holds a client's permissions.
  issuer: {}
  # Certificate lifetime. Certificates are renewed after two thirds of it, without a restart.
  duration: 720h

# Seconds after which a finished restore or warehouse Job is deleted, with its logs and its temporary
# volumes. 0 keeps it, which tools that recreate missing resources, such as Argo CD, need.
finishedJobSeconds: 86400

# The configuration file shared by all commands, as TOML.
settings: ""
# The access file, as TOML: permissions, trusted token issuers and revocations.
access: ""

# Whether the replicas of a router or service must be in different zones (`required`), or only
# should be (`preferred`). With `required`, hosts need zone labels. Nodes have their own settings.
zoneSpread: preferred

# Settings for every pod. The section of each component, such as `nodes` or `search`, accepts the same
# keys, which add to these and take precedence.
pods:
  podAnnotations: {}
  priorityClassName: ""
  # Overrides fields of the chart's security context, such as runAsUser and fsGroup.
  podSecurityContext: {}
  # Entries of the container's `env` and `volumeMounts`, and of the pod's `volumes`.
  extraEnv: []
  extraVolumeMounts: []
  extraVolumes: []

# Storage nodes. With three or more, each listing has three replicas. One node has no redundancy.
nodes:
  replicas: 3
  storage: 100Gi
  storageClass: ""
  resources:
    requests: {cpu: "2", memory: 8Gi}
    limits: {memory: 8Gi}
  # Require three zones and one host per node. Pods stay pending until both are available, so
  # disable these on smaller clusters.
  spreadOverZones: true
  spreadOverHosts: true
  # Seconds that a terminating node waits for the other nodes to be ready.
  stopWait: 300
  # Whether to drain nodes before a lower `replicas` removes them: `auto` (when the count differs
  # from the live StatefulSet), `always` (for tools such as Argo CD, which render without cluster
  # access) or `never`.
  drain: auto
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The HTTP API.
routers:
  replicas: 2
  # Overrides `replicas` when enabled.
  autoscaling: {enabled: false, min: 2, max: 20, cpuPercent: 60}
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 1Gi}
  service: {type: ClusterIP, port: 8443, annotations: {}}
  # Additional DNS names for the router's certificate.
  hosts: []
  # An Ingress, if `host` is set. Its controller must connect with HTTPS, and its clients need tokens.
  # Here and for the other services, `gateway: {name, namespace, sectionName, caConfigMap}` creates an
  # HTTPRoute instead.
  ingress: {host: "", className: "", tlsSecret: "", annotations: {}, gateway: {}}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Ingestion from the MLS provider's SQS queue. Disabled if `queueUrl` is empty.
ingesters:
  queueUrl: ""
  # Keep the price cuts and returns to the market that the provider does not state. The ingesters
  # then read each listing before they write it.
  trackHistory: false
  replicas: 2
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  # AWS credentials, if the pod has no IAM role: [{secretRef: {name: ...}}]
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Writes the change history as tables to s3://BUCKET/PREFIX. Disabled if `to` is empty.
warehouse:
  to: ""
  # The replicas share the shards as a consumer group.
  replicas: 1
  # Hours for which the derived tables keep replaced files, up to 168. The tables remember the
  # setting, and 0 keeps it; they start with 168.
  derivedRetentionHours: 0
  # Runs `rebuild`, `verify`, `compact` or `import-versions` as an Indexed Job. Every upgrade of the
  # release starts it again, so empty `command` once it has finished.
  job:
    command: ""
    # The archive of `import-versions`: s3://BUCKET/PREFIX, or paths in `extraVolumeMounts`.
    files: []
    # Further flags of the command, such as [--mapping, /mappings/archive.toml].
    flags: []
    parts: 16
    parallelism: 4
    # Each pod's volume for temporary files. Empty uses the host's disk.
    storage: ""
    storageClass: ""
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Serves the warehouse's tables to PostgreSQL clients, at RELEASE-sql:5433. Requires `warehouse.to`.
sql:
  enabled: false
  replicas: 2
  # Queries share 1 GiB, unless `settings` has another memory_mib under [sql].
  resources:
    requests: {cpu: "1", memory: 3Gi}
    limits: {memory: 3Gi}
  # AWS credentials that can read the tables, if the pod has no IAM role.
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Continuous backup to s3://BUCKET/PREFIX. Disabled if `to` is empty.
backup:
  to: ""
  # More than one replica requires `group`.
  replicas: 1
  # The consumer group in which the replicas share the shards. Setting it starts a new snapshot.
  # Use a different name for each location.
  group: ""
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Restores the backup at s3://BUCKET/PREFIX into an empty cluster. While `from` is set, the ingesters
# and all services are stopped. The pods have the ServiceAccount, `envFrom` and placement of `backup`.
restore:
  from: ""
  # A time such as "2026-12-17T09:00:00Z". By default, every change is restored.
  at: ""
  # The number of pods, which must all fit in the cluster at once. More than one requires `exchange`,
  # an s3://BUCKET/PREFIX for temporary files.
  parts: 1
  exchange: ""
  # Each pod's temporary volume, which must hold its share of the series. Empty uses the host's disk.
  storage: 100Gi
  storageClass: ""
  # Sorting takes 2 GiB, unless `settings` has another memory_mib under [restore].
  resources:
    requests: {cpu: "2", memory: 4Gi}
    limits: {memory: 4Gi}

# Replicates RESO Web APIs.
pull:
  # By name, as in {austin: {preset: mlsgrid, secret: mlsgrid, args: [--originating-system, actris]}}.
  # `url` replaces the preset's. The Secret supplies PLATBOOK_PULL_TOKEN, or the client credentials.
  sources: {}
  # An s3://BUCKET/PREFIX for copies of the photos, which the console serves.
  photos: ""
  # Replicas per source. One is active, and the others stand by.
  replicas: 2
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Publishes listings to a Kafka topic. Disabled if `brokers` (HOST:PORT,HOST:PORT) is empty.
kafka:
  brokers: ""
  topic: listings
  # Each part publishes a share of the topic's partitions, so the topic needs at least as many.
  # Changing the number publishes every listing again.
  parts: 1
  # Replicas per part. One publishes and the others stand by, which requires Kafka transactions.
  replicas: 1
  # A Secret that is mounted at /secrets. Its key `kafka.properties` holds librdkafka properties for
  # TLS or SASL, which can refer to other keys, as in ssl.ca.location=/secrets/ca.crt.
  secret: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 512Mi}
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

search:
  enabled: true
  # Without `engine.url`, each replica keeps a complete index on its own volume.
  replicas: 1
  storage: 50Gi
  storageClass: ""
  # An OpenSearch cluster. The replicas then only serve queries, and `indexers` write the index.
  engine:
    # Refer to a password in `envFrom` as https://USER:$(NAME)@HOST.
    url: ""
    # The name of the index, and the number of primary shards of new indexes. Empty or 0 selects
    # the program's default.
    index: ""
    shards: 0
    # Sign requests for Amazon OpenSearch Service in this region.
    awsRegion: ""
    # A Secret whose key `ca.crt` holds the engine's CA.
    caSecret: ""
    # Keep serving from the embedded indexes while the indexers fill the engine.
    buildOnly: false
  indexers:
    replicas: 2
    resources:
      requests: {cpu: "1", memory: 1Gi}
      limits: {memory: 1Gi}
  # Supplies PLATBOOK_ENGINE_API_KEY or a password: [{secretRef: {name: ...}}]
  envFrom: []
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Valuations and opportunities. Each replica stores the listings of its markets on its volume.
comps:
  enabled: false
  replicas: 2
  # The consumer group in which the replicas divide the markets. Without it, each values all markets.
  group: ""
  storage: 50Gi
  storageClass: ""
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Email alerts. Set smtp, from, public_url and listing_page under [alerts] in `settings`.
alerts:
  enabled: false
  # More than one replica requires `database`. The replicas share the matching and the delivery.
  replicas: 1
  # The volume for saved searches and accounts, if there is no `database`.
  storage: 10Gi
  storageClass: ""
  database:
    # A Secret whose `key` holds a postgres:// URL. It is also mounted at /secrets, so the URL can
    # contain sslrootcert=/secrets/ca.crt.
    secret: ""
    key: url
    # Stop the service and copy its volume into the database. Set it for one upgrade.
    migrate: false
  # Concurrent SMTP connections and emails per second, per replica. 0 selects the program's default.
  smtpConnections: 0
  smtpRate: 0
  # Link to the provider's photos in emails, if the feed's licence permits it.
  pictures: false
  # A notice below the listings of every alert, such as the one that the feed's licence requires.
  disclaimer: ""
  # An Ingress for the links in emails, if `host` is set. Its controller must connect with HTTPS.
  ingress: {host: "", className: "", tlsSecret: "", annotations: {}, gateway: {}}
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  # Supplies PLATBOOK_SMTP, which contains a password: [{secretRef: {name: ...}}]
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The web application. By default, it has no sign-in and only `kubectl port-forward` can reach it.
console:
  enabled: true
  replicas: 1
  # Serve HTTP through a Service, for a proxy that adds TLS. Without `signIn`, it must authenticate too.
  exposed: false
  # An Ingress, if `host` is set. It requires `exposed`, and either `signIn` or `proxyAuthenticates`.
  ingress: {host: "", className: "", tlsSecret: "", annotations: {}, gateway: {}}
  # Confirms that the Ingress has its own login.
  proxyAuthenticates: false
  # Allow cluster administration from the web application.
  operator: false
  # With `signIn`, the site admits only its administrators, the people whom they invite, and these:
  # "@example.com" or addresses.
  members: []
  # `true` lets anyone browse and sign up. If it is null, a running site that was public before this
  # value existed stays so. Tools that render without cluster access, such as Argo CD, close it.
  publicSite: null
  # Private accounts, by email link, OpenID Connect or both. Requires alerts.
  signIn:
    email: false
    oidcIssuer: ""
    oidcClientId: ""
    publicUrl: ""
    # The email addresses that may open the operations page.
    administrators: []
  # Supplies PLATBOOK_CONSOLE_SESSION_KEY, PLATBOOK_CONSOLE_OIDC_CLIENT_SECRET and AWS credentials.
  envFrom: []
  # Show the ingesters, warehouse, backup and Kafka bridge on the operations page. With
  # `tls.source=secret`, their certificates must name their Services.
  monitor: true
  # Read price histories and trends from `warehouse.to`. Raise the memory limit to 2Gi.
  warehouse: false
  # Show the provider's photos, if the feed's licence permits linking to them.
  pictures: false
  # A notice at the end of every page.
  disclaimer: ""
  # Map layers. `mapVolume` is mounted at /map, for example {configMap: {name: ...}}.
  outlines: ""
  tiles: ""
  mapAttribution: ""
  mapVolume: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# A pod for administrative commands: kubectl exec deployment/RELEASE-admin -- platbook doctor
# Anyone who may use `exec` or `port-forward` on it can administer the cluster.
admin:
  enabled: false
  replicas: 1
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 1Gi}
  envFrom: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

serviceAccount:
  # For example, eks.amazonaws.com/role-arn for access to SQS and S3.
  annotations: {}
  # Give ingest, warehouse, backup, kafka, search, indexer, console and sql a ServiceAccount each,
  # named RELEASE-COMPONENT, so that they can have different IAM roles.
  perComponent: false

networkPolicy:
  # Allow only nodes, routers, the admin pod and Prometheus to connect to nodes.
  enabled: true
  # Selects the pods that may scrape metrics.
  prometheus:
    namespaceSelector: {}
    podSelector: {matchLabels: {app.kubernetes.io/name: prometheus}}

# Creates a PodMonitor (`scrape`), a PrometheusRule (`alarms`) and a Grafana dashboard ConfigMap.
monitoring:
  scrape: false
  alarms: false
  dashboard: false
  labels: {}
