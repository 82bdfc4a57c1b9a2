# Alerting rules for Prometheus. docs/metrics.md explains the metrics, and
# docs/operations/monitor.md what to do about each alert.
groups:
  - name: coracle
    rules:
      - alert: CoracleNodeDown
        expr: up{job=~"coracle.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start or replace the node."

      - alert: CoracleNodeUnhealthy
        expr: coracle_healthy == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not healthy. Its /health says why."

      - alert: CoracleNodeSlow
        expr: max by (job, instance) (coracle_slow) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is much slower than the other nodes. Check its CPU limit, disk and network."

      - alert: CoracleShardsWithoutLeader
        expr: max by (job, instance) (coracle_shards_unavailable) > 0 or sum by (job, instance) (coracle_replicas_leaderless) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards have no leader that {{ $labels.instance }} reaches. Run coracle ctl status."

      - alert: CoracleShardStuck
        expr: coracle_shard_stuck == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} makes no progress. The log of {{ $labels.instance }} says why."

      - alert: CoracleTooFewReplicas
        expr: max by (job) (sum by (job, instance) (coracle_shards_underreplicated)) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards have fewer replicas than they should. Finish coracle ctl init, or add nodes."

      # A single node is meant to have one copy.
      - alert: CoracleNoNodeMayFail
        expr: min by (job) (coracle_nodes_may_fail) == 0 and on (job) count by (job) (coracle_peer_reachable) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One more failure would stop shards. Stop no node, and run coracle ctl status."

      # With under three zones, some zone always has a majority.
      - alert: CoracleZoneMustNotFail
        expr: max by (job, zone) (coracle_zone_fatal) == 1 and on (job) count by (job) (max by (job, zone) (coracle_zone_fatal)) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The loss of zone {{ $labels.zone }} would stop shards or the controller. Run coracle ctl status."

      - alert: CoracleUpgradeUnfinished
        expr: max by (job) (coracle_newest_feature_level) > max by (job) (coracle_feature_level)
        for: 7d
        labels: {severity: warning}
        annotations:
          summary: "An upgrade has been open for a week. Run coracle ctl upgrade, and finish it."

      - alert: CoraclePeerUnreachable
        expr: coracle_peer_reachable == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach node {{ $labels.peer }}. Its log says why."

      - alert: CoracleReplicasDiffer
        expr: sum by (job, instance) (coracle_replicas_diverged + coracle_replicas_undecided) > 0
        labels: {severity: critical}
        annotations:
          summary: "Replicas on {{ $labels.instance }} differ from others. Run coracle ctl digest."

      - alert: CoracleConflict
        expr: sum by (job, instance) (coracle_forked + increase(coracle_conflicts_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} and another node conflict about acknowledged writes. Empty no data directory, and read its log."

      - alert: CoracleDamageFound
        expr: increase(coracle_values_damaged_total[1h]) + increase(coracle_entries_fetched_total[1h]) + increase(coracle_entry_loads_failed_total[1h]) > 0 or (coracle_damaged_at_start == 1 and time() - process_start_time_seconds < 3600)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage in its files. Check its disk."

      - alert: CoracleDiskNearlyFull
        expr: max by (job, instance) (coracle_disk_nearly_full) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will soon refuse new data. Delete keys, or add disk space or nodes."

      - alert: CoracleDiskFull
        expr: max by (job, instance) (coracle_disk_pressure) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes. Delete keys, or add disk space or nodes."

      # The window is shorter than `for`, so that one failover or one slow command does not fire it.
      - alert: CoracleCommandsSlow
        expr: histogram_quantile(0.99, sum by (job, instance, kind, le) (rate(coracle_command_duration_seconds_bucket{kind=~"read|write|transaction|script"}[3m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the {{ $labels.kind }}s on {{ $labels.instance }} take over {{ $value | humanizeDuration }}. See its SLOWLOG and the stages of writes."

      - alert: CoracleDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(coracle_write_stage_duration_seconds_bucket{stage="log_write"}[3m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the log writes on {{ $labels.instance }} take over {{ $value | humanizeDuration }}. Check its disk."

      # Long lists stop growing at seven eighths.
      - alert: CoracleMemoryNearlyFull
        expr: sum by (job, instance) (coracle_data_memory_bytes) / sum by (job, instance) (coracle_data_memory_limit_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse new data. Raise maxmemory or add nodes."

      - alert: CoracleClockWrong
        expr: abs(coracle_clock_error_seconds) >= 0.5 or coracle_clocks_agree == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of other nodes. Start a time service."

      # Silent until the first backup. The limit fits a daily one.
      - alert: CoracleBackupTooOld
        expr: time() - max by (job) (coracle_last_backup_time_seconds != 0) > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup is {{ $value | humanizeDuration }} old. Check what runs coracle backup create."

      # It ends with the first backup after the release.
      - alert: CoracleBackupHeld
        expr: max by (job) (coracle_backups_held) > 0
        labels: {severity: warning}
        annotations:
          summary: "A database has lost most of its keys. coracle backup list shows the backup that has them; restore or release it."

      - alert: CoracleDeadJobs
        expr: increase(coracle_elements_dead_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Popped jobs may not have reached a worker, or have failed too often. They wait in the keys coracle:dead:*; see docs/redelivery.md."

      # Established links hide an expired certificate until one of them breaks. One with a short
      # lifetime is not overdue until its renewal time.
      - alert: CoracleCertificateExpiresSoon
        expr: (coracle_tls_certificate_expiry_time_seconds != 0) - time() < 14 * 86400 unless coracle_tls_certificate_renewal_time_seconds > time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} or its CA expires in {{ $value | humanizeDuration }}. Replace the files."

      - alert: CoracleReloadFailed
        expr: coracle_security_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed certificates, secrets or settings, and would not start. See its log."
