//! The loader of `restore` and `import` on real nodes, and the time of the last backup.

use std::cell::RefCell;
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use coracle_backup::{LeftOut, LoadOptions, Loaded, Progress, Source, load, note_backup};
use coracle_control::Loading;
use coracle_engine::Reply;
use coracle_rdb::{
    Consumer, Group, Pending, Record, Stream, StreamEntry, StreamHead, StreamId, Value,
};
use coracle_setup::fatal::Fatal;

use crate::common::client::{Client, bulk, text, words};
use crate::common::http::{get, health};
use crate::common::relay::{has_word, tap};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};
use crate::monitoring::prometheus::{prepare, wait_until_healthy};

const HOUR_MS: u64 = 3_600_000;

type Hook<'a> = Box<dyn FnMut() -> Result<(), Fatal> + 'a>;

/// A source that calls `hook` before the record with the number `hook_at`.
struct Records<'a> {
    id: &'static str,
    records: &'a [Record],
    hook_at: usize,
    hook: RefCell<Hook<'a>>,
}

impl<'a> Records<'a> {
    fn of(records: &'a [Record]) -> Self {
        Self::with(records, usize::MAX, || Ok(()))
    }

    fn with(
        records: &'a [Record],
        hook_at: usize,
        hook: impl FnMut() -> Result<(), Fatal> + 'a,
    ) -> Self {
        Self { id: "test data", records, hook_at, hook: RefCell::new(Box::new(hook)) }
    }

    fn failing(records: &'a [Record], at: usize) -> Self {
        Self::with(records, at, || Err(Fatal::failed("cannot read", "it is a test", "")))
    }
}

impl Source for Records<'_> {
    fn id(&self) -> String {
        self.id.to_owned()
    }

    fn total_bytes(&self) -> u64 {
        0
    }

    fn read(
        &self,
        _: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        for (number, record) in self.records.iter().enumerate() {
            if number == self.hook_at {
                self.hook.borrow_mut()()?;
            }
            take(record.clone())?;
        }
        Ok(())
    }
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64
}

fn whole(key: &str, value: Value) -> Record {
    let key = key.into();
    Record { database: 0, key, expires_at_ms: None, value, is_first: true, is_last: true }
}

fn string(key: &str) -> Record {
    whole(key, Value::String(format!("value of {key}").into()))
}

fn strings(count: usize) -> Vec<Record> {
    Cluster::keys("key", count).iter().map(|key| string(key)).collect()
}

fn in_pieces(key: &str, values: Vec<Value>) -> Vec<Record> {
    let last = values.len() - 1;
    let piece =
        |(at, value)| Record { is_first: at == 0, is_last: at == last, ..whole(key, value) };
    values.into_iter().enumerate().map(piece).collect()
}

/// A list of the numbers from 0, in pieces of two.
fn list(key: &str, pieces: usize) -> Vec<Record> {
    let piece = |at| Value::List([2 * at, 2 * at + 1].map(|n: usize| n.to_string().into()).into());
    in_pieces(key, (0..pieces).map(piece).collect())
}

/// A stream with two entries, whose only consumer is cut in two.
fn stream(key: &str) -> Vec<Record> {
    let id = |ms| StreamId { ms, sequence: 0 };
    let head = StreamHead { last_id: id(2), entries_added: 2, ..StreamHead::default() };
    let entry = |ms| StreamEntry { id: id(ms), fields: vec![("f".into(), "v".into())] };
    let piece = |entries, ms| {
        let pending = vec![Pending { id: id(ms), delivered_at_ms: 1000, deliveries: 3 }];
        let consumer = Consumer { name: "c".into(), seen_at_ms: 9, active_at_ms: -1, pending };
        let consumers = vec![consumer];
        let group = Group { name: "g".into(), last_id: id(2), entries_read: Some(2), consumers };
        Value::Stream(Stream { entries, head, groups: vec![group] })
    };
    let first = Value::Stream(Stream { entries: vec![entry(1)], head, groups: Vec::new() });
    in_pieces(key, vec![first, piece(vec![entry(2)], 1), piece(Vec::new(), 2)])
}

fn client_of(cluster: &Cluster) -> coracle_backup::Cluster {
    coracle_backup::Cluster::new(
        cluster.nodes.iter().map(Node::endpoint).collect(),
        Default::default(),
    )
}

fn fill(target: &coracle_backup::Cluster, source: &Records<'_>) -> Result<Loaded, Fatal> {
    load(target, source, &LoadOptions::default(), &(), &|| Ok(()))
}

fn matching(pattern: &str, replace: bool) -> LoadOptions {
    LoadOptions { pattern: Some(pattern.into()), replace, ..LoadOptions::default() }
}

#[track_caller]
fn assert_fails(outcome: Result<Loaded, Fatal>, parts: &[&str]) {
    let Fatal { what, cause, fix, .. } = outcome.expect_err("the load fails");
    let all = format!("{what}: {cause}: {fix}");
    assert!(parts.iter().all(|part| all.contains(part)), "{parts:?} in {all}");
}

#[track_caller]
fn assert_replies(client: &mut Client, cases: &[(&str, &str)]) {
    for (command, want) in cases {
        assert_eq!(words(&client.run(command)), *want, "{command}");
    }
}

#[track_caller]
fn assert_refused(client: &mut Client, command: &str) {
    let reply = text(&client.run(command));
    assert!(reply.starts_with("LOADING "), "{command}: {reply}");
}

/// A connection of the present loader.
fn attached(node: &Node) -> Client {
    let (mut client, loader) = (node.client(), node.configuration().loader().expect("it loads"));
    assert_eq!(client.run(&format!("KV.LOAD ATTACH {loader}")), Reply::OK);
    client
}

fn status(node: &Node) -> String {
    let mut command = Command::new(CORACLE);
    let output = command.args(["ctl", "status", "--endpoints", &node.endpoint()]).output();
    String::from_utf8(output.expect("run ctl").stdout).expect("UTF-8")
}

#[test]
fn all_types_arrive_while_others_are_refused() {
    let (mut cluster, ports) = prepare(&Options { cores: 2, ..Options::default() });
    cluster.nodes.iter_mut().for_each(Node::start);
    wait_until_healthy(&ports);
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    let (target, at) = (client_of(&cluster), now_ms() + HOUR_MS);
    let others = vec![
        Record { database: 15, expires_at_ms: Some(at), ..string("key:0") },
        Record { expires_at_ms: Some(1), ..string("expired") },
        Record { expires_at_ms: Some(at), ..whole("set", Value::Set(vec!["m".into()])) },
        whole("hash", Value::hash(vec![("f".into(), "v".into())])),
        whole("zset", Value::SortedSet(vec![("a".into(), -0.0), ("b".into(), f64::INFINITY)])),
    ];
    let records = [list("list", 3), strings(600), stream("stream"), others].concat();

    let (mut queued, mut blocked) = (cluster.nodes[0].client(), cluster.nodes[1].client());
    assert_replies(&mut queued, &[("MULTI", "OK"), ("SET early 1", "QUEUED")]);
    blocked.send(&["BLPOP", "list", "0"]).expect("send");
    let info = |node: &Node| text(&node.client().run("INFO"));
    wait_until("it blocks", || info(&cluster.nodes[1]).contains("blocked_clients:1"));

    let meanwhile = || {
        for (node, &port) in cluster.nodes.iter().zip(&ports) {
            let commands =
                "GET k,SET k v,DBSIZE,FLUSHALL,EVAL return 0,WATCH k,KV.SESSION,KV.QUEUES";
            commands.split(',').for_each(|command| assert_refused(&mut node.client(), command));
            assert_refused(&mut node.core_client(), "GET k");
            assert_eq!(health(port), "loading");
            assert!(info(node).contains("\nloading:1"));
        }
        assert!(text(&queued.run("EXEC")).starts_with("EXECABORT"));
        assert_replies(&mut queued, &[("PING", "PONG")]);
        assert_eq!(blocked.read_to_close().expect("it is closed"), b"");
        let status = status(&cluster.nodes[0]);
        assert!(status.contains("\nloading: test data, begun "), "{status}");

        assert_fails(fill(&target, &Records::of(&records)), &["another loader is running"]);
        let other = Records { id: "other data", ..Records::of(&records) };
        assert_fails(fill(&target, &other), &["loading test data, not other data"]);
        assert_fails(
            load(&target, &other, &matching("*", true), &(), &|| Ok(())),
            &["cluster is loading"],
        );
        Ok(())
    };
    let loaded = fill(&target, &Records::with(&records, 2, meanwhile)).expect("it loads");
    assert_eq!(
        loaded,
        Loaded { keys: 606, expired: 1, compared: 606, bytes: loaded.bytes, ..Loaded::default() }
    );

    for (node, &port) in cluster.nodes.iter().zip(&ports) {
        assert_eq!((health(port), node.client().run("DBSIZE")), ("ok".into(), Reply::Integer(605)));
    }
    let at = &at.to_string()[..];
    let cases = [
        ("GET key:599", "value of key:599"),
        ("LRANGE list 0 -1", "0 1 2 3 4 5"),
        ("XPENDING stream g", "2 1-0 2-0 c 2"),
        ("HGETALL hash", "f v"),
        ("ZRANGE zset 0 -1", "a b"),
        ("PEXPIRETIME set", at),
        ("SELECT 15", "OK"),
        ("PEXPIRETIME key:0", at),
    ];
    assert_replies(&mut cluster.nodes[2].client(), &cases);
}

#[test]
fn a_load_outlives_a_killed_leader() {
    let mut cluster = Cluster::start(&Options::default());
    let (target, leader) = (client_of(&cluster), cluster.leader_of("list", 0).expect("a leader"));
    let mut records = strings(6000);
    records.splice(3000..3000, list("list", 40));
    let kill = || {
        cluster.nodes[leader].kill();
        Ok(())
    };
    let loaded = fill(&target, &Records::with(&records, 3020, kill)).expect("it loads");
    assert_eq!((loaded.keys, loaded.compared), (6001, 6001));
    let cases = [("DBSIZE", "6001"), ("LLEN list", "80"), ("LINDEX list 41", "41")];
    assert_replies(&mut cluster.nodes[(leader + 1) % 3].client(), &cases);
}

#[test]
fn an_interrupted_load_resumes_with_the_same_expiries() {
    let mut cluster = Cluster::start(&Options::single());
    let (target, paused_at_ms) = (client_of(&cluster), now_ms() - 5 * HOUR_MS);
    let timed = |key, at| vec![Record { expires_at_ms: Some(at), ..string(key) }];
    let ends = paused_at_ms + HOUR_MS;
    let records = [
        timed("first", ends),
        timed("over", paused_at_ms - 1),
        strings(700),
        list("list", 5),
        timed("last", ends),
    ];
    let options = LoadOptions { paused_at_ms: Some(paused_at_ms), ..LoadOptions::default() };
    let records = records.concat();
    let outcome = load(&target, &Records::failing(&records, 705), &options, &(), &|| Ok(()));
    assert_fails(outcome, &["it is a test", "run this command again"]);

    let started_ms = cluster.configuration().loading.expect("it stays").started_ms;
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    assert_refused(&mut cluster.nodes[0].client(), "GET first");
    assert_fails(fill(&target, &Records::of(&records)), &["but pauses times to live"]);

    let loaded =
        load(&target, &Records::of(&records), &options, &(), &|| Ok(())).expect("it resumes");
    assert_eq!((loaded.resumed, loaded.keys, loaded.expired, loaded.compared), (true, 703, 1, 703));
    let (mut client, ends) = (cluster.nodes[0].client(), (started_ms + HOUR_MS).to_string());
    let cases = [("PEXPIRETIME first", &*ends), ("PEXPIRETIME last", &ends), ("LLEN list", "10")];
    assert_replies(&mut client, &cases);
    let calls = text(&client.run("INFO commandstats"));
    assert!(calls.contains("cmdstat_set:calls=1,"), "only the last string is sent: {calls}");
}

#[test]
fn a_killed_loader_is_replaced_and_locked_out() {
    let cluster = Cluster::start(&Options::single());
    let (target, records) = (client_of(&cluster), strings(10));
    let killed = Records::with(&records, 5, || resume_unwind(Box::new("killed")));
    assert!(catch_unwind(AssertUnwindSafe(|| fill(&target, &killed))).is_err());
    let mut old = attached(&cluster.nodes[0]);
    assert_eq!(old.run("GET key:9"), Reply::Null);

    let meanwhile = || {
        assert_refused(&mut old, "SET key:9 late");
        assert_refused(&mut old, "KV.LOAD PROGRESS late");
        Ok(())
    };
    let loaded = fill(&target, &Records::with(&records, 5, meanwhile)).expect("it resumes");
    assert_eq!((loaded.resumed, loaded.compared), (true, 10));
    assert_refused(&mut old, "SET key:9 late");
}

#[test]
fn only_an_empty_cluster_is_filled_and_a_load_can_be_abandoned() {
    struct Warnings(Mutex<String>);
    impl Progress for Warnings {
        fn begin(&self, _: &str, _: u64) {}
        fn advance(&self, _: u64) {}
        fn warn(&self, text: &str) {
            self.0.lock().expect("no panic").push_str(text);
        }
    }

    let cluster = Cluster::start(&Options::single());
    let (target, records, node) = (client_of(&cluster), strings(10), &cluster.nodes[0]);
    let (mut client, before) = (node.client(), cluster.configuration());
    assert_replies(&mut client, &[("SELECT 7", "OK"), ("SET mine 1", "OK")]);
    assert_fails(fill(&target, &Records::of(&records)), &["not empty", "1 key:"]);
    let core_port = coracle_backup::Cluster::new(
        vec![format!("127.0.0.1:{}", node.ports.core)],
        Default::default(),
    );
    assert_fails(fill(&core_port, &Records::of(&records)), &["plain ports"]);
    assert_eq!(cluster.configuration(), before);
    let cases = [
        ("KV.LOAD ABANDON", "ERR no restore or import is under way"),
        ("KV.LOAD PROGRESS 1", "ERR only a loader stores progress"),
        ("KV.LOAD ATTACH -1", "ERR value is not an integer or out of range"),
        ("FLUSHALL", "OK"),
    ];
    assert_replies(&mut client, &cases);

    let abandon = || {
        assert_eq!(client.run("KV.LOAD ABANDON"), Reply::OK);
        assert_eq!(client.run("DBSIZE"), Reply::Integer(0));
        Ok(())
    };
    assert_fails(fill(&target, &Records::with(&records, 5, abandon)), &["it was abandoned"]);
    assert_replies(&mut node.client(), &[("DBSIZE", "0")]);

    assert!(matches!(client.run("KV.SESSION"), Reply::Integer(_)));
    let warnings = Warnings(Mutex::default());
    let loaded =
        load(&target, &Records::of(&records), &LoadOptions::default(), &warnings, &|| Ok(()));
    assert_eq!(loaded.map(|it| (it.resumed, it.compared)), Ok((false, 10)));
    assert!(warnings.0.into_inner().expect("no panic").contains("it has had sessions"));
}

/// A client has written just before the load began, and the loader was killed just after.
#[test]
fn a_write_that_slips_in_ends_the_load() {
    let mut cluster = Cluster::start(&Options::single());
    let (mut client, mut next) = (cluster.nodes[0].client(), cluster.configuration());
    assert_eq!(client.run("SET key:0 mine"), Reply::OK);
    let source = "test data".to_owned();
    next.loading = Some(Loading { source, started_ms: now_ms(), paused_at_ms: None, loader: 1 });
    next.number += 1;
    let stored = client.call(&[b"KV.CONFIG", &b"SET"[..], &next.encode()]);
    assert_eq!(stored.expect("a reply"), Reply::OK);
    cluster.nodes[0].wait_for_configuration(next.number);
    assert_refused(&mut client, "GET key:0");

    assert_fails(fill(&client_of(&cluster), &Records::of(&strings(10))), &["not empty"]);
    assert_replies(&mut client, &[("GET key:0", "mine"), ("DBSIZE", "1")]);
}

#[test]
fn a_difference_is_an_error_that_the_next_attempt_repairs() {
    let cluster = Cluster::start(&Options::single());
    let (target, records, node) = (client_of(&cluster), strings(10), &cluster.nodes[0]);
    let intrude = || {
        assert_replies(&mut attached(node), &[("SELECT 3", "OK"), ("SET foo 1", "OK")]);
        Ok(())
    };
    let place = "database 3 and slots 12032 to 12287";
    assert_fails(fill(&target, &Records::with(&records, 5, intrude)), &["differs", place]);
    assert_refused(&mut node.client(), "GET key:0");
    assert_eq!(fill(&target, &Records::of(&records)).map(|it| it.compared), Ok(10));
    assert_replies(&mut node.client(), &[("DBSIZE", "10"), ("SELECT 3", "OK"), ("DBSIZE", "0")]);
}

#[test]
fn a_load_resumes_once_a_full_cluster_has_room() {
    let flags = ["--maxmemory", "64MiB"].map(str::to_owned).into();
    let mut cluster = Cluster::start(&Options { flags, ..Options::single() });
    // Only keys stay in memory. With a hash tag, their slots take little time to compute.
    let padding = "k".repeat(60_000);
    let long = |number: usize| whole(&format!("{{{number}}}{padding}"), Value::String("v".into()));
    let (target, records) = (client_of(&cluster), (0..800).map(long).collect::<Vec<_>>());
    assert_fails(fill(&target, &Records::of(&records)), &["cluster is full", "OOM", "again"]);
    cluster.nodes[0].kill();
    cluster.nodes[0].set("--maxmemory", "512MiB");
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    assert_eq!(fill(&target, &Records::of(&records)).map(|it| it.compared), Ok(800));
}

/// A load may take more memory than clients, so it opened clusters that refused every write.
#[test]
fn a_cluster_stays_closed_until_all_its_nodes_have_room_for_writes() {
    let cluster = Cluster::start(&Options::default());
    let (first, last) = (&cluster.nodes[0], &cluster.nodes[2]);
    let target = coracle_backup::Cluster::new(vec![first.endpoint()], Default::default());
    let padding = "k".repeat(60_000);
    let long = |number: usize| whole(&format!("{{{number}}}{padding}"), Value::String("v".into()));
    let records: Vec<_> = (0..280).map(long).collect();
    assert_eq!(last.client().run("CONFIG SET maxmemory 64mb"), Reply::OK);
    let Fatal { what, cause, fix, .. } = fill(&target, &Records::of(&records)).expect_err("full");
    assert_eq!(what, "the cluster has no room for writes", "{cause}");
    assert!(cause.starts_with("the memory of node 3 is full"), "{cause}");
    assert_refused(&mut first.client(), "GET key");

    let advised = fix.split(' ').find(|word| word.ends_with("mb")).expect("it names a size");
    assert_eq!(last.client().run(&format!("CONFIG SET maxmemory {advised}")), Reply::OK);
    let loaded = fill(&target, &Records::of(&records));
    assert_eq!(loaded.map(|it| (it.resumed, it.compared)), Ok((true, 280)));
    assert_eq!(first.client().run("SET key value"), Reply::OK);
}

/// The reply came before the nodes had the new configuration, so the next command got `LOADING`.
#[test]
fn all_nodes_serve_once_a_load_is_abandoned() {
    let cluster = Cluster::start(&Options { cores: 2, ..Options::default() });
    let (target, records) = (client_of(&cluster), strings(10));
    let mut clients: Vec<_> = cluster.nodes.iter().map(Node::client).collect();
    for asked in 0..clients.len() {
        assert_fails(fill(&target, &Records::failing(&records, 5)), &["it is a test"]);
        assert_eq!(clients[asked].run("KV.LOAD ABANDON"), Reply::OK);
        clients.iter_mut().for_each(|client| assert_eq!(client.run("FLUSHALL"), Reply::OK));
    }
}

/// It was silent for a minute.
#[test]
fn a_load_that_is_stuck_says_why_and_goes_on() {
    let cluster = Cluster::start(&Options::default());
    let (reports, reported) = std::sync::mpsc::channel();
    let endpoints = cluster.nodes[..2].iter().map(Node::endpoint).collect();
    let target = coracle_backup::Cluster::new(endpoints, Default::default())
        .reporting_stalls(move |text| drop(reports.send(text.to_owned())));
    let (records, hanging) = (strings(2000), &cluster.nodes[1..]);
    std::thread::scope(|scope| {
        let hang = || {
            hanging.iter().for_each(Node::pause);
            Ok(())
        };
        let (target, records) = (&target, &records);
        let load = scope.spawn(move || fill(target, &Records::with(records, 1000, hang)));
        let report = reported.recv_timeout(Duration::from_secs(40));
        hanging.iter().for_each(Node::resume);
        let report = report.expect("a report");
        for cause in [&format!("no answer from {}", hanging[0].endpoint()), "node 3 is down"] {
            assert!(report.contains(cause), "{cause} in {report}");
        }
        assert_eq!(load.join().expect("no panic").map(|it| it.compared), Ok(2000));
    });
}

#[test]
fn a_pattern_copies_keys_into_a_serving_cluster() {
    let cluster = Cluster::start(&Options::single());
    let (target, mut client) = (client_of(&cluster), cluster.nodes[0].client());
    let (before, at) = (cluster.configuration(), now_ms() + HOUR_MS);
    let mut timed = list("a:new", 3);
    timed.iter_mut().for_each(|piece| piece.expires_at_ms = Some(at));
    let small = vec![string("a:1"), string("a:2"), string("b:1")];
    let records = [timed, list("a:large", 3), list("a:small", 1), small].concat();
    let copy = |source: &Records<'_>, replace| {
        load(&target, source, &matching("a:*", replace), &(), &|| Ok(()))
    };
    assert_eq!(client.run("MSET a:1 mine a:small mine a:large mine"), Reply::OK);

    assert_fails(copy(&Records::failing(&records, 2), false), &["it is a test"]);
    assert_replies(&mut client, &[("DBSIZE", "3")]);

    let loaded = copy(&Records::of(&records), false).expect("it copies");
    assert_eq!(loaded, Loaded { keys: 2, bytes: 26, skipped: 3, ..Loaded::default() });
    let cases = [
        ("MGET a:1 a:small a:large a:2 b:1", "mine mine mine value of a:2 _"),
        ("LRANGE a:new 0 -1", "0 1 2 3 4 5"),
        ("PEXPIRETIME a:new", &at.to_string()),
    ];
    assert_replies(&mut client, &cases);

    let loaded = copy(&Records::of(&records), true).expect("it copies");
    assert_eq!((loaded.keys, loaded.skipped), (5, 0));
    assert_eq!(client.run("GET a:1"), bulk("value of a:1"));
    let cases = [("LLEN a:small", "2"), ("LLEN a:large", "6"), ("PTTL a:large", "-1")];
    assert_replies(&mut client, &cases);
    assert_eq!(cluster.configuration(), before);
}

/// Collects the keys that are left out.
#[derive(Default)]
struct Omissions(Mutex<Vec<(String, LeftOut)>>);

impl Progress for Omissions {
    fn begin(&self, _: &str, _: u64) {}

    fn advance(&self, _: u64) {}

    fn warn(&self, _: &str) {}

    fn leave_out(&self, _: u32, key: &[u8], why: LeftOut) {
        self.0.lock().expect("no panic").push((String::from_utf8_lossy(key).into_owned(), why));
    }
}

/// The name of the collection that is being copied, once it has so many elements.
fn temporary_key(client: &mut Client, len: i64) -> String {
    let mut key = String::new();
    wait_until("the pieces have arrived", || {
        key = words(&client.run("KEYS *coracle-restore:*"));
        !key.is_empty() && client.run(&format!("LLEN {key}")) == Reply::Integer(len)
    });
    key
}

#[test]
fn a_copy_yields_to_clients_and_names_what_it_leaves_out() {
    let cluster = Cluster::start(&Options::single());
    cluster.settle();
    let (target, mut client) = (client_of(&cluster), cluster.nodes[0].client());
    let past = Record { expires_at_ms: Some(1), ..string("past") };
    let records =
        [list("queue", 3), list("half", 2), vec![string("mine"), past, string("new")]].concat();
    let lines = ["SET mine own", "RPUSH half 0", "PEXPIREAT half 253402212345678"];
    lines.iter().for_each(|line| drop(client.run(line)));
    let omissions = Omissions::default();
    let source = Records::with(&records, 2, || {
        let key = temporary_key(&mut client, 4);
        assert!(matches!(client.run(&format!("PTTL {key}")), Reply::Integer(1..=30_000)));
        assert_replies(&mut client, &[("EXISTS queue", "0"), ("RPUSH queue job", "1")]);
        Ok(())
    });
    assert_fails(
        load(&target, &source, &matching("*", false), &omissions, &|| Ok(())),
        &["2 of 3 keys"],
    );
    drop(source);
    let mut omissions = omissions.0.into_inner().expect("no panic");
    omissions.sort_by_key(|it| it.0.clone());
    use LeftOut::{Appeared, Exists, Expired, HalfCopy};
    let want = [("half", HalfCopy), ("mine", Exists), ("past", Expired), ("queue", Appeared)];
    assert_eq!(omissions, want.map(|(key, why)| (key.to_owned(), why)));
    assert_replies(&mut client, &[("LRANGE queue 0 -1", "job"), ("DBSIZE", "4")]);

    let source = Records::with(&records, 2, || {
        let key = temporary_key(&mut client, 4);
        assert_eq!(client.run(&format!("DEL {key}")), Reply::Integer(1));
        Ok(())
    });
    assert_fails(
        load(&target, &source, &matching("queue", true), &(), &|| Ok(())),
        &["temporary copy"],
    );
    drop(source);
    assert_replies(&mut client, &[("LRANGE queue 0 -1", "job"), ("DBSIZE", "4")]);
}

#[test]
fn a_user_with_a_key_pattern_copies_a_large_collection() {
    let mut cluster = Cluster::prepare(&Options::single());
    let secret = cluster.dir().join("secret");
    std::fs::write(&secret, "0123456789abcdef0123456789abcdef").expect("write");
    std::fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).expect("chmod");
    cluster.nodes[0].set("--peer-secret-file", &secret.display().to_string());
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    cluster.settle();
    let mut client = cluster.nodes[0].client();
    assert_eq!(client.run("ACL SETUSER app on >secret ~app:* +@all"), Reply::OK);
    let dialer = coracle_dial::Dialer::of(Some(("app".into(), "secret".into())), None);
    let target = coracle_backup::Cluster::new(vec![cluster.nodes[0].endpoint()], dialer);
    let records = list("app:queue", 3);
    load(&target, &Records::of(&records), &matching("*", false), &(), &|| Ok(()))
        .expect("it copies");
    assert_replies(&mut client, &[("LLEN app:queue", "6"), ("DBSIZE", "1")]);
}

/// Each reply that says that a key has appeared is lost, and a worker empties the queue meanwhile.
#[test]
fn a_copy_that_is_sent_again_brings_no_job_back() {
    let cluster = Cluster::start(&Options::single());
    cluster.settle();
    for (records, word) in [(list("queue", 1), "RESTORE"), (list("queue", 3), "KV.RENAME")] {
        let (worker, sends) = (Mutex::new(cluster.nodes[0].client()), AtomicUsize::new(0));
        let endpoint = tap(cluster.nodes[0].ports.plain, move |requests| {
            let send = has_word(requests, word).then(|| sends.fetch_add(1, Ordering::SeqCst));
            if send == Some(1) {
                assert_eq!(worker.lock().expect("no panic").run("DEL queue"), Reply::Integer(1));
            }
            send != Some(0)
        });
        let target = coracle_backup::Cluster::new(vec![endpoint], Default::default());
        let loaded = load(&target, &Records::of(&records), &matching("*", false), &(), &|| Ok(()));
        assert_eq!(loaded.map(|it| (it.keys, it.skipped)), Ok((1, 0)), "{word}");
        assert_replies(&mut cluster.nodes[0].client(), &[("DBSIZE", "0")]);
    }
}

/// The last node has no replica of the controller.
#[test]
fn all_nodes_know_the_last_backup_also_after_a_restart() {
    let (mut cluster, ports) = prepare(&Options { nodes: 4, cores: 2, ..Options::default() });
    let all_show = |seconds: u64| {
        let line = format!("\ncoracle_last_backup_time_seconds {seconds}\n");
        let shows = |&port: &u16| get(port, "/metrics").is_ok_and(|it| it.body.contains(&line));
        wait_until("all show it", || ports.iter().all(shows));
    };
    cluster.nodes.iter_mut().for_each(Node::start);
    all_show(0);
    cluster.wait_until_ready();
    let (before, seconds) = (cluster.configuration(), (now_ms() - 3 * HOUR_MS) / 1000);
    assert!(!status(&cluster.nodes[0]).contains("last backup"));
    note_backup(&client_of(&cluster), seconds * 1000).expect("it is stored");
    all_show(seconds);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    all_show(seconds);
    let info = text(&cluster.nodes[3].client().run("INFO cluster"));
    assert!(info.contains(&format!("coracle_last_backup_time_ms:{seconds}000\r")), "{info}");
    let status = status(&cluster.nodes[0]);
    assert!(status.contains("\nlast backup: 3 h ago\n"), "{status}");
    assert_eq!(cluster.configuration().number, before.number);
}
