//! Each alert of deploy/alerts.yml in the situation that it is for. Clocks are in `clocks.rs`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

use coracle_control::Change;
use coracle_engine::Reply;
use coracle_tls::PEER_NAME;
use coracle_tls::issue::{Authority, Validity};
use memchr::memmem;

use super::prometheus::{Prometheus, wait_until_healthy};
use super::{add_spare, read, start};
use crate::common::client::{bulk, text};
use crate::common::stored::{files, flip};
use crate::common::{CORACLE, Cluster, Node, Options, skip, wait_until};

/// A healthy cluster, on which no alert fires. `None` if the test is skipped.
fn watched(test: &str, nodes: u32, flags: &str) -> Option<(Cluster, Prometheus)> {
    Prometheus::is_installed(test).then(|| {
        let flags = flags.split_whitespace().map(str::to_owned).collect();
        let (cluster, ports) = start(&Options { nodes, flags, ..Options::default() });
        let prometheus = Prometheus::watch(&ports);
        prometheus.expect(&[]);
        (cluster, prometheus)
    })
}

#[test]
fn every_alert_has_a_test() {
    let tests = read("tests/e2e/monitoring/alerts.rs") + &read("tests/e2e/clocks.rs");
    for line in read("deploy/alerts.yml").lines() {
        let Some(name) = line.trim().strip_prefix("- alert: ") else { continue };
        assert!(tests.contains(&format!("\"{name}\"")), "{name} is not tested");
    }
}

#[test]
fn nodes_that_are_down() {
    let Some((mut cluster, prometheus)) = watched("nodes_that_are_down", 3, "") else { return };
    let one = ["CoracleNodeDown", "CoraclePeerUnreachable"];
    cluster.nodes[2].kill();
    prometheus.expect(&[one[0], one[1], "CoracleNoNodeMayFail"]);
    cluster.nodes[1].kill();
    prometheus.expect(&[one, ["CoracleNodeUnhealthy", "CoracleShardsWithoutLeader"]].concat());
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    prometheus.expect(&[]);
}

#[test]
fn too_few_replicas() {
    let Some((mut cluster, prometheus)) = watched("too_few_replicas", 1, "") else { return };
    cluster.join(2);
    prometheus.expect(&["CoracleNoNodeMayFail", "CoracleTooFewReplicas"]);
    cluster.change(&Change::Add(vec![2, 3]));
    prometheus.expect(&[]);
}

#[test]
fn a_slow_script() {
    let Some((cluster, prometheus)) = watched("a_slow_script", 1, "--script-time-ms 600") else {
        return;
    };
    cluster.nodes[0].client().call(&["EVAL", "while true do end", "0"]).expect("it is stopped");
    prometheus.expect_if_repeated(&["CoracleCommandsSlow"]);
}

#[test]
fn a_dead_job() {
    let flags = "--redeliver jobs --redeliver-limit 1";
    let Some((cluster, prometheus)) = watched("a_dead_job", 1, flags) else { return };
    let mut client = cluster.nodes[0].client();
    client.run("LPUSH jobs malformed");
    cluster.nodes[0].client().run("BRPOP jobs 0");
    wait_until("it is dead", || client.run("LINDEX coracle:dead:bpbp:jobs 0") == bulk("malformed"));
    prometheus.expect(&["CoracleDeadJobs"]);
}

/// Its links stay open, and no replica of its shards is left to miss a leader.
#[test]
fn a_whole_set_that_hangs() {
    let Some((mut cluster, _)) = watched("a_whole_set_that_hangs", 1, "") else { return };
    let port = add_spare(&mut cluster);
    cluster.change(&Change::Join([(2, vec![2])].into()));
    cluster.settle();
    wait_until_healthy(&[port]);
    let prometheus = Prometheus::watch(&[port]);
    prometheus.expect(&["CoracleNoNodeMayFail"]);
    cluster.nodes[0].pause();
    prometheus.expect(&[
        "CoracleNoNodeMayFail",
        "CoracleNodeUnhealthy",
        "CoraclePeerUnreachable",
        "CoracleShardsWithoutLeader",
    ]);
}

/// It runs for a few milliseconds at a time, as under a tight CPU quota.
#[test]
fn a_slow_node() {
    let Some((cluster, prometheus)) = watched("a_slow_node", 3, "") else { return };
    let (slow, endpoint) = (&cluster.nodes[2], cluster.nodes[0].endpoint());
    std::thread::scope(|scope| {
        let checks = scope.spawn(|| {
            prometheus.expect(&["CoracleNodeSlow", "CoracleNodeUnhealthy"]);
            wait_until("it leads nothing", || slow.client().info::<u32>("coracle_groups_led") == 0);
            wait_until("the status names it", || {
                let status =
                    Command::new(CORACLE).args(["ctl", "status", "-u", &endpoint]).output();
                String::from_utf8_lossy(&status.expect("it runs").stdout).contains("node 3 is slow")
            });
        });
        while !checks.is_finished() {
            for (change, ms) in [(Node::pause as fn(&Node), 150), (Node::resume, 15)] {
                let end = Instant::now() + Duration::from_millis(ms);
                change(slow);
                wait_until("its turn is over", || Instant::now() > end);
            }
        }
    });
    prometheus.expect(&[]);
}

/// Writes long keys or long values until the node refuses one.
fn fill(node: &Node, key_bytes: usize, value_bytes: usize) {
    let (mut client, value) = (node.client(), "v".repeat(value_bytes));
    let is_refused = |number: usize| {
        let reply =
            client.call(&["SET", &format!("{number:key_bytes$}"), &value]).expect("a reply");
        text(&reply).starts_with("OOM ")
    };
    assert!((0..10_000).any(is_refused), "it never fills up");
}

#[test]
fn full_memory() {
    let Some((cluster, prometheus)) = watched("full_memory", 1, "--maxmemory 64MiB") else {
        return;
    };
    fill(&cluster.nodes[0], 60_000, 1);
    prometheus.expect(&["CoracleMemoryNearlyFull", "CoracleNodeUnhealthy"]);
}

#[test]
fn a_full_disk() {
    let Some((cluster, prometheus)) = watched("a_full_disk", 1, "--maxdisk 192MiB") else { return };
    let (mut client, value) = (cluster.nodes[0].client(), "v".repeat(512 << 10));
    for number in
        (0..).take_while(|_| cluster.nodes[0].client().info::<u8>("coracle_disk_nearly_full") == 0)
    {
        assert_eq!(
            client.call(&["SET", &format!("first{number}"), &value]).expect("a reply"),
            Reply::OK
        );
    }
    prometheus.expect(&["CoracleDiskNearlyFull"]);
    fill(&cluster.nodes[0], 8, 512 << 10);
    prometheus.expect(&["CoracleDiskFull", "CoracleDiskNearlyFull", "CoracleNodeUnhealthy"]);
}

#[test]
fn a_zone_with_a_majority() {
    if !Prometheus::is_installed("a_zone_with_a_majority") {
        return;
    }
    let (mut cluster, ports) = super::prepare(&Options { nodes: 4, ..Options::default() });
    for (node, zone) in cluster.nodes.iter_mut().zip(["a", "a", "b", "c"]) {
        node.set("--zone", zone);
        node.start();
    }
    wait_until_healthy(&ports);
    let prometheus = Prometheus::watch(&ports);
    prometheus.expect_within(30, |_, now| now.to_owned(), &["CoracleZoneMustNotFail"]);
    cluster.change(&Change::Replicas { factor: Default::default(), recompute: true });
    prometheus.expect_within(30, |_, now| now.to_owned(), &[]);
}

/// No release is at hand, so the level is lowered in what Prometheus is given.
#[test]
fn an_upgrade_that_is_forgotten() {
    let Some((_cluster, prometheus)) = watched("an_upgrade_that_is_forgotten", 1, "") else {
        return;
    };
    let held = |name: &str, now: &str| {
        if name.starts_with("coracle_feature_level{") { "7" } else { now }.to_owned()
    };
    prometheus.expect_within(6 * 24 * 60, held, &[]);
    prometheus.expect_within(8 * 24 * 60, held, &["CoracleUpgradeUnfinished"]);
}

#[cfg(feature = "failpoints")]
#[test]
fn a_slow_disk() {
    if !Prometheus::is_installed("a_slow_disk") {
        return;
    }
    let (mut cluster, ports) = super::prepare(&Options::single());
    cluster.nodes[0].start_with(&[("FAILPOINTS", "wal_after_write=sleep(300)")]);
    wait_until_healthy(&ports);
    let prometheus = Prometheus::watch(&ports);
    assert_eq!(cluster.nodes[0].client().run("SET key value"), Reply::OK);
    prometheus.expect_if_repeated(&["CoracleCommandsSlow", "CoracleDiskSlow"]);
    // A single slow write wakes nobody.
    prometheus.expect(&[]);
}

#[cfg(feature = "failpoints")]
#[test]
fn a_stuck_shard() {
    if !Prometheus::is_installed("a_stuck_shard") {
        return;
    }
    let (mut cluster, ports) = super::with_stuck_shard();
    let prometheus = Prometheus::watch(&ports);
    prometheus.expect(&["CoracleNodeUnhealthy", "CoracleShardStuck"]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    prometheus.expect(&[]);
}

#[test]
fn a_fork() {
    if !Prometheus::is_installed("a_fork") {
        return;
    }
    let (mut cluster, ports) = crate::old_copies::forked(true, Node::kill);
    let prometheus = Prometheus::watch(&ports[1..2]);
    cluster.nodes[0].start();
    prometheus.expect(&[
        "CoracleConflict",
        "CoracleNoNodeMayFail",
        "CoracleNodeUnhealthy",
        "CoraclePeerUnreachable",
    ]);
}

#[test]
fn an_old_or_held_backup() {
    let Some((cluster, prometheus)) = watched("an_old_or_held_backup", 1, "") else { return };
    for (hours, alerts) in [(27, &["CoracleBackupTooOld"][..]), (25, &[])] {
        let at = UNIX_EPOCH.elapsed().expect("after 1970") - Duration::from_hours(hours);
        let note = format!("KV.NOTEBACKUP {}", at.as_millis());
        wait_until("it is stored", || cluster.nodes[0].client().run(&note) == Reply::OK);
        prometheus.expect(alerts);
    }
    let desk = crate::salvage::Desk::new(&cluster);
    let create = "backup create target";
    let steps: [(_, &[_]); 3] = [
        ("cli SET key value", &[]),
        ("cli FLUSHALL", &["CoracleBackupHeld"]),
        ("backup release target 1", &[]),
    ];
    for (line, alerts) in steps {
        assert_eq!([line, create].map(|line| desk.run(line, Some(&cluster)).0), [0; 2], "{line}");
        prometheus.expect(alerts);
    }
}

#[test]
fn a_certificate_that_is_about_to_expire_or_damaged() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (ca, file) = (Authority::new(Validity::days(365)), dir.path().join("node.pem"));
    let certificate = |hours_old, hours_left| {
        let (now, hours) = (std::time::SystemTime::now(), Duration::from_hours);
        let validity = Validity { from: now - hours(hours_old), until: now + hours(hours_left) };
        let issued = ca.node(&[], PEER_NAME, validity).expect("a valid name");
        issued.key + &issued.certificate
    };
    fs::write(&file, certificate(8000, 15 * 24)).expect("write");
    let flags = format!("--tls-cert-file {}", file.display());
    let Some((cluster, prometheus)) = watched("a_certificate_that_is_about_to", 1, &flags) else {
        return;
    };
    for (content, alerts) in [
        (certificate(8000, 13 * 24), &["CoracleCertificateExpiresSoon"][..]),
        (String::new(), &["CoracleCertificateExpiresSoon", "CoracleReloadFailed"]),
        // One that lasts a day is usually renewed after 16 hours.
        (certificate(17, 7), &[]),
        (certificate(21, 3), &["CoracleCertificateExpiresSoon"]),
    ] {
        fs::write(&file, content).expect("write");
        cluster.nodes[0].hang_up();
        prometheus.expect(alerts);
    }
}

#[test]
fn a_damaged_value() {
    let Some((cluster, prometheus)) = watched("a_damaged_value", 3, "--value-cache 0") else {
        return;
    };
    let (node, value) = (&cluster.nodes[0], "rots".repeat(4 << 10));
    let mut client = node.client();
    wait_until("it is written", || {
        client.call(&["SET", "key", &value]).expect("reply") == Reply::OK
    });
    assert_eq!(client.run("READONLY"), Reply::OK);
    assert_eq!(client.run("GET key"), bulk(&value));
    let segment = &files(node, ".seg")[0];
    let mut at = None;
    wait_until("it is on disk", || {
        at = memmem::find(&fs::read(segment).expect("read")[..1 << 20], &value.as_bytes()[..64]);
        at.is_some()
    });
    flip(segment, at.expect("just seen") as u64 + 100);
    wait_until("the damage is found", || {
        assert_eq!(client.run("GET key"), bulk(&value));
        node.log().contains("a value is damaged")
    });
    prometheus.expect(&["CoracleDamageFound"]);
}

/// What a start finds is in no counter.
#[test]
fn a_damaged_checkpoint() {
    let (test, flags) = ("a_damaged_checkpoint", "--checkpoint-period 1");
    let Some((mut cluster, prometheus)) = watched(test, 3, flags) else { return };
    let node = &mut cluster.nodes[0];
    wait_until("there is a checkpoint", || {
        node.client().run("SET key value");
        !files(node, ".ckp").is_empty()
    });
    node.kill();
    // In the first section (docs/internals/checkpoint-format.md).
    flip(&files(node, ".ckp").pop().expect("just seen"), 4096 + 8);
    node.start();
    prometheus.expect(&["CoracleDamageFound"]);
}

/// Flips a bit in each copy of `value` in the heap of a node, as faulty memory would.
fn flip_in_memory(node: &Node, value: &[u8]) -> io::Result<()> {
    const PAGE_BYTES: usize = 4096;
    let file = |name: &str| format!("/proc/{}/{name}", node.pid());
    let memory = File::options().read(true).write(true).open(file("mem"))?;
    let mut page = [0; PAGE_BYTES];
    // Writable mappings without a file (proc_pid_maps(5)).
    for line in
        fs::read_to_string(file("maps"))?.lines().filter(|it| it.contains(" rw-p 00000000 00:00 "))
    {
        let mut ends = line.split([' ', '-']).map(|it| u64::from_str_radix(it, 16).expect(line));
        let (first, end) = (ends.next().expect(line), ends.next().expect(line));
        for start in (first..end).step_by(PAGE_BYTES) {
            if memory.read_exact_at(&mut page, start).is_err() || page == [0; PAGE_BYTES] {
                continue;
            }
            let mut from = 0;
            while let Some(at) = memmem::find(&page[from..], value) {
                memory.write_all_at(&[value[0] ^ 1], start + (from + at) as u64)?;
                from += at + value.len();
            }
        }
    }
    Ok(())
}

#[test]
fn a_replica_that_differs() {
    let (test, flags) = ("a_replica_that_differs", "--raft-check-interval 1 --raft-leaders 1");
    let Some((cluster, prometheus)) = watched(test, 3, flags) else { return };
    let (mut client, value) = (cluster.nodes[2].client(), "flipped-in-memory");
    wait_until("it is written", || client.run(&format!("SET key {value}")) == Reply::OK);
    assert_eq!(client.run("READONLY"), Reply::OK);
    assert_eq!(client.run("GET key"), bulk(value));
    if let Err(error) = flip_in_memory(&cluster.nodes[2], value.as_bytes()) {
        return skip(test, &format!("cannot write to the memory of a child: {error}"));
    }
    // A digest covers a value as it was written.
    client.run("APPEND key !");
    // A moment later the cluster knows that this replica serves nothing.
    prometheus.expect(&["CoracleNoNodeMayFail", "CoracleReplicasDiffer"]);
}
