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
  user: backup
  secret: backup-password
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
sentinel: {enabled: true, name: jobs, port: 26380}
antiAffinity: preferred
topologyKey: topology.kubernetes.io/zone
nodeSelector: {disk: nvme}
tolerations: [{key: database, operator: Exists}]
priorityClassName: high
podAnnotations: {prometheus.io/scrape: "true"}
clusterDomain: cluster.example
