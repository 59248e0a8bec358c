# Required: image.repository. Unless plaintext is set, also auth.existingSecret, and tls.existingSecret or tls.certManager.enabled.
# See ../README.md.

image:
  # Built from deploy/Dockerfile. No image is published.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. A node's id is its pod's ordinal. Raise it at any time; before you lower it, see "Scale" in ../README.md.
replicas: 3

# The label of a pod that names its rack, such as topology.kubernetes.io/zone. See "Racks" in ../README.md.
rackLabel: ""

# Further keys of docs/reference/config.md, by their dotted names: {"broker.num_partitions": 12}.
config: {}
# Further environment variables, in the format of a container's `env`.
extraEnv: []
# Further volumes of each pod, and further mounts of its container `duolog`.
extraVolumes: []
extraVolumeMounts: []
# Further containers of each pod. One without a securityContext gets the chart's.
extraContainers: []
extraInitContainers: []

# Topics that each install and upgrade creates, if they do not exist. See "Topics" in ../README.md.
# [{name: payments, partitions: 12, durability: sync/sync, config: {retention.ms: 30d}}]
topics: []

# A trial without TLS and authentication. Whoever reaches a pod can read and change everything.
plaintext: false

auth:
  # A Secret with the keys admin-password and secrets-key, and optionally admin-signing-secret for RocketMQ clients.
  existingSecret: ""
  # The super user that is created when the cluster has none.
  adminUser: admin

tls:
  # A Secret with the node certificate: tls.crt, tls.key and ca.crt.
  existingSecret: ""
  certManager:
    enabled: false
    # An issuer that provides ca.crt and serves only this cluster. Default: the chart creates a CA.
    issuerRef: {}

# A listener for Kafka and RocketMQ clients outside Kubernetes, with one Service per pod.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # NodePort: a name or address that leads to the Kubernetes nodes. LoadBalancer: a domain; clients connect to POD.DOMAIN.
  host: ""
  # Whether it also serves RocketMQ's classic clients. They get one Service for all pods.
  remoting: false
  # Whether it also serves the HTTP API, for the command line and for `duolog chaos`.
  http: false
  nodePorts:
    # The ports of pod 0, which must be multiples of 10. Each further pod takes the next port.
    kafka: 30090
    rocketmq: 30080
    http: 30070
    # The first of three ports per broker group, for all pods.
    remoting: 31000
  # With Local, ACLs and the audit log see the client's address. A NodePort then works only on the machines of its pods.
  externalTrafficPolicy: Cluster
  loadBalancerSourceRanges: []
  annotations: {}

# An Ingress for the console and the HTTP API. See "Console" in ../README.md.
ingress:
  enabled: false
  className: ""
  host: ""
  # A Secret with the certificate for the host. Default: the controller's certificate.
  tlsSecret: ""
  annotations: {}
  # For the Service behind the Ingress.
  serviceAnnotations: {}

# Limits incoming connections, if the cluster's network plugin enforces it. Only the nodes reach port 7070.
networkPolicy:
  enabled: true
  # Who reaches the Kafka and RocketMQ ports, in the format of a rule's `from`. Default: everybody; with plaintext, this namespace.
  clientsFrom: []
  # The same for the HTTP port. Include Prometheus and the Ingress controller.
  httpFrom: []
  # Further ingress rules, for the ports of extraContainers and of listeners in config.
  extraRules: []

# An upgrade cannot change these. See "Grow the volumes" in ../README.md.
persistence:
  size: 100Gi
  # Default: the cluster's default class.
  storageClass: ""

# The bucket for backups and tiered storage. Set either url or existingClaim. Default: none.
# Its other keys belong in config: {"bucket.upload_bytes_per_second": 50000000}.
bucket:
  # s3://BUCKET, gs://BUCKET or az://CONTAINER, each with an optional path.
  url: ""
  # Options that are not secret: {endpoint: "https://s3.example", region: eu-west-1}.
  options: {}
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # A ReadWriteMany claim that serves as the bucket.
  existingClaim: ""
  # The cluster id that `duolog backup restore` printed. See "Restore" in ../README.md.
  restore: ""

# The pods never call Kubernetes' API, so the account has no role, and its token is not mounted.
serviceAccount:
  create: true
  # Default: the StatefulSet's name, or `default` if the chart creates none.
  name: ""
  # For a workload identity that grants access to the bucket.
  annotations: {}

serviceMonitor:
  enabled: false
  # A Secret with the keys username and password. It is not needed with the config {"auth.public_metrics": true}.
  credentialsSecret: ""
  interval: 30s
  labels: {}

# The alert rules of deploy/monitoring. They cover every Duolog cluster that Prometheus scrapes, so enable them in one release.
prometheusRule:
  enabled: false
  # The address of your copy of docs/operations/runbook.md, for the alerts' links.
  runbookUrl: ""
  labels: {}

# The dashboard of deploy/monitoring, in a ConfigMap that Grafana's sidecar finds by these labels.
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"

# A node sizes its caches and pools for three quarters of the memory limit: see docs/operations/memory.md.
# The page cache counts towards the limit, so a low limit slows consumers that are behind. Change the request with it.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

# required: no two pods share a machine. preferred: they may, and one failure may then stop the cluster.
antiAffinity: required
# A constraint without a labelSelector selects this release's pods.
topologySpreadConstraints:
  - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
nodeAffinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
clusterDomain: cluster.local

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  # Gives the node access to its volume and to the key in the TLS Secret.
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# `duolog chaos` needs it to kill and pause a node, because process 1 of a container ignores those signals.
# It lets a pod's containers with the same user read each other's files and variables. Default: true without extraContainers.
shareProcessNamespace: null

# How long a pod delays its stop while the cluster cannot do without it (`duolog cluster can-stop`).
stopWaitSeconds: 300

# Runs the pods without their nodes, for example to prepare a restore.
maintenance: false
