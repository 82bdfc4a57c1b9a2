//! Redelivery beside the rest of a node: pipelines, settings that close or refuse clients, users,
//! and the tools. An element takes ten seconds to return, so most tests count holds.

use std::process::Command;

use coracle_engine::Reply;

use crate::common::client::{Client, words};
use crate::common::process::succeed;
use crate::common::{CORACLE, Cluster, Options, wait_until};
use crate::monitoring::sum;

const HOLDS: &str = "coracle:held:ardp:jobs";

/// With Sentinel ports, as the manual has it.
fn start(mut options: Options, flags: &str) -> Cluster {
    options.flags.extend(["--redeliver", r#"["other:*", "jobs*"]"#].map(String::from));
    options.flags.extend(flags.split_whitespace().map(String::from));
    let mut cluster = Cluster::prepare(&options);
    for index in 0..cluster.nodes.len() {
        for flag in ["--sentinel-port", "--admin-port"] {
            let port = cluster.free_ports().plain.to_string();
            cluster.nodes[index].set(flag, &port);
        }
        cluster.nodes[index].start();
    }
    cluster.wait_until_ready();
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    cluster
}

fn say(client: &mut Client, line: &str) -> String {
    words(&client.run(line))
}

/// Waits until the clients of the first node have so many elements to acknowledge.
fn expect_holds(cluster: &Cluster, count: u32, what: &str) {
    let port = cluster.nodes[0].flag("--admin-port").parse().expect("a port");
    wait_until(what, || sum(port, "coracle_holds") as u32 == count);
}

fn tool(cluster: &Cluster, line: &str) -> String {
    let mut command = Command::new(CORACLE);
    command.env("CORACLE_ENDPOINTS", cluster.nodes[0].endpoint()).current_dir(cluster.dir());
    succeed(command.args(line.split(' ')))
}

#[test]
fn a_command_acknowledges_only_replies_that_left_before_it_arrived() {
    let cluster = start(Options::single(), "");
    let [mut client, mut worker] = [(); 2].map(|()| cluster.nodes[0].client());
    client.run("LPUSH jobs a b c d e f g");
    for (input, replies, want) in [
        ("BRPOP jobs 0\r\nBRPOP jobs 0\r\nBRPOP jobs 0\r\nBRP", 3, 3),
        ("OP jobs 0\r\n", 1, 4),
        ("BRPOP jobs 0\r\nPING\r\nBRPOP jobs 0\r\n", 3, 2),
        ("BRPOP jobs 0\r\nQUIT\r\n", 2, 0),
    ] {
        worker.send_raw(input.as_bytes()).expect("sent");
        (0..replies).for_each(|_| _ = worker.reply().expect("a reply"));
        expect_holds(&cluster, want, input);
    }
    assert_eq!(say(&mut client, "BRPOP jobs 30"), "jobs g");
    assert_eq!(say(&mut client, "DBSIZE"), "0");
}

/// The jobs of closed workers return, on a full node. That of the open one does not.
#[test]
fn what_closes_pauses_or_refuses_clients_loses_no_job_and_repeats_no_running_one() {
    let (options, _secret) = Options::single().with_peer_secret();
    let cluster = start(options, "--maxclients 8");
    let node = &cluster.nodes[0];
    let [mut client, mut slow, mut killed, mut deleted, mut denied] =
        [(); 5].map(|()| node.client());
    for (name, worker) in [
        ("slow", &mut slow),
        ("killed", &mut killed),
        ("deleted", &mut deleted),
        ("denied", &mut denied),
    ] {
        assert_eq!(client.run(&format!("ACL SETUSER {name} on >pw ~jobs +@all")), Reply::OK);
        assert_eq!(worker.run(&format!("AUTH {name} pw")), Reply::OK);
        client.run(&format!("LPUSH jobs {name}"));
        assert_eq!(say(worker, "BRPOP jobs 0"), format!("jobs {name}"));
    }
    let mut idle = [(); 3].map(|()| node.client());
    assert!(node.client().read_to_close().expect("closed").starts_with(b"-ERR max number"));
    assert_eq!(say(&mut client, "CLIENT KILL USER killed"), "1");
    assert_eq!(say(&mut client, "ACL DELUSER deleted"), "1");
    assert_eq!(client.run("ACL SETUSER denied resetkeys"), Reply::OK);
    assert!(say(&mut denied, "BRPOP jobs 0").starts_with("NOPERM"));
    drop(denied);
    let page = "x".repeat(1 << 20);
    (0..64).for_each(|n| _ = client.call(&["HSET", &format!("cache{n}"), "page", &page]));
    assert_eq!(client.run("CONFIG SET timeout 2 maxmemory 64mb"), Reply::OK);
    wait_until("the node is full", || say(&mut client, "HSET cache a b").starts_with("OOM"));
    assert_eq!(client.run("CLIENT PAUSE 3000 WRITE"), Reply::OK);
    wait_until("three jobs return", || say(&mut client, "LLEN jobs") == "3");
    expect_holds(&cluster, 1, "one is running");
    idle.iter_mut().for_each(|it| _ = it.read_to_close().expect("it was idle"));
    assert_eq!(say(&mut client, "SORT_RO jobs ALPHA"), "deleted denied killed");
    assert_eq!(slow.run("QUIT"), Reply::OK);
    expect_holds(&cluster, 0, "its job is acknowledged");
    assert_eq!(say(&mut client, "LLEN jobs"), "3");
}

#[test]
fn holds_and_dead_jobs_have_the_rights_of_their_queue_and_holds_no_notifications() {
    let (options, _secret) = Options::single().with_peer_secret();
    let cluster = start(options, "--notify-keyspace-events KA");
    let [mut client, mut user, mut listener] = [(); 3].map(|()| cluster.nodes[0].client());
    for (rule, want) in
        [("~*:jobs ~coracle:*", [false; 2]), ("%R~jobs", [true, false]), ("~jobs", [true; 2])]
    {
        assert_eq!(client.run(&format!("ACL SETUSER ann reset on >pw +@all {rule}")), Reply::OK);
        user.run("AUTH ann pw");
        for key in [HOLDS, "coracle:dead:bpbp:jobs"] {
            let lines =
                [format!("DUMP {key}"), format!("EVAL return(redis.call('del','{key}')) 0")];
            assert_eq!(lines.map(|it| !matches!(user.run(&it), Reply::Error(_))), want, "{rule}");
        }
    }
    listener.run("PSUBSCRIBE __keyspace@*");
    for line in ["LPUSH jobs a b c", "BRPOP jobs 0", "BRPOP jobs2 jobs 0", "DEL jobs", "SET jobs 1"]
    {
        client.run(line);
    }
    for name in ["lpush", "rpop", "rpop", "del", "set"] {
        let want = format!("pmessage __keyspace@* __keyspace@0__:jobs {name}");
        assert_eq!(words(&listener.reply().expect("an event")), want);
    }
}

/// `jobs` has several pieces, `jobs2` only a hold, and `jobs3` has become a string.
#[test]
fn an_export_returns_held_jobs_and_a_pattern_takes_them_along() {
    let cluster = start(Options::single(), "");
    let mut client = cluster.nodes[0].client();
    client.run(&format!("RPUSH jobs head{} tail", format!(" {}", "x".repeat(9000)).repeat(200)));
    let _workers = [
        "RPUSH jobs2 only",
        "RPUSH jobs3 odd",
        "BLPOP jobs 0",
        "BRPOP jobs 0",
        "BLPOP jobs2 0",
        "BLPOP jobs3 0",
        "SET jobs3 text",
    ]
    .map(|line| {
        let mut worker = cluster.nodes[0].client();
        worker.run(line);
        worker
    });
    tool(&cluster, "backup create saved");
    let said = tool(&cluster, "export jobs.rdb");
    assert!(said.contains("4 keys") && said.contains("3 held jobs"), "{said}");
    client.run("FLUSHALL");
    tool(&cluster, "import jobs.rdb --match jobs*");
    let lines = ["LPOP jobs", "RPOP jobs", "LLEN jobs", "LPOP jobs2", &format!("HLEN {HOLDS}3")];
    assert_eq!(lines.map(|it| say(&mut client, it)), ["head", "tail", "200", "only", "2"]);
    client.run("FLUSHALL");
    tool(&cluster, "restore saved --match jobs");
    let lines = [&format!("HLEN {HOLDS}"), "DBSIZE"];
    assert_eq!(lines.map(|it| say(&mut client, it)), ["4", "2"]);
}

#[test]
fn the_patterns_are_shown_and_the_status_names_nodes_that_differ() {
    let mut cluster = start(Options::default(), "");
    assert_eq!(
        say(&mut cluster.nodes[0].client(), "CONFIG GET redeliver"),
        "redeliver other:*,jobs*"
    );
    assert!(cluster.nodes[0].log_with("redelivery is on").contains("jobs*"));
    assert!(!tool(&cluster, "ctl status").contains("must be the same"));
    let node = &mut cluster.nodes[2];
    node.kill();
    node.set("--redeliver", "jobs*");
    node.set("--sentinel-name", "mine");
    node.start();
    cluster.wait_until_ready();
    let status = tool(&cluster, "ctl status");
    for part in
        ["`redeliver` must be the same", r#"["jobs*", "other:*"] on nodes"#, r#""mine" on node 3"#]
    {
        assert!(status.contains(part), "{status}");
    }
}

/// Long names make 100 workers take as much memory as 1,200 do with usual ones.
#[test]
fn the_memory_for_waiting_workers_follows_maxmemory() {
    let cluster = start(Options::single(), "--maxmemory 1gb");
    let queues: Vec<_> = (0..270).map(|n| format!("jobs{n:01000}")).collect();
    let pop = [&["BRPOP".to_owned()], &queues[..], &["0".to_owned()]].concat();
    let mut client = cluster.nodes[0].client();
    let mut workers: Vec<_> = (0..100).map(|_| cluster.nodes[0].client()).collect();
    workers.iter_mut().for_each(|it| it.send(&pop).expect("sent"));
    wait_until("all wait", || client.info::<u32>("blocked_clients") == 100);
    assert_eq!(client.run("CONFIG SET maxmemory 100mb"), Reply::OK);
    wait_until("no further one may", || say(&mut client, "BRPOP jobs 0.01").starts_with("OOM"));
    assert_eq!(client.run("CONFIG SET maxmemory 1gb"), Reply::OK);
    assert_eq!(say(&mut client, &format!("LPUSH {}{}", queues[0], " job".repeat(100))), "100");
    workers.iter_mut().for_each(|it| assert!(words(&it.reply().expect("a job")).ends_with(" job")));
}
