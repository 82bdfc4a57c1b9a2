//! Commands and scripts on keys of several shards.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{
    Command, Script, Selection, SessionLimits, SessionTag, Watched, decode, transaction,
    transaction_once,
};
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, CoreStats, FeatureLevel, ReadMode, Reply, SlotId, Token, Via};

use crate::values::long;

/// Keys by where they are: `A` and `A2` share a shard and no bucket, `B` and `C` have their own.
pub(super) const A: &str = "b";
pub(super) const A2: &str = "aa";
pub(super) const B: &str = "c";
pub(super) const C: &str = "a";

/// A cluster that keeps no long value in memory.
pub(super) fn cluster_of(nodes: u32, seed: u64) -> Cluster {
    cluster_at(FeatureLevel::NEWEST, nodes, seed)
}

pub(super) fn cluster_at(level: FeatureLevel, nodes: u32, seed: u64) -> Cluster {
    let options =
        ClusterOptions { nodes, seed, level, segment_bytes: 4 << 20, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.computed_bytes_max) = (0, 0);
        config.kept_entries_max = 0;
    });
    cluster.configuration();
    cluster.run(300);
    cluster
}

/// Nodes that keep the longest values in memory.
pub(super) fn cluster_for_long_values() -> Cluster {
    let segment_bytes = 32 << 20;
    let options = ClusterOptions { segment_bytes, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |it| it.computed_bytes_max = 1 << 30);
    cluster.configuration();
    cluster.run(300);
    cluster
}

pub(super) fn shard_of(cluster: &Cluster, key: &str) -> u32 {
    cluster.map().group_of_slot(SlotId::of_key(key.as_bytes())).get()
}

pub(super) fn command(cluster: &Cluster, line: &str) -> Command {
    decode(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), cluster.wall()).unwrap()
}

pub(super) fn multi(cluster: &Cluster, watched: &[Watched], lines: &[String]) -> Command {
    let commands: Vec<_> = lines.iter().map(|line| command(cluster, line)).collect();
    transaction(watched, &commands, cluster.wall())
}

/// The first transaction of a new session. It needs a decision.
pub(super) fn multi_once(cluster: &mut Cluster, lines: &[String]) -> Command {
    let Reply::Integer(client) = cluster.call(addr(1, 0), "KV.SESSION") else { panic!("no id") };
    let (client, limits) = (client.cast_unsigned(), SessionLimits::default());
    let commands: Vec<_> = lines.iter().map(|line| command(cluster, line)).collect();
    let tag = SessionTag { client, number: 1, acknowledged: 0, limits };
    transaction_once(&[], &commands, cluster.wall(), tag)
}

pub(super) fn submit(cluster: &mut Cluster, node: u32, command: Command) -> Token {
    cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, vec![command])[0]
}

pub(super) fn run(cluster: &mut Cluster, node: u32, command: Command) -> String {
    let token = submit(cluster, node, command);
    show(&cluster.wait(token))
}

pub(super) fn call(cluster: &mut Cluster, node: u32, line: &str) -> String {
    show(&cluster.call(addr(node, 0), line))
}

/// A number, added up over the nodes that run.
pub(super) fn total(cluster: &Cluster, number: fn(&CoreStats) -> u64) -> u64 {
    let nodes = cluster.map().nodes().iter().map(|node| node.id.get());
    let up = nodes.filter(|&node| cluster.is_up(node));
    up.map(|node| number(&cluster.core(addr(node, 0)).stats())).sum()
}

/// Runs until no lock and no decision is left.
pub(super) fn assert_nothing_is_left(cluster: &mut Cluster) {
    let left = |it: &Cluster| total(it, |it| it.transactions_prepared + it.transactions_decided);
    assert!(cluster.run_until(8000, |it| left(it) == 0), "{} records are left", left(cluster));
    cluster.assert_replicas_agree();
}

pub(super) fn eval(cluster: &Cluster, body: &str, keys: &[&str], is_read_only: bool) -> Command {
    let keys: Vec<_> = keys.iter().map(|key| key.as_bytes()).collect();
    let script = Script { body: body.as_bytes(), keys, args: Vec::new(), is_read_only };
    script.command(Selection::CLUSTER, cluster.wall().0).unwrap()
}

pub(super) fn watch(cluster: &mut Cluster, keys: &[&str]) -> Vec<Watched> {
    let reply = cluster.call(addr(1, 0), &format!("WATCH {}", keys.join(" ")));
    let Reply::Array(versions) = reply else { panic!("{reply:?}") };
    let watched = |(key, version): (&&str, Reply)| match version {
        Reply::Integer(version) => Watched { key: key.as_bytes().to_vec(), version },
        other => panic!("{other:?}"),
    };
    keys.iter().zip(versions).map(watched).collect()
}

#[test]
fn the_keys_are_where_the_tests_need_them() {
    let cluster = cluster_of(1, 1);
    let bucket = |key: &str| cluster.map().bucket_of(SlotId::of_key(key.as_bytes()));
    assert_eq!([A, A2, B, C].map(|key| shard_of(&cluster, key)), [0, 0, 1, 3]);
    assert_ne!(bucket(A), bucket(A2));
}

#[test]
fn commands_take_any_keys() {
    let mut cluster = cluster_of(3, 1);
    let value = long(7);
    for node in 1..=3 {
        for (line, want) in [
            (format!("MSET {A} 1 {B} {value} {C} 3 {A} 4"), "+OK".to_owned()),
            (format!("MGET {C} {A2} {B} {A} {C}"), format!("[$3 _ ${value} $4 $3]")),
            (format!("EXISTS {A} {A2} {B} {A}"), ":3".to_owned()),
            (format!("MSETNX {A2} 1 {C} 1"), ":0".to_owned()),
            (format!("DEL {A} {A2} {C} {C}"), ":2".to_owned()),
            (format!("MSETNX {A2} 5 {C} 6"), ":1".to_owned()),
            (format!("MGET {A} {A2} {C}"), "[_ $5 $6]".to_owned()),
            ("DBSIZE".to_owned(), ":3".to_owned()),
            (format!("UNLINK {A2} {B} {C}"), ":3".to_owned()),
            ("KEYS *".to_owned(), "[]".to_owned()),
        ] {
            assert_eq!(call(&mut cluster, node, &line), want, "{line} at node {node}");
        }
    }
    assert_nothing_is_left(&mut cluster);
    assert_eq!(total(&cluster, |it| it.transaction_conflicts + it.transactions_recovered), 0);
}

#[test]
fn core_ports_refuse_and_redirect() {
    let mut cluster = cluster_of(3, 2);
    let leader = cluster.leader(0).unwrap();
    let other = addr(leader.node.get() % 3 + 1, 0);
    let mut on_core = |at: CoreAddr, command: &dyn Fn(&Cluster) -> Command| {
        let commands = vec![command(&cluster)];
        let token = cluster.submit_all(at, Via::Core, ReadMode::Leader, None, commands)[0];
        show(&cluster.wait(token))
    };
    let incr = |it: &Cluster| eval(it, &format!("INCR {A}"), &[A], false);
    assert!(
        on_core(leader, &|it| command(it, &format!("MGET {A} {A2}"))).starts_with("-CROSSSLOT")
    );
    assert!(on_core(other, &incr).starts_with("-MOVED "));
    assert_eq!(on_core(leader, &incr), "[:1]");
}

#[test]
fn one_shard_needs_one_entry() {
    let mut cluster = cluster_of(3, 3);
    let both = multi(&cluster, &[], &[format!("INCR {A}"), format!("DECR {A2}")]);
    let mset = command(&cluster, &format!("MSET {A} 1 {A2} 2"));
    let mget = command(&cluster, &format!("MGET {A} {A2} {B}"));
    for (command, want, entries) in [(mset, "+OK", 1), (both, "[:2 :1]", 1), (mget, "[$2 $1 _]", 0)]
    {
        let before = total(&cluster, |it| it.proposals);
        assert_eq!(run(&mut cluster, 2, command), want);
        cluster.run(50);
        assert_eq!(total(&cluster, |it| it.proposals) - before, entries, "{want}");
    }
}

#[test]
fn commands_of_a_transaction_see_those_before_them() {
    let mut cluster = cluster_of(3, 4);
    let value = long(1);
    call(&mut cluster, 1, &format!("MSET {A} {value} {B} 10"));
    cluster.run(200);
    let lines = [
        format!("APPEND {A} x"),
        format!("INCR {A}"),
        format!("INCRBY {B} 5"),
        format!("MSETNX {C} 1 {B} 1"),
        format!("GETDEL {B}"),
        format!("MGET {A} {B}"),
    ];
    let want =
        format!("[:91 -ERR value is not an integer or out of range :15 :0 $15 [${value}x _]]");
    let all = multi(&cluster, &[], &lines);
    assert_eq!(run(&mut cluster, 2, all), want);
    assert_eq!(call(&mut cluster, 3, &format!("MGET {A} {B} {C}")), format!("[${value}x _ _]"));
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn watched_keys_may_be_anywhere() {
    let mut cluster = cluster_of(3, 5);
    call(&mut cluster, 1, &format!("SET {B} 1"));
    let changes =
        [format!("GET {B}"), format!("INCR {B}"), format!("SET {C} 1"), format!("EXPIRE {B} 100")];
    for (change, want) in changes.iter().zip(["[:1]", "_", "_", "_"]) {
        let watched = watch(&mut cluster, &[B, C]);
        call(&mut cluster, 2, change);
        let incr = multi(&cluster, &watched, &[format!("INCR {A}")]);
        assert_eq!(run(&mut cluster, 3, incr), want, "{change}");
    }
    assert_eq!(call(&mut cluster, 1, &format!("GET {A}")), "$1");
}

#[test]
fn expiries_are_kept_set_and_removed() {
    let mut cluster = cluster_of(3, 6);
    let in_an_hour = cluster.wall().0 + 3_600_000;
    // The coordinator's clock does not count.
    cluster.set_clock(2, 7_200_000);
    call(&mut cluster, 1, &format!("SET {A} 1 EX 100"));
    call(&mut cluster, 1, &format!("SET {A2} 1 EX 100"));
    call(&mut cluster, 1, &format!("SET {C} 1"));
    let lines = [
        format!("INCR {A}"),
        format!("PERSIST {A2}"),
        format!("SET {B} 1 PXAT {in_an_hour}"),
        format!("PEXPIRE {C} 900"),
        format!("TTL {A}"),
    ];
    let all = multi(&cluster, &[], &lines);
    assert_eq!(run(&mut cluster, 2, all), "[:2 :1 +OK :1 :100]");
    assert_eq!(call(&mut cluster, 1, &format!("TTL {A}")), ":100");
    assert_eq!(call(&mut cluster, 1, &format!("TTL {A2}")), ":-1");
    assert_eq!(call(&mut cluster, 1, &format!("PEXPIRETIME {B}")), format!(":{in_an_hour}"));
    assert_eq!(call(&mut cluster, 1, &format!("EXISTS {A} {C}")), ":2");
    cluster.run(200);
    assert_eq!(call(&mut cluster, 1, &format!("EXISTS {A} {C}")), ":1");
}

#[test]
fn scripts_write_all_or_nothing() {
    let mut cluster = cluster_of(3, 7);
    let both = format!("INCR {A};SET {B} x EX 50");
    for (body, is_read_only, want) in [
        (format!("{both};STOP"), false, "-ERR stopped"),
        (both.clone(), true, "[-ERR Write commands are not allowed from read-only scripts."),
        (format!("GET {C}"), false, "[_]"),
        ("FLUSHALL".to_owned(), false, "-ERR This Redis command is not allowed from script: "),
        ("MULTI".to_owned(), false, "[-ERR This Redis command is not allowed from script]"),
        (format!("MGET {A} {B}"), true, "[[_ _]]"),
        (both, false, "[:1 +OK]"),
    ] {
        let script = eval(&cluster, &body, &[A, B], is_read_only);
        let reply = run(&mut cluster, 1, script);
        assert!(reply.starts_with(want), "{body}: {reply}");
    }
    let parts = [eval(&cluster, "NOSUCH", &[], false), command(&cluster, &format!("TTL {B}"))];
    let mixed = transaction(&[], &parts, cluster.wall());
    assert!(run(&mut cluster, 2, mixed).ends_with("] :50]"));
}

/// Transfers in both directions, scripts and plain writes meet on three keys. None is refused or
/// lost, and no read sees half of a transfer.
#[test]
fn contention_loses_and_refuses_nothing() {
    for seed in 1..=4 {
        let mut cluster = cluster_of(3, seed);
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        for round in 0..20 {
            let node = round % 3 + 1;
            let (from, to) = if round % 2 == 0 { (A, B) } else { (B, A) };
            let lines = [format!("DECRBY {from} 3"), format!("INCRBY {to} 3"), format!("INCR {C}")];
            for command in [
                multi(&cluster, &[], &lines),
                eval(&cluster, &format!("INCR {C}"), &[C], false),
                command(&cluster, &format!("INCR {C}")),
                command(&cluster, &format!("MSET {{{A}}}x {round} {{{B}}}x {round}")),
            ] {
                writes.push(submit(&mut cluster, node, command));
            }
            let read = command(&cluster, &format!("MGET {A} {B} {{{A}}}x {{{B}}}x"));
            reads.push(submit(&mut cluster, node, read));
            cluster.run(60);
        }
        for token in writes {
            let reply = show(&cluster.wait(token));
            assert!(!reply.starts_with('-'), "seed {seed}: {reply}");
        }
        for token in reads {
            let reply = show(&cluster.wait(token));
            let number = |it: &str| it.strip_prefix('$').map_or(0, |it| it.parse().unwrap());
            let values: Vec<i64> = reply.trim_matches(['[', ']']).split(' ').map(number).collect();
            assert!(
                values.len() == 4 && values[0] == -values[1] && values[2] == values[3],
                "{reply}"
            );
        }
        assert_eq!(call(&mut cluster, 1, &format!("MGET {A} {B} {C}")), "[$0 $0 $60]");
        assert!(total(&cluster, |it| it.transaction_conflicts) > 10);
        assert_nothing_is_left(&mut cluster);
    }
}

#[test]
fn a_pipeline_keeps_its_order() {
    let mut cluster = cluster_of(3, 8);
    for node in 1..=3 {
        let lines = [
            format!("MSET {A} 1 {B} 1"),
            format!("INCR {B}"),
            format!("GET {B}"),
            format!("SET {B} 5"),
            format!("MGET {A} {B}"),
            format!("MSET {A} 7 {B} 7"),
            format!("DEL {A} {B}"),
        ];
        let commands = lines.iter().map(|line| command(&cluster, line)).collect();
        let tokens =
            cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands);
        let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
        assert_eq!(replies.join(" "), "+OK :2 $2 +OK [$1 $5] +OK :2");
    }
}

#[test]
fn a_session_saves_the_reply_with_the_decision() {
    let mut cluster = cluster_of(3, 9);
    let Reply::Integer(client) = cluster.call(addr(1, 0), "KV.SESSION") else { panic!("an id") };
    let (client, limits) = (client.cast_unsigned(), SessionLimits::default());
    let once = |cluster: &Cluster, number, watched: &[Watched]| {
        let commands = [A, B].map(|key| command(cluster, &format!("INCR {key}")));
        let tag = SessionTag { client, number, acknowledged: 0, limits };
        transaction_once(watched, &commands, cluster.wall(), tag)
    };
    let watched = watch(&mut cluster, &[B]);
    // The retries of the first find their own write, those of the second would pass now.
    for (number, first, later, want) in
        [(1, &watched[..], &watched[..], "[:1 :1]"), (2, &watched[..], &[][..], "_")]
    {
        for (node, watched) in [(1, first), (2, later), (3, later)] {
            let attempt = once(&cluster, number, watched);
            assert_eq!(run(&mut cluster, node, attempt), want, "{number} at node {node}");
        }
    }
    let del = format!("KV.ONCE {A} {client} 3 0 DEL {A} {B}");
    assert_eq!([1, 2].map(|node| call(&mut cluster, node, &del)), [":2", ":2"]);
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_reply_that_no_session_can_save_is_refused() {
    let mut cluster = cluster_for_long_values();
    let Reply::Integer(client) = cluster.call(addr(1, 0), "KV.SESSION") else { panic!("no id") };
    let (client, limits) = (client.cast_unsigned(), SessionLimits::default());
    let tag = SessionTag { client, number: 1, acknowledged: 0, limits };
    for key in [A, B] {
        call(&mut cluster, 1, &format!("SETRANGE {key} 8000000 x"));
    }
    let [long, short] = [A, C].map(|key| command(&cluster, &format!("GET {key}")));
    let head = command(&cluster, &format!("GETRANGE {A} 0 2000000"));
    let now = cluster.wall();
    let reply = run(&mut cluster, 1, transaction_once(&[], &[long, head, short], now, tag));
    assert!(reply.starts_with("-ERR ") && reply.contains("that a session saves"), "{reply:.200}");
}

/// There is none until every founder has started.
#[test]
fn transactions_and_scripts_need_no_configuration() {
    let mut cluster = Cluster::new(ClusterOptions::default());
    cluster.kill(3);
    cluster.wait_for_leaders();
    assert_eq!(call(&mut cluster, 1, &format!("MSET {A} 1 {B} 2")), "+OK");
    let script = eval(&cluster, &format!("INCR {A};HSET {C} field 1"), &[A], false);
    assert_eq!(run(&mut cluster, 2, script), "[:2 :1]");
    assert_eq!(cluster.map().number(), 0);
}
