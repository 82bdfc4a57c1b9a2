//! Databases 100 to 163, whole and split.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{Command, Script, Selection, transaction};
use coracle_engine::testing::{addr, show};
use coracle_engine::{Database, Reply, SlotId};
use coracle_raft::GroupId;

use crate::cross_shard::{assert_nothing_is_left, run, submit};
use crate::databases::{call, check, command, send};
use crate::moves::{checkpoint, place, restart};

/// A database in shard 0, and one in shards 0 and 1.
pub(super) const WHOLE: u8 = 100;
const SPLIT: u8 = 121;

/// Three shards. A database has three buckets, and leaders stay where they are.
pub(super) fn cluster_with(options: ClusterOptions) -> Cluster {
    let options = ClusterOptions { groups: 3, buckets: 192, segment_bytes: 8 << 20, ..options };
    let mut cluster = Cluster::with_config(options, |config| config.balance_after_ticks = 0);
    cluster.configuration();
    cluster.run(300);
    cluster
}

pub(super) fn cluster() -> Cluster {
    cluster_with(ClusterOptions::default())
}

/// A script that declares no key.
pub(super) fn script(database: u8, body: &str) -> Command {
    script_on(database, &[], body)
}

pub(super) fn script_on(database: u8, keys: &[&str], body: &str) -> Command {
    let keys = keys.iter().map(|key| key.as_bytes()).collect();
    let script = Script { body: body.as_bytes(), keys, args: Vec::new(), is_read_only: false };
    script.command(Selection::of(Database::numbered(database).unwrap()), 0).unwrap()
}

pub(super) fn multi(cluster: &Cluster, database: u8, lines: &[&str]) -> Command {
    let commands: Vec<_> = lines.iter().map(|line| command(cluster, database, line)).collect();
    transaction(&[], &commands, cluster.wall())
}

fn fill(cluster: &mut Cluster, database: u8, count: usize) {
    let line = (0..count).fold("MSET".to_owned(), |line, n| format!("{line} k{n} {n}"));
    assert_eq!(call(cluster, 1, database, &line), "+OK");
}

fn scan(cluster: &mut Cluster, database: u8) -> Vec<Reply> {
    let (mut cursor, mut all) = ("0".to_owned(), Vec::new());
    loop {
        let token = send(cluster, 1, database, &format!("SCAN {cursor} COUNT 30"));
        let Reply::Array(page) = cluster.wait(token) else { panic!("no page") };
        let [next, Reply::Array(keys)] = &page[..] else { panic!("{page:?}") };
        all.extend_from_slice(keys);
        cursor = show(next)[1..].to_owned();
        if cursor == "0" {
            return all;
        }
    }
}

#[test]
fn the_databases_are_where_the_tests_need_them() {
    let map = cluster().map().clone();
    let [whole, split] = [WHOLE, SPLIT].map(|it| Database::numbered(it).unwrap());
    assert_eq!([whole, split].map(|it| map.groups_of_database(it).count()), [1, 2]);
    let bucket = |name: &str| map.bucket_of(SlotId::of_key(&whole.key(name.as_bytes()))).0;
    assert_eq!(["a", "b"].map(bucket), [1, 2]);
}

#[test]
pub(super) fn commands_and_scripts_see_the_same_keys() {
    let mut cluster = cluster();
    for (database, node) in Database::COLOCATED.zip((1..=3).cycle()) {
        for key in ["a", "b", "{tag}c"] {
            let first = call(&mut cluster, node, database, &format!("INCR {key}"));
            let second = run(&mut cluster, node, script(database, &format!("INCR {key}")));
            assert_eq!([first, second], [":1", "[:2]"], "they disagree");
        }
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn keyspace_commands_cover_their_database_and_no_other_shard() {
    let mut cluster = cluster();
    [0, WHOLE, 101, SPLIT].into_iter().for_each(|database| fill(&mut cluster, database, 100));
    let last = |it: &Cluster| it.core(addr(1, 0)).group_status(GroupId::new(2)).unwrap().last;
    let before = last(&cluster);
    for database in [WHOLE, SPLIT] {
        assert_eq!(scan(&mut cluster, database).len(), 100);
        let cases = [
            ("DBSIZE", ":100"),
            ("KEYS *77", "[$k77]"),
            ("RANDOMKEY", "$k"),
            ("FLUSHDB", "+OK"),
            ("DBSIZE", ":0"),
            ("RANDOMKEY", "_"),
        ];
        check(&mut cluster, &cases.map(|(line, want)| (database, line, want)));
    }
    assert_eq!(last(&cluster), before);
    check(&mut cluster, &[(0, "DBSIZE", ":100"), (101, "DBSIZE", ":100")]);
    check(&mut cluster, &[(163, "FLUSHALL", "+OK"), (0, "DBSIZE", ":0"), (101, "DBSIZE", ":0")]);
}

#[test]
fn move_and_copy_cross_shards_and_keep_the_end() {
    let mut cluster = cluster();
    check(&mut cluster, &[(0, "SET a 1 EX 600", "+OK"), (0, "RPUSH list x y", ":2")]);
    let end = call(&mut cluster, 1, 0, "PEXPIRETIME a");
    check(
        &mut cluster,
        &[
            (0, "MOVE a 100", ":1"),
            (0, "EXISTS a", ":0"),
            (100, "COPY a a DB 163", ":1"),
            (100, "MOVE a 163", ":0"),
            (163, "MOVE a 3", ":1"),
            (100, "PEXPIRETIME a", &end),
            (3, "PEXPIRETIME a", &end),
            (0, "MOVE list 150", ":1"),
            (150, "LRANGE list 0 -1", "[$x $y]"),
        ],
    );
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_waiter_is_woken_only_in_its_own_database() {
    let mut cluster = cluster();
    let waiters = [1, 2, 3].map(|node| send(&mut cluster, node, WHOLE, "BLPOP a b 0"));
    check(&mut cluster, &[(0, "RPUSH b other", ":1"), (101, "RPUSH b job", ":1")]);
    cluster.run(100);
    assert!(waiters.iter().all(|&token| cluster.answer(token).is_none()));
    check(&mut cluster, &[(101, "MOVE b 100", ":1")]);
    run(&mut cluster, 2, script(WHOLE, "RPUSH b job job"));
    assert_eq!(waiters.map(|token| show(&cluster.wait(token))), ["[$b $job]"; 3]);
}

/// At the pace of one shard among many, this would take 40 ticks.
#[test]
fn one_shard_gets_the_whole_pace_of_expiry() {
    let mut cluster = cluster_with(ClusterOptions { nodes: 1, ..Default::default() });
    for part in 0..20 {
        let lines: Vec<_> = (0..1000).map(|n| format!("SET k{part}.{n} v EX 100")).collect();
        let token = submit(&mut cluster, 1, script(WHOLE, &lines.join(";")));
        cluster.wait(token);
    }
    assert_eq!(call(&mut cluster, 1, WHOLE, "DBSIZE"), ":20000");
    cluster.advance_wall(200_000);
    cluster.run(200);
    assert_eq!(call(&mut cluster, 1, WHOLE, "DBSIZE"), ":0");
}

#[test]
fn keys_outlast_a_checkpoint_a_move_and_a_restart() {
    let mut cluster = cluster();
    fill(&mut cluster, WHOLE, 300);
    checkpoint(&mut cluster);
    fill(&mut cluster, SPLIT, 200);
    cluster.add_spare(1);
    place(&mut cluster, 1, &[4]);
    cluster.wait_for_moves();
    restart(&mut cluster, 4..=4);
    check(&mut cluster, &[(WHOLE, "DBSIZE", ":300"), (SPLIT, "DBSIZE", ":200")]);
    check(&mut cluster, &[(WHOLE, "GET k299", "$299"), (SPLIT, "MGET k1 k7", "[$1 $7]")]);
}
