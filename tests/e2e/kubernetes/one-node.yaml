# A single node, with settings from each source that the chart offers.
nodes: 1
settings:
  maxmemory: 8589934592
  redeliver: ["celery*", "rq:*", "q[a,b]"]
  raft:
    lease_reads: true
extraEnv:
  - {name: CORACLE_CONFIG, value: /own/node.toml}
  - {name: CORACLE_SLOWLOG_LOG_SLOWER_THAN, value: 25000000}
extraVolumes: [{name: own, configMap: {name: own}}]
extraVolumeMounts: [{name: own, mountPath: /own}]
