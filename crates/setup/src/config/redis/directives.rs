//! The table of the directives of Redis and Valkey, with advice for each. It serves files, flags
//! and keys of TOML files alike.

use crate::config::row::Row;
use crate::config::table::row;

/// Directives that get the same advice.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Group {
    /// Separated by blanks. `name=value` applies to that value alone, and wins over `name`.
    pub(super) names: &'static str,
    /// `{name}` stands for the setting of that row.
    advice: &'static str,
    /// Whether the directives can be left out without a second thought.
    pub(super) is_needless: bool,
}

/// The directives of Redis 6.2 to 8.8 and of Valkey up to 9.1, in the order of a report.
pub(super) static GROUPS: &[Group] = &[
    // Directives that `translate` turns into settings.
    differs("dir", "set {data_dir} to a new or empty directory; `coracle import` loads a dump"),
    differs("port", "set {port}"),
    differs("bind", "set {bind} to IP addresses"),
    differs(
        "protected-mode",
        "a node without a password listens only on loopback, unless you set {allow_insecure}",
    ),
    differs("requirepass", "put the password into a file, and set {requirepass_file}"),
    differs("maxmemory", "set {maxmemory}"),
    differs("maxclients", "set {maxclients}"),
    differs("timeout", "set {timeout}"),
    differs(
        "slowlog-log-slower-than commandlog-execution-slower-than",
        "set {slowlog_log_slower_than}",
    ),
    differs("slowlog-max-len commandlog-slow-execution-max-len", "set {slowlog_max_len}"),
    differs("notify-keyspace-events", "set {notify_keyspace_events}"),
    differs("loglevel", "set {log} to debug, info, warn, error or off"),
    differs("log-format", "set {log_format} to text or json"),
    differs("availability-zone", "set {zone}"),
    differs(
        "cluster-enabled",
        "every node belongs to a cluster; {plain_port_mode} decides whether it tells clients so",
    ),
    differs(
        "cluster-announce-hostname cluster-announce-ip cluster-announce-client-ipv4 \
         cluster-announce-client-ipv6 replica-announce-ip slave-announce-ip",
        "set {host}, the one address of a node for both clients and other nodes",
    ),
    differs(
        "tls-port tls-cert-file tls-key-file",
        "TLS has no port of its own: set {tls_cert_file}, {tls_key_file} and {tls_clients}",
    ),
    differs(
        "tls-ca-cert-file tls-ca-cert-dir",
        "put all authorities into one file, and set {tls_ca_file}",
    ),
    differs("tls-auth-clients", "set {tls_client_certificates} to off, optional or required"),
    differs(
        "sentinel",
        "no Sentinel process is needed: set {sentinel_port} and {sentinel_names} on every node",
    ),
    // What has no equivalent, and can matter.
    differs(
        "maxmemory-policy",
        "no key is ever evicted, and writes get OOM when memory is full; give keys a time to \
         live, or raise {maxmemory}",
    ),
    differs(
        "replicaof slaveof",
        "a node is no replica of Redis; `coracle import --follow` moves its data in, and nodes \
         form a cluster with {join}",
    ),
    differs("loadmodule", "there are no modules, so their commands and types are missing"),
    differs(
        "rename-command",
        "commands keep their names; forbid one with a rule for users, such as -flushall",
    ),
    differs(
        "user aclfile",
        "the cluster stores its users; load them with `coracle ctl acl import FILE`",
    ),
    differs(
        "acl-pubsub-default",
        "a user without a rule for channels has none; add &* to its rules",
    ),
    differs("acllog-max-len", "ACL LOG keeps the last 128 denials of a node"),
    differs(
        "include",
        "other files are not read; give that file to `coracle node check-config --config` too",
    ),
    differs(
        "databases cluster-databases",
        "there are always the databases 0 to 15, and the colocated ones 100 to 163",
    ),
    differs(
        "unixsocket unixsocketgroup unixsocketperm rdma-bind rdma-completion-vector rdma-port \
         rdma-rx-size",
        "clients connect only by TCP",
    ),
    differs(
        "daemonize pidfile",
        "a node stays in the foreground and writes no pid file; run it under systemd or in a \
         container",
    ),
    differs(
        "logfile syslog-enabled",
        "a node logs to stderr, which systemd and containers collect",
    ),
    differs(
        "tcp-keepalive",
        "TCP keepalive is always on, and probes a client after 300 s of silence; {timeout} closes \
         idle clients",
    ),
    differs(
        "busy-reply-threshold lua-time-limit",
        "a slow script blocks no other keys and causes no BUSY errors, but is stopped after \
         {script_time_ms}",
    ),
    differs(
        "lua-enable-deprecated-api lua-enable-insecure-api",
        "the functions that scripts may use are fixed",
    ),
    differs(
        "proto-max-bulk-len",
        "the limits are fixed: 64 KiB for a key, 8 MiB for an element, and 256 MiB for a string",
    ),
    differs("io-threads", "{core_count} sets how many cores serve clients and execute commands"),
    differs("server-cpulist", "{cores} names the CPUs of a node"),
    differs(
        "tracking-table-max-keys",
        "store it in the running cluster with `coracle ctl config set tracking-table-max-keys N`",
    ),
    differs(
        "latency-monitor-threshold",
        "LATENCY records what is slower than {slowlog_log_slower_than}",
    ),
    differs("locale-collate", "SORT with ALPHA compares bytes"),
    differs("enable-debug-command enable-module-command", "there are no commands DEBUG and MODULE"),
    differs("cluster-port", "set {peer_port}, the first of the ports for other nodes"),
    differs(
        "cluster-announce-port cluster-announce-tls-port cluster-announce-bus-port \
         cluster-announce-client-port cluster-announce-client-tls-port replica-announce-port \
         slave-announce-port",
        "a node announces the ports that it listens on, so publish them under the same numbers",
    ),
    differs(
        "tls-cluster tls-replication tls-client-cert-file tls-client-key-file",
        "{tls_peers} turns on TLS between nodes, whose certificates then need the name in \
         {tls_peer_name}",
    ),
    differs(
        "tls-key-file-pass tls-client-key-file-pass",
        "a key must not be encrypted; `openssl pkey` decrypts it",
    ),
    differs("tls-auth-clients-user", "a certificate identifies no user, so clients must log in"),
    differs(
        "tls-protocols tls-ciphers tls-ciphersuites tls-dh-params-file tls-prefer-server-ciphers",
        "clients may use TLS 1.2 and 1.3, and the ciphers are fixed",
    ),
    // What can be left out.
    needless(
        "save appendonly appendfsync appendfilename appenddirname dbfilename \
         no-appendfsync-on-rewrite auto-aof-rewrite-min-size auto-aof-rewrite-percentage \
         aof-disable-auto-gc aof-load-corrupt-tail-max-size aof-load-truncated \
         aof-rewrite-incremental-fsync aof-timestamp-enabled aof-use-rdb-preamble \
         rdb-del-sync-files rdb-save-incremental-fsync rdb-version-check rdbchecksum \
         rdbcompression stop-writes-on-bgsave-error shutdown-on-sigint shutdown-on-sigterm",
        "every write is durable, because it is synced to disk before its reply",
    ),
    needless(
        "min-replicas-max-lag min-replicas-to-write min-slaves-max-lag min-slaves-to-write \
         dual-channel-replication-enabled propagation-error-behavior repl-backlog-size \
         repl-backlog-ttl repl-disable-tcp-nodelay repl-diskless-load repl-diskless-sync \
         repl-diskless-sync-delay repl-diskless-sync-max-replicas repl-mptcp \
         repl-ping-replica-period repl-ping-slave-period repl-rdb-channel repl-timeout \
         replica-announced replica-full-sync-buffer-limit replica-ignore-disk-write-errors \
         replica-ignore-maxmemory replica-lazy-flush replica-priority replica-read-only \
         replica-serve-stale-data slave-ignore-maxmemory slave-lazy-flush slave-priority \
         slave-read-only slave-serve-stale-data shutdown-timeout import-mode",
        "Raft replicates each write to a majority before its reply, and elects the leaders",
    ),
    needless(
        "masterauth masteruser primaryauth primaryuser",
        "nodes admit each other by the client password, or by {peer_secret_file}",
    ),
    needless(
        "cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down \
         cluster-allow-replica-migration cluster-announce-human-nodename cluster-blacklist-ttl \
         cluster-compatibility-sample-ratio cluster-config-file cluster-config-save-behavior \
         cluster-link-sendbuf-limit cluster-manual-failover-timeout cluster-message-gossip-perc \
         cluster-migration-barrier cluster-node-timeout cluster-ping-interval \
         cluster-preferred-endpoint-type cluster-replica-no-failover \
         cluster-replica-validity-factor cluster-require-full-coverage cluster-slave-no-failover \
         cluster-slave-validity-factor cluster-slot-migration-handoff-max-lag-bytes \
         cluster-slot-migration-log-max-len cluster-slot-migration-max-archived-tasks \
         cluster-slot-migration-sync-buffer-drain-timeout \
         cluster-slot-migration-write-pause-timeout cluster-slot-stats-enabled \
         slot-migration-max-failover-repl-bytes",
        "shards fail over by Raft, and `coracle ctl` changes the cluster",
    ),
    needless(
        "maxmemory-policy=noeviction maxmemory-samples maxmemory-eviction-tenacity lfu-decay-time \
         lfu-log-factor lazyfree-lazy-eviction",
        "no key is ever evicted",
    ),
    needless(
        "client-output-buffer-limit client-query-buffer-limit maxmemory-clients",
        "the limits of client buffers are fixed, or follow from {maxmemory}",
    ),
    needless("supervised", "a node notifies systemd by itself"),
    needless("tls-auto-reload-interval", "a node rereads its certificates every ten seconds"),
    needless(
        "tls-session-caching tls-session-cache-size tls-session-cache-timeout",
        "TLS sessions are never resumed",
    ),
    needless(
        "databases=16 daemonize=no logfile= pidfile= syslog-enabled=no tcp-keepalive=300 \
         io-threads=1 acl-pubsub-default=resetchannels acllog-max-len=128 locale-collate= \
         enable-debug-command=no enable-module-command=no tracking-table-max-keys=1000000 \
         tls-cluster=no tls-replication=no",
        "a node behaves like this anyway",
    ),
    needless(
        "hash-max-listpack-entries hash-max-listpack-value hash-max-ziplist-entries \
         hash-max-ziplist-value hll-sparse-max-bytes list-compress-depth list-max-listpack-size \
         list-max-ziplist-entries list-max-ziplist-size list-max-ziplist-value \
         set-max-intset-entries set-max-listpack-entries set-max-listpack-value \
         stream-node-max-bytes stream-node-max-entries zset-max-listpack-entries \
         zset-max-listpack-value zset-max-ziplist-entries zset-max-ziplist-value",
        "Coracle has encodings of its own",
    ),
    needless(
        "array-slice-size array-sparse-kmax array-sparse-kmin commandlog-large-reply-max-len \
         commandlog-large-request-max-len commandlog-reply-larger-than \
         commandlog-request-larger-than gopher-enabled key-memory-histograms mptcp \
         stream-idmp-duration stream-idmp-maxsize vset-force-single-threaded-execution",
        "Coracle lacks the feature",
    ),
    needless(
        "active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us \
         active-defrag-ignore-bytes active-defrag-max-scan-fields active-defrag-threshold-lower \
         active-defrag-threshold-upper active-expire-effort activedefrag activerehashing \
         always-show-logo aof-rewrite-cpulist bgsave-cpulist bind-source-addr bio-cpulist \
         check-system crash-log-enabled crash-memcheck-enabled debug-context disable-thp \
         dynamic-hz enable-debug-assert enable-protected-configs events-per-io-thread \
         extended-redis-compatibility hash-seed hide-user-data-from-log hz ignore-warnings \
         io-threads-always-active io-threads-do-reads jemalloc-bg-thread key-load-delay \
         latency-monitor-threshold=0 latency-tracking latency-tracking-info-percentiles \
         lazyexpire-nested-arbitrary-keys lazyfree-lazy-expire lazyfree-lazy-server-del \
         lazyfree-lazy-user-del lazyfree-lazy-user-flush loading-process-events-interval-bytes \
         log-timestamp-format lookahead lua-replicate-commands max-new-connections-per-cycle \
         max-new-tls-connections-per-cycle min-io-threads-avoid-copy-reply \
         min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded oom-score-adj \
         oom-score-adj-values prefetch-batch-max-size proc-title-template rdb-key-save-delay \
         sanitize-dump-payload set-proc-title slowlog-entry-max-argc slowlog-entry-max-string-len \
         socket-mark-id syslog-facility syslog-ident tcp-backlog test-memory use-exit-on-panic \
         watchdog-period",
        "Coracle has no such tuning",
    ),
];

impl Group {
    /// The group that has exactly this entry.
    pub(super) fn of(entry: &str) -> Option<&'static Self> {
        GROUPS.iter().find(|group| group.names.split(' ').any(|name| name == entry))
    }

    /// The advice, with each setting as `spell` writes it.
    pub(super) fn advice(&self, spell: fn(&Row) -> String) -> String {
        let parts = self.advice.split(['{', '}']).enumerate();
        parts.map(|(at, part)| if at % 2 == 0 { part.into() } else { spell(row(part)) }).collect()
    }
}

/// The spelling of a directive in the table. Redis ignores case, and once had names with
/// underscores.
pub(super) fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

const fn differs(names: &'static str, advice: &'static str) -> Group {
    Group { names, advice, is_needless: false }
}

const fn needless(names: &'static str, advice: &'static str) -> Group {
    Group { names, advice, is_needless: true }
}
