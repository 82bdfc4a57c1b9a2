mod every_row;
mod reference;
mod without_table;

use std::os::unix::fs::PermissionsExt;
use std::sync::LazyLock;

use coracle_engine::command::COMMAND_BYTES_MAX;

use super::row::Row;
use super::types::NodeEntry;
use super::*;

const NODES: &str = "[[nodes]]\nid = 1\nhost = \"127.0.0.1\"\nport = 7001\ncore_port = 7101\n\
                     peer_port = 7201\n";

fn from(text: &str, flags: Flags, environment: &[&'static str]) -> Result<Config, Fatal> {
    let file = file::parse(text, "test.toml")?;
    resolve(flags, file, &|name| environment.contains(&name), &|_| None)
}

fn minimal(extra: &str) -> Result<Config, Fatal> {
    let text = format!("id = 1\ncluster = \"t\"\ndata_dir = \"/d\"\n{extra}\n{NODES}");
    from(&text, Flags::default(), &[])
}

fn origin(config: &Config, key: &str) -> Origin {
    config.settings.iter().find(|s| s.key == key).expect(key).origin
}

fn flag_of(row: &Row) -> &'static clap::Arg {
    static COMMAND: LazyLock<clap::Command> =
        LazyLock::new(|| <Flags as clap::Args>::augment_args(clap::Command::new("node")));
    COMMAND.get_arguments().find(|flag| flag.get_id() == row.name).expect("every row has a flag")
}

/// Flags win over the environment, that over the file, that over the default.
#[test]
fn the_nearest_source_wins() {
    let config = minimal("maxclients = 5").expect("valid");
    assert_eq!((config.maxclients, origin(&config, "maxclients")), (5, Origin::File));
    assert_eq!(origin(&config, "groups"), Origin::Default);
    let flags = test_flags("--maxclients 7 --groups 2");
    let text = format!("id = 1\ncluster = \"t\"\ndata_dir = \"/d\"\nmaxclients = 5\n{NODES}");
    let config = from(&text, flags, &["groups"]).expect("valid");
    assert_eq!((config.maxclients, origin(&config, "maxclients")), (7, Origin::Flag));
    assert_eq!((config.map.group_count(), origin(&config, "groups")), (2, Origin::Environment));
    let shown = config.describe();
    assert!(shown.contains("maxclients") && shown.contains("= 7  # flag"), "{shown}");
}

/// Fields of the same type are easily swapped, so each gets another value.
#[test]
fn the_fields_of_the_configuration_have_the_values_of_their_rows() {
    let config = test_config(
        "--data-dir /nowhere --maxclients 1 --timeout 2 --slowlog-max-len 3 --script-time-ms 4 \
         --script-threads 5 --script-memory 6mb --script-cache 7mb --maxmemory 800mb \
         --value-cache 9 --prefault 10 --maxdisk 11gb --wal-segment-size 12mb --wal-min-size 13 \
         --wal-max-size 14gb --wal-scrub-interval 15 --checkpoint-bytes 16mb \
         --checkpoint-period 17 --raft-tick-ms 18 --raft-election-ticks 190 \
         --raft-heartbeat-ticks 20 --raft-check-interval 21 --slowlog-log-slower-than 22",
    );
    let values = config.values();
    assert_eq!([config.maxclients, values.timeout, values.slowlog_max_len], [1, 2, 3]);
    assert_eq!([values.script_time_ms, values.script_threads], [4, 5]);
    assert_eq!([values.script_memory.0, values.script_cache.0], [6 << 20, 7 << 20]);
    assert_eq!([config.maxmemory_bytes, config.value_cache_bytes], [800 << 20, 9]);
    assert_eq!([config.prefault_bytes, config.maxdisk_bytes], [10, 11 << 30]);
    assert_eq!([values.wal_segment_size.0, values.wal_min_size.0], [12 << 20, 13]);
    assert_eq!([values.wal_max_size.0, values.checkpoint_bytes.0], [14 << 30, 16 << 20]);
    assert_eq!([values.wal_scrub_interval, values.checkpoint_period], [15, 17]);
    assert_eq!([values.raft_tick_ms, values.raft_election_ticks], [18, 190]);
    assert_eq!([values.raft_heartbeat_ticks, values.raft_check_interval], [20, 21]);
    assert_eq!(values.slowlog_log_slower_than, 22);
}

/// With a table of nodes, every setting has a default but four.
#[test]
fn what_must_be_given_is_named() {
    let lines = ["id = 1\n", "cluster = \"t\"\n", "data_dir = \"/d\"\n", NODES];
    for (missing, key) in ["`id`", "`cluster`", "`data_dir`", "`nodes`"].iter().enumerate() {
        let text: String =
            lines.iter().enumerate().filter(|&(i, _)| i != missing).map(|(_, l)| *l).collect();
        let error = from(&text, Flags::default(), &[]).expect_err("incomplete");
        assert!(error.what.contains(key), "{key}: {error}");
        assert_eq!(error.exit, crate::fatal::Exit::Usage);
    }
    minimal("").expect("nothing else is needed");
}

/// Impossible values are refused with both numbers.
#[test]
fn validation_names_the_value_and_the_limits() {
    let cases: &[(&str, &[&str])] = &[
        ("id = 2", &["duplicate key"]),
        ("maxclients = 0", &["0", "1 to 1000000"]),
        ("timeout = 31536001", &["31536001", "0 to 31536000"]),
        ("maxmemory = \"1MiB\"", &["is 1MiB", "from 64MiB"]),
        ("shards = 4\ngroups = 5", &["groups is 5", "1 to 4"]),
        ("[wal]\nsegment_size = 67108865", &["67108865B", "4096"]),
        ("[wal]\nsegment_size = \"2GiB\"", &["it is 2GiB", "10MiB to 1GiB"]),
        (
            "[wal]\nsegment_size = \"64MiB\"\nmax_size = \"128MiB\"",
            &["is 128MiB", "256MiB to 1024TiB"],
        ),
        ("replaces_disk = [\"2f486a2333ddecf1\"]", &["three nodes at least", "it is 1"]),
        ("maxdisk = \"2GiB\"\n[wal]\nmin_size = \"1025MiB\"", &["is 1025MiB", "0B to 1GiB"]),
        ("maxmemory = \"1GiB\"\nvalue_cache = \"513MiB\"", &["is 513MiB", "0B to 512MiB"]),
        ("maxdisk = \"767MiB\"", &["is 767MiB", "768MiB to"]),
        ("[checkpoint]\nbytes = 1000", &["is 1000B", "from 1MiB"]),
        ("[checkpoint]\nperiod = 0", &["it is 0", "1 to 86400"]),
        ("[raft]\nelection_ticks = 10\nheartbeat_ticks = 5", &["it is 5", "1 to 4"]),
        ("[wal]\nscrub_interval = 31536001", &["31536001", "0 to 31536000"]),
        ("shard_count = 4\ngroups = 5", &["`shard_count` is 4, but `groups` is 5"]),
        ("join = [\"db1\"]", &["not HOST:PORT", "db1"]),
        ("join = [\"redis://db1:7001\"]", &["not HOST:PORT"]),
        ("join = [\"db1:0\"]", &["not HOST:PORT"]),
        ("role = \"data\"", &["`kv`", "`ctrl`"]),
        ("role = \"kv\"", &["[[nodes]] tables", "`join`"]),
        ("[raft]\ntick_ms = 1", &["it is 1", "5 to 1000"]),
        ("[raft]\nleaders = [1, 2]", &["node 2 is to lead", "leaders"]),
    ];
    for &(extra, needles) in cases {
        let text = minimal(extra).expect_err(extra).to_string();
        for needle in needles {
            assert!(text.contains(needle), "{extra}: {text}");
        }
    }
}

#[test]
fn without_a_table_no_colocated_database_is_split() {
    let config = from("cores = [0, 1, 2]", Flags::default(), &[]).expect("valid");
    assert_eq!((config.map.shard_count(), config.map.group_count()), (64, 3));
}

#[test]
fn counts_have_two_names_and_defaults_that_fit() {
    let cases = [
        ("", (1024, 64, 1)),
        ("cores = [0, 1, 2]", (1024, 66, 3)),
        ("shard_count = 64", (1024, 64, 64)),
        ("shards = 16", (16, 16, 1)),
        ("shards = 32\ngroups = 4", (32, 4, 4)),
        ("bucket_count = 32\nshard_count = 4\ngroups = 4", (32, 4, 4)),
    ];
    for (extra, counts) in cases {
        let map = minimal(extra).expect(extra).map;
        assert_eq!((map.bucket_count(), map.shard_count(), map.group_count()), counts, "{extra}");
    }
}

/// `shards` keeps setting the buckets, and the warning uses the spelling of its source.
#[test]
fn shards_sets_the_buckets_with_a_warning() {
    let flags = || test_flags("--shards 16");
    let text = format!("id = 1\ncluster = \"t\"\ndata_dir = \"/d\"\n{NODES}");
    let cases = [
        (from(&text, flags(), &[]), ["--shards", "--bucket-count", "--shard-count"]),
        (
            from(&text, flags(), &["shards"]),
            ["CORACLE_SHARDS", "CORACLE_BUCKET_COUNT", "CORACLE_SHARD_COUNT"],
        ),
        (minimal("shards = 16"), ["`shards`", "`bucket_count`", "`shard_count`"]),
    ];
    for (config, [old, buckets, shards]) in cases {
        let config = config.expect(old);
        assert_eq!(config.map.bucket_count(), 16, "{old}");
        let want = format!(
            "{old} sets the number of buckets, not of shards; write {buckets} for buckets, or \
             {shards} for shards"
        );
        assert_eq!(config.warnings, [want]);
    }
    assert_eq!(minimal("bucket_count = 16\ngroups = 4").expect("valid").warnings, [""; 0]);
}

/// Its list names only itself, so other settings may speak of nodes and roles that it lacks.
#[test]
fn a_joining_node_needs_no_whole_cluster() {
    let extra = "join = [\" db1:7001\", \"[::1]:7\"]\nrole = \"kv\"\nzone = \"a\"\n\
                 replaces_disk = [\"7\"]\n[raft]\nleaders = [2]";
    let config = minimal(extra).expect("valid");
    assert_eq!(config.join, ["db1:7001", "::1:7"]);
    assert_eq!((config.role, config.zone.as_deref()), (Role::Kv, Some("a")));
}

#[test]
fn a_zone_with_a_separate_accent_is_warned_of() {
    let warnings = |zone: &str| minimal(&format!("zone = \"{zone}\"")).expect(zone).warnings;
    assert_eq!(warnings("z\u{fc}rich"), [""; 0]);
    assert!(warnings("zu\u{308}rich")[0].contains("accent as a separate character"));
}

/// A quarter of the budget by default.
#[test]
fn the_value_cache_is_a_part_of_the_budget() {
    let cases = [
        ("maxmemory = \"1gb\"", 256),
        ("cores = [0, 1]\nmaxmemory = \"2GB\"", 512),
        ("maxmemory = \"100MiB\"", 25),
        ("value_cache = 0", 0),
        ("maxmemory = \"100MiB\"\nvalue_cache = \"50MiB\"", 50),
    ];
    for (extra, mebibytes) in cases {
        let config = minimal(extra).expect(extra);
        assert_eq!(config.value_cache_bytes, mebibytes << 20, "{extra}");
        let cores = u64::from(config.map.core_count());
        assert_eq!(config.value_cache_per_core_bytes() * cores, mebibytes << 20, "{extra}");
    }
}

/// The log is kept at sixteen segments, whatever their size, and leaves room for checkpoints.
#[test]
fn the_bound_of_the_log_follows_its_segments() {
    for (extra, mebibytes) in [
        ("", 1024),
        ("[wal]\nsegment_size = \"32MiB\"", 512),
        ("maxdisk = \"900MiB\"", 600),
        ("[wal]\nsegment_size = \"32MiB\"\nmax_size = \"1GiB\"", 1024),
    ] {
        let config = minimal(extra).expect(extra);
        assert_eq!(config.wal_per_core_bytes(config.maxdisk_bytes), mebibytes << 20, "{extra}");
    }
}

/// A segment that the largest command does not fit into made the log panic at run time.
#[test]
fn segments_take_the_largest_command() {
    for (mebibytes, fits) in [(1, false), (9, false), (10, true), (1024, true), (1025, false)] {
        let extra = format!("[wal]\nmax_size = \"8GiB\"\nsegment_size = \"{mebibytes}MiB\"");
        let result = minimal(&extra);
        assert_eq!(result.is_ok(), fits, "{mebibytes} MiB: {result:?}");
        if let Err(error) = result {
            let text = error.to_string();
            assert!(text.contains("the largest command, which is 9MiB"), "{text}");
            assert!(text.contains("from 10MiB to 1GiB"), "{text}");
        }
    }
    let smallest = minimal("[wal]\nsegment_size = \"10MiB\"").expect("valid");
    let segment_bytes = smallest.values().wal_segment_size.0;
    let options = coracle_wal::Options { segment_bytes, ..Default::default() };
    assert!(options.payload_bytes_max() >= COMMAND_BYTES_MAX, "{options:?}");
}

/// Blocks of ports must not overlap on one host or leave the range.
#[test]
fn ports_are_checked() {
    let node = |id: u32, port: u16, core: u16, peer: u16| NodeEntry {
        id,
        host: "h".to_owned(),
        port,
        core_port: core,
        peer_port: peer,
        ..NodeEntry::default()
    };
    let check = |nodes: Vec<NodeEntry>| {
        let text = "id = 1\ncluster = \"t\"\ndata_dir = \"/d\"\ncores = [0, 0]\n";
        let mut file = file::parse(text, "t").expect("valid");
        file.nodes = Some(nodes);
        resolve(Flags::default(), file, &|_| false, &|_| None)
    };
    check(vec![node(1, 10, 11, 13), node(2, 20, 21, 23)]).expect("apart");
    let cases = [
        (vec![node(1, 10, 11, 12)], "overlap"),
        (vec![node(1, 10, 11, 13), node(2, 14, 21, 23)], "overlap"),
        (vec![node(1, 0, 11, 13)], "1 to 65535"),
        (vec![node(1, 10, 65535, 13)], "65535 to 65536"),
        (vec![node(2, 10, 11, 13)], "not in the list"),
        (vec![node(1, 10, 11, 13), node(1, 20, 21, 23)], "two nodes"),
        (vec![node(0, 10, 11, 13)], "number 0"),
        (vec![], "number of nodes is 0"),
    ];
    for (nodes, needle) in cases {
        let text = check(nodes).expect_err(needle).to_string();
        assert!(text.contains(needle), "{needle}: {text}");
    }
}

/// The admin port is off unless it is set, follows `bind`, and takes no port of a node.
#[test]
fn the_settings_of_failover_are_checked() {
    let config = minimal("sentinel_port = 26379\nredeliver = ['a*', ' b', '']").expect("valid");
    assert_eq!((config.sentinel_port(), config.redeliver()), (Some(26379), vec!["a*", "b"]));
    for (text, want) in [
        ("sentinel_port = 7301\nadmin_port = 7301", "sentinel_port and admin_port overlap"),
        ("sentinel_name = 'my master'", "`sentinel_name` is"),
        ("sentinel_names = ['a', 'b', 'a']", "`sentinel_names` is"),
        ("sentinel_names = []", "`sentinel_names` is"),
    ] {
        let error = minimal(text).expect_err(text);
        assert!(error.what.contains(want), "{error}");
    }
}

#[test]
fn the_admin_port_is_optional() {
    let ports = |extra: &str| -> Vec<String> {
        let addresses = minimal(extra).expect(extra).listen_addresses().into_iter();
        let admin = addresses.filter(|(_, what)| what.contains("/metrics"));
        admin.map(|(address, _)| address.to_string()).collect()
    };
    assert_eq!(ports(""), [""; 0]);
    assert_eq!(ports("admin_port = 0"), [""; 0]);
    let both = "admin_port = 7301\nbind = [\"127.0.0.1\", \"::1\"]";
    assert_eq!(ports(both), ["127.0.0.1:7301", "[::1]:7301"]);
    let error = minimal("admin_port = 7102\ncores = [0, 0]").expect_err("the port of core 1");
    assert!(error.what.contains("admin_port and core_port of node 1"), "{error}");
}

/// An address that others reach needs a password or an explicit "insecure".
#[test]
fn open_addresses_need_a_password() {
    let open = "bind = [\"127.0.0.1\", \"0.0.0.0\"]";
    let error = minimal(open).expect_err("unprotected");
    assert!(error.fix.contains("requirepass_file"), "{error}");
    minimal(&format!("{open}\nallow_insecure = true")).expect("explicit");
    minimal("bind = [\"::1\"]").expect("loopback");
}

/// A password file must be private; its first line counts; nothing shows the text.
#[test]
fn the_password_comes_from_a_private_file_and_stays_hidden() {
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().join("pass");
    std::fs::write(&path, "canary-1 x\nsecond line\n").expect("write");
    let extra = format!("requirepass_file = {:?}", path.display().to_string());
    let set_mode = |mode| {
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("chmod");
    };
    set_mode(0o640);
    let error = minimal(&extra).expect_err("readable by the group");
    assert!(error.fix.contains("chmod 600"), "{error}");
    set_mode(0o600);
    let config = minimal(&extra).expect("private");
    assert!(config.password.as_ref().is_some_and(|p| p.matches(b"canary-1 x")));
    assert!(!format!("{config:?}{}", config.describe()).contains("canary"));
    assert_eq!(config.warnings, [""; 0]);
    std::fs::write(&path, "canary ").expect("write");
    let warnings = minimal(&extra).expect("a password").warnings;
    assert!(warnings[0].contains("ends with a blank") && !warnings[0].contains("canary"));
    std::fs::write(&path, "x".repeat(513)).expect("write");
    assert!(minimal(&extra).expect_err("long").to_string().contains("1 to 512"));
}

/// Ids that clients remember must never change (golden values).
#[test]
fn cluster_and_node_ids_are_stable() {
    let config = minimal("").expect("valid");
    assert_eq!(stable_hash(&[]), 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, "FNV offset basis");
    assert_eq!(format!("{:032x}", config.cluster_id()), GOLDEN_CLUSTER);
    assert_eq!(format!("{:032x}", config.node_uuid(NodeId::new(1))), GOLDEN_NODE);
    assert_ne!(config.node_uuid(NodeId::new(1)), config.node_uuid(NodeId::new(2)));
}

const GOLDEN_CLUSTER: &str = "426d56755903ad9adb79f299c730ffa8";
const GOLDEN_NODE: &str = "084ee663371f48b377efdecc319a13b6";

/// With 64 MiB for each queue, a node with a limit of 64 MiB grew beyond 400 MiB under overload.
#[test]
fn queues_shrink_with_a_small_maxmemory() {
    for (maxmemory, want_mib) in [("64MiB", 16), ("256MiB", 32), ("8GiB", 64)] {
        let node = "--id 1 --cluster t --data-dir /d --node 1=h:1/2/3";
        let config = super::test_config(&format!("{node} --maxmemory {maxmemory}"));
        assert_eq!(config.inflight_per_core_bytes(), want_mib << 20, "{maxmemory}");
    }
}

#[test]
fn a_maxmemory_of_zero_is_the_default() {
    let node = "--id 1 --cluster t --data-dir /d --node 1=127.0.0.1:7001/7102/7202";
    let bytes = |flags| super::test_config(&format!("{node} {flags}")).maxmemory_bytes;
    assert_eq!(bytes("--maxmemory 0"), bytes(""));
}
