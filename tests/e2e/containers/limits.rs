//! Nodes under the limits of containers, with no flag for any of them.

use std::fs;

use coracle_engine::Reply;

use super::{can, check, command, scratch, single};
use crate::common::client::bulk;
use crate::common::{CORACLE, Cluster, Node, Options, confine};

/// Starts a node behind `prefix`, writes more than one segment, and reads it after a crash.
fn serve(node: &mut Node, prefix: &str) -> String {
    let value = "v".repeat(1 << 20);
    for start in 1..=2 {
        node.kill();
        let mut launcher = command(prefix);
        launcher.arg(CORACLE);
        let before = node.log().matches("ready: ").count();
        node.start_by(launcher);
        crate::common::wait_until("it is ready", || node.log().matches("ready: ").count() > before);
        let mut client = node.client();
        for key in (0..20).map(|number| number.to_string()) {
            match start {
                1 => assert_eq!(client.call(&["SET", &key, &value]).expect("a reply"), Reply::OK),
                _ => assert!(client.call(&["GET", &key]).expect("a reply") == bulk(&value)),
            }
        }
    }
    node.log()
}

#[test]
fn little_locked_memory_and_fewer_cpus_than_cores() {
    let mut cluster = single();
    let cpus = rustix::thread::sched_getaffinity(None).expect("the CPUs of this process");
    let last = (0..1024).rfind(|&cpu| cpus.is_set(cpu)).expect("it runs on one");
    let (node, limits) =
        (&mut cluster.nodes[0], format!("prlimit --memlock=65536 taskset -c {last}"));
    node.set("--core-count", "2");
    assert!(serve(node, &limits).contains("2 cores share 1 CPUs"));
    node.unset("--core-count");
    node.set("--cores", "0,0");
    assert!(serve(node, &limits).contains("so no core is pinned") || last == 0);
}

#[test]
fn a_file_system_without_direct_io() {
    let mut cluster = single();
    let dir = cluster.nodes[0].data_dir.display().to_string();
    fs::create_dir(&dir).expect("create a folder");
    if can("a_file_system_without_direct_io", &format!("mount -t ramfs ramfs {dir}")) {
        let _mount = super::durability::Mount(dir);
        let log = serve(&mut cluster.nodes[0], "env");
        assert!(log.contains("no O_DIRECT") && log.contains("is in memory"), "{log}");
        cluster.nodes[0].kill();
        cluster.nodes[0].set("--wal-direct-io", "true");
        cluster.nodes[0].start();
        assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(1));
    }
}

#[test]
fn what_cannot_be_replaced_is_explained() {
    let (cluster, dir) = (single(), scratch());
    for (rules, part) in [
        ("ON(SYS_clone3, REFUSE(1)), ALLOW", "cannot start a thread"),
        ("ON(SYS_io_uring_enter, REFUSE(1)), ALLOW", "set `io` (--io) to auto"),
    ] {
        let mut node = std::process::Command::new(confine::with_rules(rules, dir.path()));
        let args = cluster.nodes[0].args().iter().filter(|arg| *arg != "--exit-with-parent");
        assert!(check(node.arg(CORACLE).args(args).arg("--io=uring"), 1, part).contains("seccomp"));
    }
}

/// With `epoll`, neither nodes nor the load generator may even try.
#[test]
fn the_demo_takes_a_load_without_io_uring() {
    for (action, io) in [("REFUSE(38)", "auto"), ("KILL", "epoll")] {
        let dir = scratch();
        let mut demo = std::process::Command::new(confine::without_io_uring(action, dir.path()));
        demo.env_clear().env("CORACLE_IO", io).env("TMPDIR", dir.path()).env("HOME", dir.path());
        let line = "demo --groups 4 --load 200 --seconds 1 --value-size 100 --json load.json";
        check(demo.arg(CORACLE).args(line.split(' ')).current_dir(&dir), 0, "");
        let report = fs::read(dir.path().join("load.json")).expect("a report");
        let report: serde_json::Value = serde_json::from_slice(&report).expect("JSON");
        assert!(report["load"]["writes"].as_u64() > Some(0), "{report}");
    }
}

#[test]
fn a_node_with_default_settings_serves_under_valgrind() {
    if !can("a_node_with_default_settings_serves_under_valgrind", "valgrind --version") {
        return;
    }
    let mut cluster = Cluster::prepare(&Options::single());
    let mut valgrind = command("valgrind --quiet --tool=none");
    valgrind.arg(CORACLE);
    cluster.nodes[0].start_by(valgrind);
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[0].client().run("SET a 1"), Reply::OK);
}
