//! A write of a session takes effect once, and its retries get the same reply.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{Once, SPECS, Scope, Selection, decode_once};
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Reply, Token, Via};

use crate::moves::{checkpoint, move_to, restart};

fn options() -> ClusterOptions {
    let segment_bytes = 4 << 20;
    ClusterOptions { groups: 1, buckets: 4, segment_bytes, ..Default::default() }
}

/// A cluster without a value cache, and one client.
struct Session {
    cluster: Cluster,
    client: i64,
    idle_ms: u32,
}

impl Session {
    fn new() -> Self {
        Self::on(3)
    }

    fn on(nodes: u32) -> Self {
        Self::with(ClusterOptions { nodes, ..options() })
    }

    fn with(options: ClusterOptions) -> Self {
        let nodes = options.nodes;
        let mut cluster = Cluster::with_config(options, |config| {
            (config.value_cache_bytes_max, config.kept_entries_max) = (0, 0);
        });
        cluster.configuration();
        cluster.run(100);
        let mut session = Self { cluster, client: 0, idle_ms: 600_000 };
        session.open(nodes);
        session
    }

    fn open(&mut self, node: u32) {
        let reply = self.cluster.call(addr(node, 0), "KV.SESSION");
        let Reply::Integer(client) = reply else { panic!("{reply:?}") };
        assert!(client > self.client, "ids ascend");
        self.client = client;
    }

    fn submit(&mut self, node: u32, number: u64, command: &str) -> Token {
        let key = command.split(' ').find(|word| word.contains(char::is_lowercase)).unwrap();
        let line = format!("KV.ONCE {key} {} {number} 0 {command}", self.client);
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let mut once = Once::parse(&args).unwrap();
        once.tag.limits.idle_ms = self.idle_ms;
        let command = decode_once(Selection::CLUSTER, &once, self.cluster.wall()).unwrap();
        self.cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, vec![command])[0]
    }

    fn once(&mut self, node: u32, number: u64, command: &str) -> String {
        let token = self.submit(node, number, command);
        show(&as_lists(self.cluster.wait(token)))
    }

    fn call(&mut self, command: &str) -> String {
        show(&as_lists(self.cluster.call(addr(1, 0), command)))
    }

    /// Saves a short reply, and one that takes two pieces of a snapshot.
    fn write(&mut self) {
        assert_eq!(self.call(&format!("SET k {}", long())), "+OK");
        self.retry(1);
    }

    fn retry(&mut self, node: u32) {
        assert!(self.once(node, 1, "GETDEL k")[1..] == long(), "executed twice");
        assert_eq!(self.once(node, 2, "INCR k"), ":1", "executed twice");
    }
}

/// A reply with lists for its sets and maps, of which [`show`] does not show the bytes.
fn as_lists(reply: Reply) -> Reply {
    let items = match reply {
        Reply::Array(items) | Reply::Set(items) => items,
        Reply::Map(pairs) => pairs.into_iter().flat_map(<[Reply; 2]>::from).collect(),
        other => return other,
    };
    Reply::Array(items.into_iter().map(as_lists).collect())
}

fn long() -> String {
    "old".repeat(100_000)
}

/// For each type: what makes the keys `k` and `{k}2`, what shows them, and the writes. All words
/// before a command's first key are in capitals.
const COLLECTIONS: [(&str, &str, &str); 8] = [
    (
        "HSET k f 1 g 2",
        "HGETALL @",
        "HSET k h 1,HMSET k f 2,HSETNX k h 1,HDEL k f,HINCRBY k f 2,HINCRBYFLOAT k f 0.5,\
         COPY k {k}2,RENAME k {k}2,DEL k",
    ),
    (
        "RPUSH k 3 1 2 1",
        "LRANGE @ 0 -1",
        "LPUSH k a,RPUSH k a,LPUSHX k a,RPUSHX k a,LPOP k,RPOP k 2,LSET k 0 a,LTRIM k 1 -1,\
         LINSERT k AFTER 1 a,LREM k 1 1,LMOVE k {k}2 LEFT LEFT,RPOPLPUSH k k,LMPOP 2 {k}2 k LEFT,\
         SORT k STORE {k}2,SORT k",
    ),
    (
        "SADD k a,SADD {k}2 a b",
        "SMEMBERS @",
        "SADD k b,SREM k a,SPOP k,SPOP {k}2 2,SMOVE {k}2 k b,SUNIONSTORE k k {k}2,\
         SINTERSTORE {k}2 k {k}2,SDIFFSTORE k {k}2 k",
    ),
    (
        "ZADD k 1 a 1 b 1 c,ZADD {k}2 5 a",
        "ZRANGE @ 0 -1 WITHSCORES",
        "ZADD k 2 d,ZADD k INCR 2 a,ZINCRBY k 0.5 a,ZREM k a,ZPOPMIN k,ZPOPMAX k 2,ZMPOP 1 k MIN,\
         ZREMRANGEBYRANK k 0 0,ZREMRANGEBYSCORE k 1 1,ZREMRANGEBYLEX k - [b,ZRANGESTORE k k 1 -1,\
         ZUNIONSTORE k 2 k {k}2,ZINTERSTORE k 2 k {k}2,ZDIFFSTORE k 2 k {k}2",
    ),
    (
        "XADD k 1 f a,XADD k 2 f b,XGROUP CREATE k G 0,XREADGROUP GROUP G C COUNT 1 STREAMS k >",
        "XRANGE @ - +,XPENDING @ G,XINFO GROUPS @",
        "XADD k 2-* f c,XDEL k 1,XTRIM k MAXLEN 1,XSETID k 9,XGROUP CREATE k H $,XACK k G 1,\
         XGROUP DELCONSUMER k G C,XREADGROUP GROUP G D STREAMS k >,XCLAIM k G D 0 1,\
         XAUTOCLAIM k G D 0 0,XDELEX k DELREF IDS 1 1,XACKDEL k G IDS 1 1,XTRIM k MAXLEN 0 DELREF",
    ),
    (
        "HSET k f 1 g 2,HPEXPIREAT k 70000000000000 FIELDS 1 f",
        "HGETALL @,HPEXPIRETIME @ FIELDS 1 f",
        "HEXPIRE k 9 NX FIELDS 1 g,HPEXPIRE k 0 FIELDS 1 f,HEXPIREAT k 9000000000 LT FIELDS 1 f,\
         HPEXPIREAT k 1 FIELDS 1 g,HPERSIST k FIELDS 1 f,HGETDEL k FIELDS 2 f g,\
         HGETEX k PERSIST FIELDS 1 f,HSETEX k FNX FIELDS 1 h 3",
    ),
    ("PFADD k a,PFADD {k}2 b", "PFCOUNT @", "PFADD k b,PFMERGE k {k}2"),
    (
        "GEOADD k 13 38 a 15 37 b",
        "ZRANGE @ 0 -1 WITHSCORES",
        "GEOADD k 1 2 c,GEORADIUS k 13 38 1 KM STORE {k}2,GEORADIUSBYMEMBER k a 1 KM STORE k,\
         GEORADIUS k 13 38 1 KM WITHDIST,GEOSEARCHSTORE {k}2 k FROMMEMBER b BYRADIUS 1 KM",
    ),
];

#[test]
fn a_write_on_a_collection_answers_as_without_a_session_and_takes_effect_once() {
    let options = options();
    let (mut session, mut number) = (Session::with(options), 0);
    for (setup, reads, writes) in COLLECTIONS {
        let prepare = |session: &mut Session| {
            for line in ["FLUSHALL"].into_iter().chain(setup.split(',')) {
                assert!(!session.call(line).starts_with('-'), "{line}");
            }
        };
        let contents = |session: &mut Session| -> Vec<_> {
            let reads = ["k", "{k}2"].map(|key| reads.replace('@', key)).join(",");
            reads.split(',').map(|read| session.call(read)).collect()
        };
        for write in writes.split(',') {
            number += 1;
            prepare(&mut session);
            let (reply, after) = (session.call(write), contents(&mut session));
            assert!(!reply.starts_with('-'), "{write}: {reply}");
            prepare(&mut session);
            assert_eq!(session.once(1, number, write), reply, "{write}");
            assert_eq!(contents(&mut session), after, "{write}");
            prepare(&mut session);
            let before = contents(&mut session);
            assert_eq!(session.once(2, number, write), reply, "the retry of {write}");
            assert_eq!(contents(&mut session), before, "the retry of {write}");
        }
    }
    session.cluster.assert_replicas_agree();
}

#[test]
fn every_write_answers_as_without_a_session_and_its_retry_changes_nothing() {
    let writes = "SET @ v,SET @ v GET PX 9000,SET @ v NX,PUT @ v,GETSET @ v,SETNX @ v,SETEX @ 9 v,\
        PSETEX @ 9000 v,APPEND @ v,SETRANGE @ 1 v,INCR @,DECR @,INCRBY @ 2,DECRBY @ 2,\
        INCRBYFLOAT @ 0.5,MSET @ v {@}2 w,MSETNX @ v,GETDEL @,GETEX @,GETEX @ EX 9,GETEX @ PERSIST,\
        DEL @ {@}2,UNLINK @,EXPIRE @ 9,PEXPIRE @ 0,EXPIREAT @ 1,PEXPIREAT @ 1,PERSIST @,\
        SETBIT @ 9 1,BITFIELD @ INCRBY u8 3 1 GET i4 0,BITFIELD @ GET u8 0,BITOP XOR @ @ @ @,\
        COPY {@}0 @,RENAME @ @,RENAMENX @ @,SET @ v IFEQ 5,SET @ v IFNE 5 GET,DELEX @ IFEQ 5,\
        DELEX @ IFDNE 0123456789abcdef,DELIFEQ @ 5,MSETEX 1 @ v XX EX 9";
    for spec in SPECS.iter().filter(|it| it.scope == Scope::Data && it.has_flag("write")) {
        let name = format!("{} ", spec.name.to_uppercase());
        // `restore.rs` has those that take no text. `like_redis` sends `MOVE` in sessions.
        let apart = ["KV.ONCE ", "RESTORE ", "KV.APPEND ", "KV.RENAME ", "MOVE "];
        let is_apart = apart.contains(&name.as_str());
        // Sessions refuse commands that block.
        let is_apart = is_apart || spec.has_flag("blocking");
        let all = COLLECTIONS.iter().map(|it| it.2).chain([writes]);
        let has_case = all.flat_map(|it| it.split(',')).any(|it| it.starts_with(&name));
        assert!(is_apart || has_case, "{name}");
    }
    let (mut session, mut number) = (Session::with(options()), 0);
    for old in ["5".to_owned(), "x".repeat(200)] {
        for write in writes.split(',') {
            number += 1;
            session.call(&format!("SET a {old}"));
            session.call(&format!("SET b {old}"));
            let (reply, write) = (session.call(&write.replace('@', "a")), write.replace('@', "b"));
            assert_eq!(session.once(1, number, &write), reply, "{write}");
            assert_eq!(session.call("GET b"), session.call("GET a"), "{write}");
            session.call("SET b 77 EX 99");
            let version = session.call("WATCH b");
            assert_eq!(session.once(2, number, &write), reply, "{write}");
            assert_eq!(session.call("WATCH b"), version, "{write}");
        }
    }
    session.cluster.assert_replicas_agree();
}

#[test]
fn bad_input_is_refused_and_changes_nothing() {
    let mut session = Session::new();
    let client = session.client.to_string();
    assert_eq!(session.call(&format!("KV.ONCE k {client} 5 3 INCR k")), ":1");
    let digest = |it: &Session| it.cluster.core(addr(1, 0)).digest(coracle_raft::GroupId::new(0));
    let before = digest(&session);
    for (arguments, code) in [
        ("k @ 3 0 INCR k", "SESSIONACKED"),
        ("k @ 9 9 INCR k", "SESSIONACKED"),
        ("k @ 5 4 DECR k", "SESSIONREUSED"),
        ("k @ 5 4 INCR {k}2", "ERR the key"),
        ("k @ 6 5 FLUSHALL", "SESSIONCOMMAND"),
        ("k @ 6 5 GET k", "SESSIONCOMMAND"),
        ("k @ 6 5 KV.ONCE k @ 7 5 INCR k", "SESSIONCOMMAND"),
        ("k @ 6 5 EXEC", "ERR EXEC without MULTI"),
        ("k @ 6 5 INCR", "ERR wrong number"),
        ("k @ 6 5 NOSUCH k", "ERR unknown command"),
        ("k @ -6 5 INCR k", "ERR 'number'"),
    ] {
        let reply = session.call(&format!("KV.ONCE {}", arguments.replace('@', &client)));
        assert!(reply.starts_with(&format!("-{code}")), "{arguments}: {reply}");
    }
    assert_eq!(digest(&session), before);
}

#[test]
fn sessions_wait_for_the_first_configuration() {
    let mut cluster = Cluster::new(options());
    cluster.kill(3);
    cluster.wait_for_leaders();
    for command in ["KV.SESSION", "KV.ONCE k 1 1 0 INCR k"] {
        assert!(
            show(&cluster.call(addr(2, 0), command)).starts_with("-TRYAGAIN this command works")
        );
    }
}

#[test]
pub(crate) fn replies_survive_a_flush_a_new_leader_and_restarts() {
    let mut session = Session::new();
    session.write();
    assert_eq!(session.call("FLUSHALL"), "+OK");
    session.cluster.kill(1);
    session.cluster.wait_for_leaders();
    session.retry(2);
    session.cluster.start(1);
    session.cluster.run(300);
    checkpoint(&mut session.cluster);
    restart(&mut session.cluster, 1..=3);
    session.retry(3);
    assert_eq!(session.call("DBSIZE"), ":0");
    session.open(3);
    session.cluster.assert_replicas_agree();
}

/// Followers still wait for the old value when they come to the flush.
#[test]
fn a_flush_does_not_skip_the_write_of_a_session() {
    let mut session = Session::new();
    session.call(&format!("SET k {}", long()));
    session.submit(1, 1, "GETDEL k");
    assert_eq!(session.call("FLUSHALL"), "+OK");
    session.cluster.assert_replicas_agree();
}

#[test]
pub(crate) fn a_snapshot_brings_the_sessions_and_the_log_keeps_them() {
    let mut session = Session::new();
    session.cluster.kill(3);
    session.write();
    checkpoint(&mut session.cluster);
    session.cluster.start(3);
    session.cluster.run(1000);
    restart(&mut session.cluster, 3..=3);
    session.cluster.assert_replicas_agree();
}

#[test]
pub(crate) fn sessions_move_with_their_shard() {
    let mut session = Session::new();
    session.write();
    checkpoint(&mut session.cluster);
    (0..3).for_each(|_| session.cluster.add_spare(1));
    move_to(&mut session.cluster, &[4, 5, 6]);
    session.retry(5);
}

#[test]
pub(crate) fn a_retry_waits_for_the_commit() {
    let mut session = Session::new();
    session.cluster.isolate(1);
    session.submit(1, 1, "SET k v");
    assert!(session.once(1, 1, "SET k v").starts_with("-UNCERTAIN"), "answered early");
}

#[test]
pub(crate) fn an_idle_session_expires_and_is_never_taken_for_a_new_one() {
    let mut session = Session { idle_ms: 3000, ..Session::new() };
    // The time in the log is old by now, and must not shorten the session.
    session.cluster.run(1000);
    session.write();
    session.cluster.run(300);
    session.retry(1);
    assert!(session.cluster.core(addr(2, 0)).index_bytes() > long().len() as u64);
    session.cluster.run(700);
    let stats = session.cluster.core(addr(2, 0)).stats();
    assert_eq!((stats.sessions, stats.session_bytes), (0, 0));
    checkpoint(&mut session.cluster);
    restart(&mut session.cluster, 1..=3);
    assert!(session.once(1, 2, "INCR k").starts_with("-SESSIONEXPIRED"), "executed twice");
    session.open(1);
    assert_eq!(session.once(1, 1, "INCR k"), ":2");
}

#[test]
fn a_replica_that_lost_the_old_value_still_agrees() {
    let mut session = Session::new();
    session.call(&format!("SET k {}", long()));
    session.cluster.run(100);
    session.cluster.damage_values(addr(3, 0), b"oldoldold");
    session.retry(1);
    session.cluster.run(300);
    assert_eq!(session.cluster.core(addr(3, 0)).stats().values_damaged, 1);
    session.cluster.assert_replicas_agree();
}

/// The old bit is a number, and saved numbers used to be a part of what replicas compare.
#[test]
fn a_replica_that_lost_the_old_bits_still_agrees() {
    let mut session = Session::new();
    session.call(&format!("SET k {}", long()));
    session.cluster.run(100);
    session.cluster.damage_values(addr(3, 0), b"oldoldold");
    assert_eq!(session.once(1, 1, "SETBIT k 1 0"), ":1");
    assert_eq!(
        session.once(1, 2, "BITFIELD k OVERFLOW FAIL INCRBY u1 2400000 2 GET u8 0"),
        "[_ :47]"
    );
    session.cluster.run(300);
    assert_eq!(session.cluster.core(addr(3, 0)).stats().values_damaged, 1);
    session.cluster.assert_replicas_agree();
    assert_eq!(session.call("STRLEN k"), ":300001");
}

/// The write was skipped and its retry executed, but a restart executed the first attempt.
#[test]
fn a_sole_replica_keeps_the_place_of_a_write_whose_old_value_is_unreadable() {
    let mut session = Session::on(1);
    session.call(&format!("SET k {}", long()));
    session.cluster.damage_values(addr(1, 0), b"oldoldold");
    assert!(session.once(1, 1, "GETDEL k").starts_with("-UNCERTAIN"));
    session.cluster.mend_values(addr(1, 0));
    session.call("SET k new");
    assert!(session.once(1, 1, "GETDEL k")[1..] == long());
    assert_eq!(session.call("GET k"), "$new");
}

/// The bucket waited for ever, and with it the key could be neither set nor deleted.
#[test]
fn a_sole_replica_goes_on_without_a_value_that_stays_unreadable() {
    for (command, reply) in [("GETDEL k", "-UNCERTAIN"), ("APPEND k x", ":300001")] {
        let mut session = Session::on(1);
        session.call(&format!("SET k {}", long()));
        session.cluster.damage_values(addr(1, 0), b"oldoldold");
        assert!(session.once(1, 1, command).starts_with("-UNCERTAIN"));
        session.cluster.run(15_000);
        session.call("SET k new");
        assert_eq!(session.call("GET k"), "$new", "{command}");
        assert!(session.once(1, 1, command).starts_with(reply), "{command}");
        assert_eq!(session.call("GET k"), "$new");
        session.cluster.mend_values(addr(1, 0));
        restart(&mut session.cluster, 1..=1);
        assert!(!session.once(1, 1, command).starts_with('-'), "{command}");
        assert_eq!(session.call("GET k"), "$new");
    }
}

/// The flush waited for the session's reply, and every later entry of the shard for the flush.
#[test]
fn a_flush_does_not_wait_for_a_value_that_no_replica_has() {
    for nodes in [1, 3] {
        let mut session = Session::on(nodes);
        session.call(&format!("SET k {}", long()));
        session.cluster.run(100);
        for node in 1..=nodes {
            session.cluster.damage_values(addr(node, 0), b"oldoldold");
        }
        assert!(session.once(1, 1, "APPEND k x").starts_with("-UNCERTAIN"));
        assert_eq!(session.call("FLUSHALL"), "+OK", "{nodes} nodes");
        assert_eq!(session.once(1, 1, "APPEND k x"), ":300001");
        assert_eq!(session.call("DBSIZE"), ":0");
        session.cluster.assert_replicas_agree();
    }
}

/// A session keeps old values in memory, so commands that return one need room too.
#[test]
fn full_memory_refuses_writes_that_save_a_value() {
    let mut session = Session::on(1);
    session.call("SET k v");
    session.cluster.core_mut(addr(1, 0)).set_memory_budget(1);
    assert!(session.once(1, 1, "GETDEL k").starts_with("-OOM"));
    assert_eq!(session.once(1, 2, "DEL k"), ":1");
}

/// The counter of clients was taken for one more configuration, which was read for ever.
#[test]
fn the_controller_goes_on_after_the_first_session() {
    let mut cluster = Session::new().cluster;
    cluster.add_spare(1);
    cluster.change(1, &coracle_control::Change::Remove(vec![4]));
    assert!(cluster.run_until(4000, |it| it.map().configuration().removed.contains(&4)));
}
