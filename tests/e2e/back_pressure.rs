//! Long replies wait for room: none is lost or refused, and memory stays bounded.

use std::time::Duration;
use std::{io, thread};

use coracle_engine::Reply;
use coracle_net::resp::encode_request;

use crate::common::client::{Client, bulk, text};
use crate::common::{Cluster, Options, alone, wait_until};

const TINY_LIMITS: (&str, &str) = ("TINY_LIMITS", "1");
/// An element that is long under tiny limits, and within all of them.
const TINY_BYTES: usize = 1500;
const MIB: usize = 1 << 20;

fn start(options: Options, environment: &[(&str, &str)]) -> Cluster {
    let flags = ["--maxmemory", "512MiB", "--raft-election-ticks", "40"].map(str::to_owned).into();
    let mut cluster = Cluster::prepare(&Options { flags, ..options });
    cluster.nodes.iter_mut().for_each(|node| node.start_with(environment));
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        wait_until("commands block", || node.client().run("BLPOP none 0.001") == Reply::Null);
    }
    cluster
}

/// A leader, two followers, and a node without a replica.
fn four_nodes() -> Options {
    Options { nodes: 4, groups: 1, ..Options::default() }
}

fn element(number: usize, bytes: usize) -> String {
    format!("{number:08}{}", "x".repeat(bytes - 8))
}

/// The numbers of the elements in a reply, which must not be an error.
fn numbers(reply: &Reply) -> Vec<usize> {
    match reply {
        Reply::Error(error) => panic!("{error}"),
        Reply::Array(parts) => parts.iter().flat_map(numbers).collect(),
        Reply::Bulk(bytes) if bytes.len() >= TINY_BYTES => {
            vec![String::from_utf8_lossy(&bytes[..8]).parse().expect("an element")]
        }
        _ => Vec::new(),
    }
}

/// Sends commands that are separated by `;`, and returns their count.
fn send(client: &mut Client, commands: &str) -> io::Result<usize> {
    let mut bytes = Vec::new();
    for line in commands.split_terminator(';') {
        encode_request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut bytes);
    }
    client.send_raw(&bytes).map(|()| commands.matches(';').count())
}

fn receive(client: &mut Client, count: usize) -> Vec<usize> {
    (0..count).flat_map(|_| numbers(&client.reply().expect("a reply"))).collect()
}

fn pipeline(client: &mut Client, commands: &str) -> Vec<usize> {
    let count = send(client, commands).expect("the node receives");
    receive(client, count)
}

/// `count` copies of `commands`, with a number for `#`, and an element with that number for `@`.
fn numbered(commands: &str, count: usize, bytes: usize) -> String {
    let copy = |n: usize| commands.replace('#', &n.to_string()).replace('@', &element(n, bytes));
    (0..count).map(copy).collect()
}

#[test]
fn every_kind_of_long_reply_reaches_its_command_through_every_node() {
    const COUNT: usize = 24;
    let cases = [
        ("SET ~# @;", "GET ~#;"),
        ("SET ~# @;", "MGET ~# none;"),
        ("SET ~# @;", "GETDEL ~#;"),
        ("HSET ~# f @;", "HGETALL ~#;INCR ~n;"),
        ("RPUSH ~ @;", "LRANGE ~ # #;"),
        ("RPUSH ~ @;", "LPOP ~ 1;"),
        ("RPUSH ~ @;", "BLPOP ~ 0;"),
        ("RPUSH ~ @;", "MULTI;LPOP ~;INCR ~n;EXEC;"),
        ("RPUSH ~ @;", "EVAL return(redis.call('LPOP',KEYS[1])) 1 ~;"),
        ("XADD ~# * f @;XGROUP CREATE ~# g 0;", "XREADGROUP GROUP g c STREAMS ~# >;"),
        ("", "SET ~ @;GET ~;"),
        ("", "HSET ~ f @;HGET ~ f;"),
    ];
    let _alone = alone();
    let cluster = start(four_nodes(), &[TINY_LIMITS]);
    thread::scope(|scope| {
        for node in &cluster.nodes {
            for (case, (fill, read)) in cases.into_iter().enumerate() {
                let key = format!("{}:{case}:", node.id);
                let commands = move |it: &str| numbered(&it.replace('~', &key), COUNT, TINY_BYTES);
                scope.spawn(move || {
                    let mut client = node.client();
                    pipeline(&mut client, &commands(fill));
                    let count = send(&mut client, &commands(read)).expect("the node receives");
                    // A blocked client that does this takes nothing.
                    if !read.starts_with('B') {
                        client.finish().expect("half-close");
                    }
                    assert_eq!(receive(&mut client, count), Vec::from_iter(0..COUNT), "{read}");
                });
            }
        }
    });
}

/// Short replies come first, so that nothing warns of the long ones.
#[test]
fn replies_that_nobody_could_estimate_take_bounded_memory() {
    let _alone = alone();
    let cluster = start(four_nodes(), &[]);
    let reads = ["LRANGE ~ 0 -1;", "EVAL return(redis.call('LRANGE',KEYS[1],0,-1)) 1 ~;"];
    let mut idle = Vec::new();
    for node in &cluster.nodes {
        for read in reads {
            let (mut client, key) = (node.client(), format!("list{}", idle.len()));
            let read = read.replace('~', &key);
            pipeline(&mut client, &read.repeat(150));
            let push = format!("RPUSH {key} {};", element(7, 2 * MIB));
            send(&mut client, &(push + &read.repeat(3000))).expect("the node receives");
            assert_eq!(receive(&mut client, 31), [7; 30], "{read}");
            idle.push(client);
        }
    }
    for node in &cluster.nodes {
        assert_eq!(node.client().run("SET small v"), Reply::OK);
        assert!(node.peak_bytes() < 450 * MIB, "node {}: {}", node.id, node.peak_bytes());
    }
}

#[test]
fn pipelined_pops_lose_nothing_and_blocking_ones_are_not_refused() {
    let _alone = alone();
    let cluster = start(Options::single(), &[]);
    let node = &cluster.nodes[0];
    let fill = |count, bytes| {
        for number in 0..count {
            pipeline(&mut node.client(), &format!("RPUSH queue {};", element(number, bytes)));
        }
    };
    fill(120, MIB / 2);
    assert_eq!(pipeline(&mut node.client(), &"LPOP queue 4;".repeat(30)), Vec::from_iter(0..120));
    fill(24, 3 * MIB);
    let mut workers: Vec<_> = (0..24).map(|_| node.client()).collect();
    workers.iter_mut().for_each(|it| it.send(&["BRPOP", "queue", "0"]).expect("sent"));
    let workers: Vec<_> =
        workers.into_iter().map(|mut it| thread::spawn(move || receive(&mut it, 1))).collect();
    let mut jobs: Vec<_> = workers.into_iter().flat_map(|it| it.join().expect("a job")).collect();
    jobs.sort_unstable();
    assert_eq!(jobs, Vec::from_iter(0..24));
}

/// The replies fill the budget before anybody reads, so most scripts run twice and commit once.
#[test]
fn a_crowd_of_scripts_waits_for_room_and_takes_effect_once() {
    const COUNT: usize = 100;
    let _alone = alone();
    let cluster = start(Options::single(), &[]);
    let node = &cluster.nodes[0];
    pipeline(&mut node.client(), &numbered("RPUSH list @;", 3, 2 * MIB));
    let script = "redis.call('INCR', KEYS[2]) return redis.call('LRANGE', KEYS[1], 0, -1)";
    let mut clients: Vec<_> = (0..COUNT).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|it| it.send(&["EVAL", script, "2", "list", "n"]).expect("sent"));
    // This one is behind them in the queue of the key, and needs no room.
    let early = node.client().run("EVAL return(redis.call('INCRBY',KEYS[1],0)) 1 n");
    assert!(matches!(early, Reply::Integer(..50)), "{early:?}");
    thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| assert_eq!(receive(client, 1), [0, 1, 2]));
        }
    });
    assert_eq!(node.client().run("GET n"), bulk(&COUNT.to_string()));
}

/// Far more than the sockets and a tiny budget hold.
fn endless_pipeline() -> String {
    format!("MULTI;INCR a;INCR {{a}}b;EXEC;{}", numbered("ECHO @;", 96, TINY_BYTES)).repeat(400)
}

#[test]
fn a_client_that_sends_too_much_first_has_the_rest_refused() {
    let _alone = alone();
    let cluster = start(Options::single(), &[TINY_LIMITS]);
    let mut client = cluster.nodes[0].client();
    let count = send(&mut client, &endless_pipeline()).expect("the node receives");
    let replies: Vec<_> = (0..count).map(|_| client.reply().expect("a reply")).collect();
    let is_refusal = |reply: &Reply| text(reply).starts_with("OOM ");
    let executed = replies.iter().position(is_refusal).expect("a refusal");
    assert!(replies[executed..].iter().all(is_refusal));
    assert!(replies[..executed].iter().flat_map(numbers).zip(0..).all(|(got, n)| got == n % 96));
    assert_eq!(client.read_to_close().expect("an end"), b"");
    let commits = replies.iter().filter(|it| matches!(it, Reply::Array(_))).count().to_string();
    let counters = cluster.nodes[0].client().run("MGET a {a}b");
    assert_eq!(counters, Reply::Array(vec![bulk(&commits); 2]));
}

/// The pipeline of the test above finds the planted bug.
#[test]
fn that_client_hangs_if_full_input_stops_receiving() {
    let bug = ("FAILPOINTS", "full-input-stops-receiving=return");
    let cluster = start(Options::single(), &[TINY_LIMITS, bug]);
    let mut client = cluster.nodes[0].client();
    client.reply_within(Duration::from_secs(3));
    let error = send(&mut client, &endless_pipeline()).expect_err("it hangs");
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
}

/// Input for a closed socket resets the connection, and the kernel drops what it has not sent.
#[test]
fn input_after_the_last_command_costs_no_reply() {
    let cluster = start(Options::single(), &[]);
    let mut client = cluster.nodes[0].client();
    pipeline(&mut client, &numbered("RPUSH queue @;", 1, MIB));
    send(&mut client, "LPOP queue;QUIT;").expect("the node receives");
    wait_until("it is popped", || cluster.nodes[0].client().run("LLEN queue") == Reply::Integer(0));
    send(&mut client, "PING;").expect("the node receives");
    assert_eq!(receive(&mut client, 2), [0]);
}
