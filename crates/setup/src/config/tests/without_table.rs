//! The defaults of a node without a table of nodes.

use std::collections::BTreeSet;

use super::{NODES, from, minimal, origin};
use crate::config::{Config, Flags, Origin, test_config, test_flags};
use crate::data_dir::DataDir;
use crate::fatal::Fatal;

fn bare(extra: &str) -> Result<Config, Fatal> {
    from(&format!("data_dir = \"/nowhere\"\n{extra}"), Flags::default(), &[])
}

fn ports(config: &Config) -> Vec<u16> {
    config.listen_addresses().iter().map(|(address, _)| address.port()).collect()
}

/// Firewalls depend on these numbers.
#[test]
fn the_other_ports_follow_from_the_first() {
    let cases: [(&str, &[u16]); 5] = [
        ("", &[6379, 17950, 27950, 7379]),
        ("port = 7001\ncore_count = 2", &[7001, 10150, 10151, 20150, 20151, 8001]),
        ("port = 10000", &[10000, 10078, 20078, 11000]),
        ("port = 65535", &[65535, 13606, 23606, 64535]),
        ("core_port = 7110\npeer_port = 7210\nadmin_port = 0", &[6379, 7110, 7210]),
    ];
    for (extra, want) in cases {
        assert_eq!(ports(&bare(extra).expect(extra)), want, "{extra}");
    }
    for first in [6379, 6950] {
        let of = |port| ports(&bare(&format!("port = {port}\ncore_count = 14")).expect("valid"));
        let all: Vec<_> = (first..first + 700).flat_map(of).collect();
        assert_eq!(BTreeSet::from_iter(&all).len(), all.len(), "from {first}");
        assert!(all.iter().all(|&port| port < 32_768), "from {first}");
    }
}

#[test]
fn a_directory_keeps_the_ports_of_the_version_that_made_it() {
    for (is_new, want) in [(true, [6479, 17964, 27964, 7479]), (false, [6479, 17950, 27950, 7479])]
    {
        let dir = tempfile::tempdir().expect("temp dir");
        let flags = format!("--port 6479 --data-dir {}", dir.path().display());
        let mut identity = test_config(&flags).identity();
        identity.has_spread_ports &= is_new;
        drop(DataDir::open(dir.path(), &identity, &[]).expect("it is empty"));
        let restarted = test_config(&flags);
        assert_eq!((ports(&restarted), restarted.identity()), (want.to_vec(), identity));
    }
}

#[test]
fn the_defaults_of_the_image_yield_to_all_settings() {
    for (file, is_implied, want) in [
        ("", false, "/nowhere/node [0.0.0.0] 127.0.0.1"),
        ("data_dir = '/own'", false, "/own [127.0.0.1] 127.0.0.1"),
        ("data_dir = '/own'", true, "/own [0.0.0.0] 127.0.0.1"),
        ("bind = ['10.0.0.1']", false, "/nowhere/node [10.0.0.1] 10.0.0.1"),
        ("join = ['db1']\nhost = 'db2'", false, "/nowhere/node [0.0.0.0] db2"),
        ("join = ['db1']", false, "`host` is not set"),
    ] {
        let flags = Flags { is_implied, ..test_flags("--volume /nowhere --allow-insecure") };
        let show = |it: Config| format!("{} {:?} {}", it.data_dir.display(), it.bind, it.me().host);
        assert_eq!(from(file, flags, &[]).map_or_else(|error| error.what, show), want);
    }
}

#[test]
fn the_host_follows_from_bind() {
    let cases = [
        ("", "127.0.0.1"),
        ("bind = [\"127.0.0.1\", \"10.0.0.1\", \"10.0.0.2\"]", "10.0.0.1"),
        ("bind = [\"::\"]\nhost = \"db1\"", "db1"),
    ];
    for (extra, host) in cases {
        let config = bare(&format!("allow_insecure = true\n{extra}")).expect(extra);
        assert_eq!((config.me().host.as_str(), config.warnings.len()), (host, 0), "{extra}");
    }
}

#[test]
fn entries_of_join_have_the_default_port() {
    let config = bare("join = [\"db1\", \"db2:7001\", \"[::1]\", \"fd00::1\"]").expect("valid");
    assert_eq!(config.join, ["db1:6379", "db2:7001", "::1:6379", "fd00::1:6379"]);
}

#[test]
fn mistakes_are_explained() {
    let cases = [
        ("bind = [\"0.0.0.0\"]", "`host` is not set"),
        ("host = \"db1:7001\"", "it has a port"),
        ("cores = [0]\ncore_count = 1", "both set"),
        ("core_count = 0", "from 1 to 256"),
        ("port = 0", "ports are 1 to 65535"),
        ("core_port = 6379", "overlap"),
        ("join = [\"db1:0\"]", "not HOST:PORT"),
        ("role = \"kv\"", "`join`"),
    ];
    for (extra, needle) in cases {
        let text = bare(extra).expect_err(extra).to_string();
        assert!(text.contains(needle), "{extra}: {text}");
    }
}

/// What was incomplete for earlier versions does not start a cluster of one.
#[test]
fn all_missing_settings_are_named_at_once() {
    let cases = [
        (NODES, "`id`, `cluster` and `data_dir` are not set"),
        ("id = 2", "`cluster`, `data_dir` and `nodes` are not set"),
        ("cluster = \"t\"\ndata_dir = \"/d\"", "`id` and `nodes` are not set"),
    ];
    for (text, what) in cases {
        assert_eq!(from(text, Flags::default(), &[]).expect_err(text).what, what);
    }
    let with_file = Flags { config: Some("emptied.toml".into()), ..Flags::default() };
    assert_eq!(from("", with_file, &[]).expect_err("empty").what, "`data_dir` is not set");
    bare("id = 2\njoin = [\"db1\"]").expect("it joins");
    bare("cluster = \"t\"\nport = 6379").expect("earlier versions have no `port`");
}

#[test]
fn a_table_wins_over_the_address_settings() {
    let config = minimal("port = 1\ncore_count = 2").expect("valid");
    assert_eq!(ports(&config), [7001, 7101, 7102, 7201, 7202]);
    assert_eq!(config.warnings, ["`port` is ignored: this node's entry in `nodes` applies"]);
}

/// Scripts for earlier versions may have their own use for these variables.
#[test]
fn variables_that_earlier_versions_ignore_stop_no_node_with_a_table() {
    let flags = || test_flags("--port db1:7001 --core-count 4");
    let text = format!("id = 1\ncluster = \"t\"\ndata_dir = \"/d\"\ncores = [0]\n{NODES}");
    let config = from(&text, flags(), &["port", "core_count"]).expect("as before");
    assert_eq!((ports(&config), config.warnings.len()), (vec![7001, 7101, 7201], 2));
    let error = from("data_dir = \"/nowhere\"", flags(), &["port"]).expect_err("no table");
    assert_eq!(error.what, "`port` is \"db1:7001\"");
}

#[test]
fn a_restart_takes_its_identity_from_the_directory() {
    let restart = |flags: &str| {
        let dir = tempfile::tempdir().expect("temp dir");
        let first = test_config(&format!("--data-dir {} {flags}", dir.path().display()));
        drop(DataDir::open(dir.path(), &first.identity(), &[]).expect("it is empty"));
        from("", test_flags(&format!("--data-dir {}", dir.path().display())), &[])
    };
    // More cores than this machine has CPUs.
    let config = restart("--id 4 --join db1 --cluster shop --core-count 256").expect("valid");
    assert_eq!((config.id.get(), config.cluster.as_str(), config.cores.len()), (4, "shop", 256));
    for key in ["id", "cluster", "core_count"] {
        assert_eq!(origin(&config, key), Origin::Directory, "{key}");
    }
    let error = restart("--id 1 --cluster shop --node 1=h:1/2/3").expect_err("it had a table");
    assert_eq!(error.what, "`id`, `cluster` and `nodes` are not set");
}

#[test]
fn defaults_follow_the_cores_of_the_cluster() {
    let sized = |it: &Config| {
        (it.cores.clone(), it.maxmemory_bytes, it.value_cache_bytes, it.values().script_threads)
    };
    for extra in ["", "maxmemory = \"1GiB\"\nscript_threads = 1", "value_cache = \"1MiB\""] {
        let mut joined = bare(&format!("join = [\"db1\"]\n{extra}")).expect(extra);
        joined.adopt_cores(4).expect(extra);
        let restarted = bare(&format!("core_count = 4\n{extra}")).expect(extra);
        assert_eq!(sized(&joined), sized(&restarted), "{extra}");
    }
}

#[test]
fn auto_follows_the_machine_only_at_the_first_start() {
    let cpus = std::thread::available_parallelism().expect("Linux tells").get();
    for (text, want) in [
        ("maxmemory = \"64GiB\"", cpus.min(64)),
        ("maxmemory = \"300MiB\"", 1),
        ("shard_count = 1", 1),
        ("maxdisk = \"1GiB\"", 1),
    ] {
        let config = bare(&format!("core_count = \"Auto\"\n{text}")).expect(text);
        assert_eq!((config.cores.len(), usize::from(config.core_count())), (want, want), "{text}");
        assert_eq!(config.unused_cpus().is_some(), want == 1 && cpus > 1, "{text}");
    }
    let [one, auto] = ["", "core_count = \"auto\""].map(|it| bare(it).expect(it).maxmemory_bytes);
    assert_eq!(one, auto, "more cores do not make the machine larger");
    assert!(bare("core_count = \"all\"").expect_err("no word").to_string().contains("or auto"));

    let dir = tempfile::tempdir().expect("temp dir");
    let with =
        |count| test_config(&format!("--data-dir {} --core-count {count}", dir.path().display()));
    drop(DataDir::open(dir.path(), &with("61").identity(), &[]).expect("it is empty"));
    assert_eq!(with("auto").cores.len(), 61);
}
