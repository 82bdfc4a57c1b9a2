# Values that turn on every part of the chart that the defaults leave out.
image: {repository: images.example/coracle, tag: "1", pullPolicy: Always, pullSecrets: [pull]}
nodes: 5
firstId: 11
init: always
settings: {maxmemory: 8GiB, maxclients: 1000000, raft.lease_reads: true, bind: "::"}
auth: {secret: passwords}
tls: {secret: certificates, clients: optional, peers: "off"}
storage: {size: 1Ti, className: fast}
seccomp:
  installer: {enabled: true}
backup:
  enabled: true
  keep: 3
  s3: {url: s3://backups/main, secret: s3}
  serviceAccount: {create: true}
  user: backup
  secret: backup-password
  extraEnv: {AWS_CA_BUNDLE: /s3/ca.crt}
  extraVolumes: [{name: s3-ca, configMap: {name: s3-ca}}]
  extraVolumeMounts: [{name: s3-ca, mountPath: /s3}]
serviceAccount: {create: true}
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
sentinel: {enabled: true, name: jobs, port: 26380}
antiAffinity: preferred
topologyKey: topology.kubernetes.io/zone
nodeSelector: {disk: nvme}
tolerations: [{key: database, operator: Exists}]
priorityClassName: high
podAnnotations: {prometheus.io/scrape: "true"}
clusterDomain: cluster.example
commonLabels: {cost-center: 20270101, audited: true, team: all, app.kubernetes.io/name: other}
commonAnnotations: {example.com/ticket: 7}
podLabels: {team: payments, app.kubernetes.io/component: other}
global: {imagePullSecrets: [pull, {name: shared}], region: north}
securityContext: {runAsUser: 1000680000}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, podAffinityTerm: {topologyKey: rack, labelSelector: {matchLabels: {app: db}}}}
topologySpreadConstraints: [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule}]
extraEnv: [{name: TOKEN, valueFrom: {secretKeyRef: {name: tokens, key: first}}}]
extraVolumes: [{name: scratch, emptyDir: {}}]
extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
networkPolicy:
  enabled: true
  clientsFrom: [{podSelector: {matchLabels: {app: web}}}]
  metricsFrom: [{podSelector: {matchLabels: {app: prometheus}}}]
  extraIngress: [{ports: [{port: 15090}]}]
  extraEgress: [{ports: [{port: 15012}]}]
metrics:
  serviceMonitor:
    enabled: true
    interval: 15s
    additionalLabels: {release: monitoring}
    relabelings: [{targetLabel: stage, replacement: live}]
  prometheusRule:
    enabled: true
    labels: {release: monitoring}
    rules: [{alert: NoNodes, expr: absent(coracle_healthy)}]
