# docs/operations/kubernetes.md says how to install and run this chart, and
# docs/operations/chart-values.md how to fit it to an application or a platform.

# Do not set this. It tells these defaults from those that --reuse-values keeps of an older chart.
valuesVersion: 1

# With false, the chart makes no objects. It is for the `condition` of a dependency.
enabled: true
# NAME, with which all names begin, is RELEASE-coracle. The first replaces `coracle`, the second all
# of it. Volumes are found by name, so do not change it after the installation.
nameOverride: ""
fullnameOverride: ""

# An image built from the project's Dockerfile. None is published.
image:
  repository: coracle
  # Default: the appVersion of the chart. Quote a tag such as 1.10, which YAML reads as 1.1.
  tag: ""
  # sha256:..., in place of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets. Those of `imagePullSecrets` and `global.imagePullSecrets` are added.
  pullSecrets: []

# The number of pods: 1 for development, or at least 3. Drain nodes before you lower it.
nodes: 3
# The ordinal of the first pod. The ordinal of a pod is the id of its node.
firstId: 1
# Cores of each node. A volume keeps the number of its first start. Without a value, a new cluster
# has one, and a new pod as many as most others.
cores: null
# So many of the first pods keep their old template. It is for replacing them by pods with another
# number of cores (docs/operations/change-cores.md).
keepPods: 0
# When a Job founds the cluster: onInstall, always or never. On an existing cluster it does nothing.
# onInstall includes the upgrade from one node to more.
init: onInstall
# At least three zones, as in the label topology.kubernetes.io/zone of the machines. The pods are
# spread evenly over them, and each node learns its zone. That needs Kubernetes 1.35.
zones: []
# With manual, `helm rollback` works until `coracle ctl upgrade finish`.
upgrade: auto

# Further settings of the nodes, by their names in docs/settings.md:
#   maxmemory: 8GiB
#   raft: {lease_reads: true}
#   redeliver: ["celery*", "rq:*"]
settings: {}

# For the nodes, as in the spec of a pod. extraEnv may also be a table of names and values.
extraEnv: null
extraVolumes: []
extraVolumeMounts: []

auth:
  # A Secret with the keys `password` and `peer-secret`. Default: NAME-auth.
  secret: ""

tls:
  # A Secret with the keys tls.crt and tls.key. Without one, TLS is off.
  secret: ""
  # The CAs to trust, in either a ConfigMap or a Secret. Without both, the chart takes ca.crt of the
  # Secret above, with which the CA cannot be replaced while the cluster serves.
  trust:
    configMap: ""
    secret: ""
    key: ca.crt
  # The settings tls.clients and tls.peers.
  clients: required
  peers: required

# The volume of each node. Kubernetes refuses changes of these after the installation.
storage:
  size: 20Gi
  # Default: the default StorageClass.
  className: ""

# Request at least one CPU for each core. `maxmemory` defaults to three quarters of the memory limit.
resources:
  requests:
    cpu: 2
    memory: 3Gi
  limits:
    memory: 3Gi

# For nodes and Jobs. Default: the account `default` of the namespace.
serviceAccount:
  create: false
  # An existing account, or the one to create. Default for that: NAME.
  name: ""
  annotations: {}

# For nodes and Jobs. null removes a field, and `enabled: false` all ids, as OpenShift requires.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise each start would open all files to the group.
  fsGroupChangePolicy: OnRootMismatch
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# The default profiles of container runtimes forbid io_uring, so nodes use epoll under them.
seccomp:
  # RuntimeDefault, or for io_uring Localhost or Unconfined. The installer implies Localhost.
  type: RuntimeDefault
  # The name of files/seccomp.json in the kubelet's folder `seccomp`.
  profile: coracle.json
  # A DaemonSet that puts the file there. It runs as root, and mounts that folder.
  installer:
    enabled: false
    kubeletDir: /var/lib/kubelet

backup:
  enabled: false
  schedule: "0 * * * *"
  # A number of backups, or a time.
  keep: 7d
  # More flags of `coracle backup create`, such as --db=1,2 or --allow-loss=0.
  extraArgs: []
  # After this time a Job is ended, because one that hangs would block all later ones.
  deadlineSeconds: 21600
  # The target is either an existing PersistentVolumeClaim, or S3.
  claim: ""
  s3:
    # s3://BUCKET/PREFIX
    url: ""
    # A Secret whose keys are the AWS_* variables of docs/operations/backup-s3.md. Without one, the
    # Job uses the role of its service account or of its machine.
    secret: ""
  # An account for this Job alone, so that nodes get no rights on the backups. Default name:
  # NAME-backup.
  serviceAccount:
    create: false
    name: ""
    annotations: {}
  # Who logs in, and a Secret with the key `password`. Default: the user `default`, and auth.secret.
  user: ""
  secret: ""
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
    limits:
      memory: 1Gi
  extraEnv: null
  extraVolumes: []
  extraVolumeMounts: []

# Objects for the Prometheus Operator. Its Prometheus may select them by `labels`.
metrics:
  serviceMonitor:
    enabled: false
    # Default: that of the release.
    namespace: ""
    labels: {}
    annotations: {}
    # Default: those of Prometheus.
    interval: ""
    scrapeTimeout: ""
    honorLabels: false
    podTargetLabels: []
    relabelings: []
    metricRelabelings: []
    # With tls.secret, `ca` and `serverName` have defaults.
    tlsConfig: {}
  # The alerts of files/alerts.yml. They cover all clusters that a Prometheus scrapes.
  prometheusRule:
    enabled: false
    namespace: ""
    labels: {}
    annotations: {}
    # Further rules.
    rules: []

# Nodes and Jobs can always reach the nodes and DNS, and backups S3.
networkPolicy:
  enabled: false
  # With false, or with clientsFrom, other clients need the label NAME-client: "true".
  allowExternal: true
  # Who may reach the ports for clients, as in the `from` of a rule.
  clientsFrom: []
  # The same for the admin port. Default: the pods of all namespaces.
  metricsFrom: []
  # Whole rules: into the nodes, and out of nodes and Jobs.
  extraIngress: []
  extraEgress: []
  labels: {}
  annotations: {}

# For so long a pod that is deleted serves on, until the service sends it no new connections.
preStopSeconds: 5

# The service for clients.
service:
  type: ClusterIP
  labels: {}
  annotations: {}

# For clients with the settings of Redis Sentinel, inside the Kubernetes cluster (docs/failover.md).
sentinel:
  enabled: false
  name: mymaster
  port: 26379

# Each core has its own core port and peer port, counted from these.
ports:
  client: 6379
  core: 7110
  peer: 7210
  admin: 7301

# One pod for each value of the topology key: required, preferred or none.
antiAffinity: required
topologyKey: kubernetes.io/hostname
# In addition to antiAffinity. Pods other than nodes get only its nodeAffinity.
affinity: {}
# Their labelSelector defaults to the nodes.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""

# For all objects and pods.
commonLabels: {}
commonAnnotations: {}
# For all pods.
podLabels: {}
# For the pods of nodes.
podAnnotations: {}

clusterDomain: cluster.local
