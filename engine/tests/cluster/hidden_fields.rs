//! A hash with more due fields than one sweep removes: no command waits for them, or sees them.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, EventFilter, Reply};
use coracle_raft::{GroupId, NodeId};

use crate::cross_shard::{
    A, B, assert_nothing_is_left, call, cluster_of, command, eval, multi, run, shard_of, submit,
    total,
};
use crate::field_expiry::with_small_sweeps;
use crate::key_events::{events, follow};

/// Steps of 20 round trips. The removal of 600 fields takes about 3,000.
const PATIENCE: u64 = 80;

/// Three nodes with replicas, and node 4 without.
fn cluster(seed: u64) -> Cluster {
    let mut cluster = cluster_of(3, seed);
    cluster.add_spare(1);
    cluster
}

/// Gives `A` the fields `f0`… that have just expired, `kept`, and `later`, which has a time.
fn expire_fields(cluster: &mut Cluster, count: u64) {
    let at = cluster.wall().0 + 60_000;
    for first in (0..count).step_by(100) {
        let pairs = String::from_iter((first..first + 100).map(|n| format!(" f{n} 5")));
        assert_eq!(call(cluster, 1, &format!("HSETEX {A} PXAT {at} FIELDS 100{pairs}")), ":1");
    }
    call(cluster, 1, &format!("HSETEX {A} EX 100000 FIELDS 1 later 2"));
    call(cluster, 1, &format!("HSET {A} kept 1"));
    cluster.advance_wall(at - cluster.wall().0);
}

/// The rows of `A` are counted, hidden or not.
fn has_backlog(cluster: &mut Cluster) -> bool {
    call(cluster, 1, &format!("MEMORY USAGE {A}"))[1..].parse::<u64>().is_ok_and(|it| it > 1000)
}

/// The words of a reply, sorted.
fn words(reply: &str) -> String {
    let mut words =
        Vec::from_iter(reply.split(['[', ']', '{', '}', ' ']).filter(|it| !it.is_empty()));
    words.sort_unstable();
    words.join(" ")
}

#[test]
pub(super) fn every_command_passes_over_hidden_fields_in_every_way() {
    let cases = [
        ("HLEN @", ":2"),
        ("HGET @ f999", "_"),
        ("HMGET @ f998 kept", "$1 _"),
        ("HEXISTS @ f997", ":0"),
        ("HSTRLEN @ f996", ":0"),
        ("HTTL @ FIELDS 2 f995 kept", ":-1 :-2"),
        ("HKEYS @;HVALS @", "$1 $2 $kept $later"),
        ("HRANDFIELD @ 5", "$kept $later"),
        ("HSCAN @ 0 COUNT 9999", "$0 $1 $2 $kept $later"),
        ("HSCAN @ 0 COUNT 9999 NOVALUES", "$0 $kept $later"),
        ("HINCRBY @ f994 1;HTTL @ FIELDS 1 f994;HDEL @ f994", ":-1 :1 :1"),
        ("HSETNX @ f993 7;HGETDEL @ FIELDS 2 f993 f992", "$7 :1 _"),
        ("HPERSIST @ FIELDS 1 f991", ":-2"),
        ("HEXPIRE @ 100 FIELDS 1 f990", ":-2"),
        ("HGETEX @ PERSIST FIELDS 1 f989", "_"),
        ("HSETEX @ FXX FIELDS 1 f988 1", ":0"),
        ("HDEL @ f987", ":0"),
        ("COPY @ copy;HLEN copy;HPERSIST copy FIELDS 2 later f986;DEL copy", ":-2 :1 :1 :1 :2"),
        ("SADD s @;SORT s BY nosort GET *->f985 GET *->kept;DEL s", "$1 :1 :1 _"),
    ];
    with_small_sweeps(|| {
        for (node, way) in (1..=4).flat_map(|node| (0..3).map(move |way| (node, way))) {
            let mut cluster = cluster(1);
            expire_fields(&mut cluster, 1000);
            for (lines, want) in cases {
                let lines = Vec::from_iter(lines.replace('@', A).split(';').map(str::to_owned));
                let other = [format!("EXISTS {B}")];
                let reply = match way {
                    0 => lines.iter().map(|it| call(&mut cluster, node, it) + " ").collect(),
                    1 => {
                        let all = multi(&cluster, &[], &[&lines[..], &other].concat());
                        run(&mut cluster, node, all).replace(" :0]", "]")
                    }
                    _ => {
                        let script = eval(&cluster, &lines.join(";"), &[], false);
                        run(&mut cluster, node, script)
                    }
                };
                assert_eq!(words(&reply), want, "it shows: {lines:?}, way {way}, node {node}");
            }
            assert!(has_backlog(&mut cluster), "the commands have waited: way {way}, node {node}");
            assert_nothing_is_left(&mut cluster);
            cluster.assert_replicas_agree();
        }
    });
}

#[test]
fn commands_do_not_wait_for_the_removal_which_ends_by_itself() {
    with_small_sweeps(|| {
        let mut cluster = cluster(2);
        expire_fields(&mut cluster, 600);
        for (node, line) in (1..=4).cycle().zip(["HLEN @", "HSET @ f599 1", "HGET @ f7"].repeat(4))
        {
            let command = command(&cluster, &line.replace('@', A));
            let token = submit(&mut cluster, node, command);
            assert!(cluster.run_until(PATIENCE, |it| it.answer(token).is_some()), "{line} waits");
        }
        assert!(has_backlog(&mut cluster));
        cluster.run(4000);
        assert!(!has_backlog(&mut cluster));
        assert_eq!(words(&call(&mut cluster, 1, &format!("HKEYS {A}"))), "$f599 $kept $later");
        cluster.assert_replicas_agree();
    });
}

#[test]
fn transactions_of_all_nodes_take_turns_at_the_hash() {
    with_small_sweeps(|| {
        let mut cluster = cluster(3);
        expire_fields(&mut cluster, 2000);
        for round in 0..10 {
            let lines = [format!("HINCRBY {A} f{} 1", 1999 - round), format!("INCR {B}")];
            let tokens = [1, 2, 3, 4].map(|node| {
                let all = multi(&cluster, &[], &lines);
                submit(&mut cluster, node, all)
            });
            let counts = tokens.map(|token| show(&cluster.wait(token))[1..3].to_owned());
            assert_eq!(words(&counts.join(" ")), ":1 :2 :3 :4");
        }
        assert!(has_backlog(&mut cluster) && total(&cluster, |it| it.transaction_conflicts) > 0);
    });
}

#[test]
fn a_dump_and_a_rename_have_no_hidden_field() {
    with_small_sweeps(|| {
        let mut cluster = cluster(4);
        expire_fields(&mut cluster, 500);
        call(&mut cluster, 1, &format!("RENAME {A} {{{A}}}new"));
        let Reply::Bulk(clean) = cluster.call(addr(1, 0), &format!("DUMP {{{A}}}new")) else {
            panic!()
        };
        expire_fields(&mut cluster, 500);
        let Reply::Bulk(dump) = cluster.call(addr(4, 0), &format!("DUMP {A}")) else { panic!() };
        assert!(clean.len() < 100 && dump.len() == clean.len(), "{} {}", clean.len(), dump.len());
    });
}

#[test]
fn the_hash_goes_with_its_last_visible_field() {
    with_small_sweeps(|| {
        let mut cluster = cluster(5);
        expire_fields(&mut cluster, 500);
        assert_eq!(call(&mut cluster, 2, &format!("HDEL {A} kept")), ":1");
        follow(&mut cluster, 1, EventFilter::All);
        (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_notifications(true));
        events(&mut cluster, 1);
        assert_eq!(call(&mut cluster, 2, &format!("HDEL {A} later")), ":1");
        assert_eq!(call(&mut cluster, 3, "DBSIZE"), ":0");
        assert_eq!(events(&mut cluster, 1).last().map(|it| &it[..]), Some("Del"));
    });
}

#[test]
fn writers_remove_more_fields_than_they_add() {
    with_small_sweeps(|| {
        let mut cluster = cluster(6);
        expire_fields(&mut cluster, 1000);
        for _ in 0..10 {
            call(&mut cluster, 1, &format!("HSET {A}{}", " kept 1".repeat(50)));
        }
        assert!(!has_backlog(&mut cluster));
    });
}

/// No checkpoint says which fields are hidden. A replica that has started again takes the lead
/// between the fetch and the probe of a script, while no disk has room for a sweep.
#[test]
pub(super) fn fields_stay_hidden_after_a_restart() {
    with_small_sweeps(|| {
        let mut cluster = cluster(7);
        let set_space = |cluster: &mut Cluster, space| {
            (1..=3).for_each(|node| cluster.set_disk_space(node, space));
        };
        expire_fields(&mut cluster, 1000);
        for delay in 1..6 {
            assert_eq!(call(&mut cluster, 4, &format!("HGET {A} f999")), "_");
            cluster.run(20);
            // A full disk would drop a sweep that is on its way.
            let shard = shard_of(&cluster, A);
            let last = |it: &Cluster, node| {
                it.core(addr(node, 0)).group_status(GroupId::new(shard)).map(|it| it.last)
            };
            assert!(cluster.run_until(500, |it| (2..=3).all(|node| last(it, node) == last(it, 1))));
            set_space(&mut cluster, DiskSpace::Out);
            cluster.run(20);
            cluster.checkpoint(1 << 20);
            let leader = cluster.leader(shard).expect("a leader");
            let next = leader.node.get() % 3 + 1;
            cluster.kill(next);
            cluster.start(next);
            set_space(&mut cluster, DiskSpace::Out);
            cluster.run(200);
            let script = eval(&cluster, &format!("HGET {A} f999"), &[A], true);
            let token = submit(&mut cluster, 4, script);
            cluster.run(delay);
            cluster.pause(4, true);
            cluster.core_mut(leader).transfer_leadership(GroupId::new(shard), NodeId::new(next));
            assert!(cluster.run_until(100, |it| it.leader(shard) == Some(addr(next, 0))));
            cluster.run(20);
            cluster.pause(4, false);
            cluster.run(50);
            set_space(&mut cluster, DiskSpace::Ample);
            // After its conflict the script wants a lock, for which there is no room either.
            let reply = show(&cluster.wait(token));
            assert!(reply == "[_]" || reply.starts_with("-OOM"), "it shows: {reply}");
        }
    });
}

/// No command has asked for them, so only sweeps in the background have met them.
#[test]
pub(super) fn fields_stay_hidden_when_clocks_are_set_back() {
    with_small_sweeps(|| {
        let mut cluster = cluster(8);
        expire_fields(&mut cluster, 1000);
        cluster.run(100);
        (1..=4).for_each(|node| cluster.set_clock(node, -30_000));
        cluster.run(1500);
        assert_eq!(call(&mut cluster, 1, &format!("HLEN {A}")), ":2", "it shows");
    });
}
