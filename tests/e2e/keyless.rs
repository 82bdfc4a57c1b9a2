//! Commands without keys: in transactions, and those that tell how long commands take.

use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::common;
use crate::common::client::{Client, bulk, text};
use crate::common::{Cluster, Options};

const PONG: Reply = Reply::Status("PONG");

/// Sends `MULTI`, `commands`, `end` and `CLIENT GETNAME` at once. Returns the last two replies.
fn transaction(client: &mut Client, commands: &[&str], end: &str) -> (Reply, Reply) {
    let lines = [&["MULTI"], commands, &[end, "CLIENT GETNAME\r\n"]].concat();
    client.send_raw(lines.join("\r\n").as_bytes()).expect("sent");
    let mut reply = || client.reply().expect("an answer");
    (0..=commands.len()).for_each(|_| drop(reply()));
    (reply(), reply())
}

#[test]
fn commands_without_keys_are_executed_with_their_transaction_or_not_at_all() {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    let mixed = ["PING", "INCR n", "SELECT 0", "CLIENT SETNAME a", "GET n", "UNWATCH", "ECHO e"];
    let replies =
        vec![PONG, Reply::Integer(1), Reply::OK, Reply::OK, bulk("1"), Reply::OK, bulk("e")];
    assert_eq!(transaction(&mut client, &mixed, "EXEC"), (Reply::Array(replies), bulk("a")));

    let alone = transaction(&mut client, &["CLIENT SETNAME b", "PING"], "EXEC");
    assert_eq!(alone, (Reply::Array(vec![Reply::OK, PONG]), bulk("b")));

    let rename = "CLIENT SETNAME c";
    for commands in [&[rename][..], &[rename, "INCR n"]] {
        assert_eq!(client.run("WATCH n"), Reply::OK);
        client.run("INCR n");
        assert_eq!(transaction(&mut client, commands, "EXEC"), (Reply::Null, bulk("b")));
    }
    assert_eq!(transaction(&mut client, &[rename], "DISCARD"), (Reply::OK, bulk("b")));
    let long_name = format!("CLIENT SETNAME {}", "n".repeat(257));
    let missing = ["CLIENT KILL ID 0", "CLIENT PAUSE 1", "CONFIG SET hz 20", "CONFIG SET port 9"];
    for refused in ["NOSUCH", "ECHO", "HELLO 3", &long_name].into_iter().chain(missing) {
        let (reply, name) = transaction(&mut client, &[rename, refused], "EXEC");
        assert!(text(&reply).starts_with("EXECABORT"), "{refused}: {reply:?}");
        assert_eq!(name, bulk("b"));
    }

    for (end, is_set) in [("DISCARD", false), ("EXEC", true)] {
        transaction(&mut client, &["CONFIG SET slowlog-max-len 77"], end);
        let setting = Reply::Array(vec![bulk("slowlog-max-len"), bulk("77")]);
        assert_eq!(client.run("CONFIG GET slowlog-max-len") == setting, is_set, "{end}");
    }

    let (reply, _) = transaction(&mut client, &["SELECT 16", "PING a b", "GET n"], "EXEC");
    let Reply::Array(replies) = reply else { panic!("{reply:?}") };
    assert!(matches!(replies[..], [Reply::Error(_), Reply::Error(_), _]), "{replies:?}");
    assert_eq!(replies[2], bulk("3"));

    let mut id = Reply::Null;
    common::wait_until("sessions begin", || {
        id = client.run("KV.SESSION");
        matches!(id, Reply::Integer(_))
    });
    let Reply::Integer(id) = id else { unreachable!() };
    for _attempt in 0..2 {
        let end = format!("KV.ONCE n {id} 1 0 EXEC");
        let (reply, _) = transaction(&mut client, &["PING", "INCR n"], &end);
        assert_eq!(reply, Reply::Array(vec![PONG, Reply::Integer(4)]));
    }
}

/// Commands without keys are executed after the commit, when nothing can be refused any more.
#[test]
fn limits_of_commands_without_keys_refuse_the_whole_transaction() {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    common::wait_until("pub/sub works", || client.run("PUBLISH c m") == Reply::Integer(0));
    for (line, count_max) in [("PUBSUB NUMPAT", 16), ("COMMAND COUNT", 64), ("PING", 1024)] {
        client.run("DEL n");
        let mut with = |count| {
            transaction(&mut client, &[vec!["INCR n"], vec![line; count]].concat(), "EXEC").0
        };
        assert!(matches!(with(count_max + 1), Reply::Error(_)), "{line}");
        let replies = list(with(count_max));
        assert_eq!(replies[0], Reply::Integer(1), "{line}");
        assert!(!replies.iter().any(|it| matches!(it, Reply::Error(_))), "{line}");
    }

    // Celery stores and publishes a result in one transaction.
    let result = "r".repeat(5 << 20);
    client.run("MULTI");
    for name in ["SET", "PUBLISH"] {
        client.call(&[name, "result", &result]).expect("an answer");
    }
    assert_eq!(list(client.run("EXEC")), [Reply::OK, Reply::Integer(0)]);

    client.call(&["WATCH", &result]).expect("an answer");
    let (reply, _) = transaction(&mut client, &["INCR n"], "EXEC");
    assert!(text(&reply).starts_with("EXECABORT"), "nothing is watched: {reply:?}");
}

#[test]
fn wait_counts_the_replicas_that_have_the_writes() {
    let mut cluster = Cluster::start(&Options::default());
    let mut client = cluster.nodes[0].client();
    common::wait_until("all replicas count", || {
        client.run("SET k v") == Reply::OK && client.run("WAIT 2 5000") == Reply::Integer(2)
    });
    let (reply, _) = transaction(&mut client, &["WAIT 9 0", "GET k", "WAIT 1 -1"], "EXEC");
    let replies = [Reply::Integer(2), bulk("v"), Reply::error("ERR timeout is negative")];
    assert_eq!(list(reply), replies);

    cluster.nodes[2].kill();
    common::wait_until("another node leads", || client.run("SET k v") == Reply::OK);
    assert_eq!(client.run("WAIT 1 0"), Reply::Integer(1));
    let began = Instant::now();
    assert_eq!(client.run("WAIT 2 100"), Reply::Integer(1));
    assert!(began.elapsed() >= Duration::from_millis(99), "it did not block");
    assert_eq!(list(transaction(&mut client, &["WAIT 2 0"], "EXEC").0), [Reply::Integer(1)]);

    // A client that may be gone must not keep its connection for ever.
    client.send(&["WAIT", "2", "0"]).expect("sent");
    client.finish().expect("closed");
    assert_eq!(client.read_to_close().expect("an answer"), b":1\r\n");
}

fn list(reply: Reply) -> Vec<Reply> {
    let Reply::Array(items) = reply else { panic!("{reply:?} is no list") };
    items
}

/// Each command is sent on a new connection, which any core may take.
#[test]
fn a_node_tells_how_long_its_commands_take() {
    let flags = ["--slowlog-log-slower-than", "-1", "--slowlog-max-len", "3"].map(str::to_owned);
    let cluster = Cluster::start(&Options { cores: 2, flags: flags.into(), ..Options::single() });
    let run = |line: &str| cluster.nodes[0].client().run(line);
    assert_eq!(list(run("ROLE"))[0], bulk("master"));
    run("CONFIG RESETSTAT");
    for line in ["SET k v", "SET k v", "SET k", "INCR k", "GET k", "NOSUCH"] {
        run(line);
    }
    let stats = text(&run("INFO commandstats"));
    let line = |name: &str| stats.lines().find_map(|it| it.strip_prefix(name)).expect(&stats);
    let (set, incr) = (line("cmdstat_set:"), line("cmdstat_incr:"));
    assert!(set.starts_with("calls=2,usec=") && !set.contains(",usec=0,"), "{set}");
    assert!(set.ends_with("rejected_calls=1,failed_calls=0"), "{set}");
    assert!(incr.starts_with("calls=1,") && incr.ends_with("=0,failed_calls=1"), "{incr}");
    assert!(!text(&run("INFO")).contains("cmdstat_"));
    let histogram = list(run("LATENCY HISTOGRAM set nosuch"));
    assert_eq!((histogram.len(), &histogram[0]), (2, &bulk("set")));
    assert_eq!(list(histogram[1].clone())[..2], [bulk("calls"), Reply::Integer(2)]);
    assert_eq!((run("SLOWLOG LEN"), list(run("LATENCY LATEST"))), (Reply::Integer(0), vec![]));

    for bad in ["slowlog-max-len -1", "slowlog-log-slower-than x", "slowlog-max-len 9 port 1"] {
        assert!(text(&run(&format!("CONFIG SET {bad}"))).starts_with("ERR CONFIG SET failed"));
    }
    assert_eq!(run("CONFIG SET slowlog-log-slower-than 0"), Reply::OK);
    let mut client = cluster.nodes[0].client();
    client.run("CLIENT SETNAME slow");
    client.send(&["SET", "k", &"v".repeat(1000)]).expect("sent");
    client.send_raw(b"NOSUCH\r\n\r\nAUTH secret\r\nGET k\r\n").expect("sent");
    (0..4).for_each(|_| drop(client.reply().expect("an answer")));
    let entries: Vec<_> = list(run("SLOWLOG GET -1")).into_iter().map(list).collect();
    let args: Vec<Vec<_>> =
        entries.iter().map(|entry| list(entry[3].clone()).iter().map(text).collect()).collect();
    assert_eq!(args[..2], [["GET", "k"], ["AUTH", "(redacted)"]]);
    assert!(args.len() == 3 && args[2][2].ends_with("vv... (771 more bytes)"), "{args:?}");
    assert!(matches!(entries[2][2], Reply::Integer(1..)), "{:?}", entries[2]);
    assert_eq!(entries[2][5], bulk("slow"));
    let events: Vec<_> =
        list(run("LATENCY LATEST")).into_iter().map(|it| list(it).remove(0)).collect();
    assert_eq!(events, [bulk("command"), bulk("log-write")]);
    assert!(text(&run("LATENCY DOCTOR")).contains("log-write: "));

    run("CONFIG SET slowlog-log-slower-than -1");
    assert_eq!((run("SLOWLOG RESET"), run("SLOWLOG LEN")), (Reply::OK, Reply::Integer(0)));
    assert_eq!(run("LATENCY RESET"), Reply::Integer(2));
}
