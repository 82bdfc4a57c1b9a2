//! Pops with default settings on real connections. The engine's tests have the rules; these are the
//! parts that only sockets and processes show.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use socket2::SockRef;

use crate::common::client::{Client, words};
use crate::common::{Cluster, Node, Options, wait_until};

fn start(options: &Options) -> Cluster {
    let mut cluster = Cluster::start(options);
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    cluster
}

fn say(client: &mut Client, line: &str) -> String {
    words(&client.run(line))
}

fn wait_for(time: Duration) {
    let began = Instant::now();
    wait_until("the time has passed", || began.elapsed() > time);
}

/// Sends commands to a node that hangs, and leaves before it goes on.
fn give_up(node: &Node, commands: &str, resets: bool) {
    let mut socket = TcpStream::connect(node.endpoint()).expect("it listens");
    node.pause();
    socket.write_all(commands.as_bytes()).expect("sent");
    SockRef::from(&socket).set_linger(resets.then_some(Duration::ZERO)).expect("it is set");
    drop(socket);
    node.resume();
}

/// The kernel takes the replies although the client has closed its socket.
#[test]
fn the_pops_of_a_client_that_has_given_up_are_undone() {
    let cluster = start(&Options::single());
    let (node, mut client) = (&cluster.nodes[0], cluster.nodes[0].client());
    client.run("RPUSH l a b c d e");
    client.run("ZADD z 1.5 x 2 y");
    let pops = "LPOP l\r\nRPOP l 2\r\nZPOPMAX z\r\nMULTI\r\nLPOP l\r\nZPOPMIN z\r\nEXEC\r\n";
    for round in 1..=3 {
        give_up(node, &format!("{pops}INCR rounds\r\nBLPOP l 0\r\n"), false);
        wait_until("the pops are executed", || say(&mut client, "GET rounds") == round.to_string());
        wait_until("they are undone", || say(&mut client, "LRANGE l 0 -1") == "a b c d e");
        wait_until("those too", || say(&mut client, "ZRANGE z 0 -1 WITHSCORES") == "x 1.5 y 2");
    }
    give_up(node, pops, true);
    wait_for(Duration::from_millis(500));
    wait_until("all are there", || say(&mut client, "LRANGE l 0 -1") == "a b c d e");
    assert_eq!(say(&mut client, "KEYS coracle:*"), "");
}

#[test]
fn a_delivered_element_never_returns() {
    let mut cluster = start(&Options { cores: 2, groups: 2, ..Options::single() });
    let node = &mut cluster.nodes[0];
    let mut client = node.client();
    for queue in ["tokens", "celery"] {
        client.run(&format!("RPUSH {queue} 1 2 3 4 5 6"));
        assert_eq!(say(&mut node.client(), &format!("BLPOP {queue} 1")), format!("{queue} 1"));
        // As `nc` does.
        let mut half = node.client();
        half.send_raw(format!("LPOP {queue}\r\nBLPOP {queue} 1\r\n").as_bytes()).expect("sent");
        half.finish().expect("it closes its sending side");
        assert!(half.read_to_close().expect("the replies").ends_with(b"\r\n3\r\n"));
        client.send_raw(format!("CLIENT REPLY SKIP\r\nLPOP {queue}\r\n").as_bytes()).expect("sent");
        assert_eq!(say(&mut client, &format!("EVAL return(redis.call('lpop','{queue}')) 0")), "5");
    }
    let mut worker = node.client();
    assert_eq!(say(&mut worker, "BRPOP celery 1"), "celery 6");
    assert_eq!(say(&mut client, "RPOP tokens"), "6");
    assert_eq!(client.run("DBSIZE"), Reply::Integer(0));
    assert!(node.terminate().success());
    node.start();
    cluster.wait_until_ready();
    wait_for(Duration::from_millis(1500));
    assert_eq!(say(&mut cluster.nodes[0].client(), "KEYS *"), "");
}

/// The pops are in the logs of the other nodes, which hang until the workers' node is dead.
#[test]
fn a_dead_node_destroys_no_element() {
    let mut cluster = start(&Options::default());
    let names = ["celery-", "queue:", "rq:queue:", "orders-"];
    let queues = names.map(|name| Vec::from_iter((0..8).map(|it| format!("{name}{it}")))).concat();
    let mut client = cluster.nodes[1].client();
    queues.iter().for_each(|queue| _ = client.run(&format!("LPUSH {queue} job")));
    let mut workers: Vec<_> = queues.iter().map(|_| cluster.nodes[0].client()).collect();
    cluster.nodes[1..].iter().for_each(Node::pause);
    for (worker, queue) in workers.iter_mut().zip(&queues) {
        worker.send(&["RPOP", queue]).expect("sent");
    }
    wait_for(Duration::from_millis(200));
    cluster.nodes[0].kill();
    cluster.nodes[1..].iter().for_each(Node::resume);
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    let dead = |queue: &str| format!("coracle:dead:bpbp:{queue}");
    for queue in &queues {
        let places = format!("EXISTS {queue} {}", dead(queue));
        wait_until("it is queued or dead", || client.run(&places) == Reply::Integer(1));
    }
    let keys = say(&mut client, "KEYS coracle:*");
    assert!(keys.split(' ').all(|key| key.starts_with(&dead("orders-"))), "{keys}");
}

#[test]
fn blocking_pops_outwait_a_stall_of_the_other_nodes() {
    let cluster = start(&Options::default());
    let queues = Vec::from_iter((0..12).map(|it| format!("orders-{it}")));
    let mut client = cluster.nodes[0].client();
    queues.iter().for_each(|queue| _ = client.run(&format!("RPUSH {queue} first second")));
    let mut workers: Vec<_> = queues.iter().map(|_| cluster.nodes[0].client()).collect();
    cluster.nodes[1..].iter().for_each(Node::pause);
    for (worker, queue) in workers.iter_mut().zip(&queues) {
        worker.send(&["BLPOP", queue, "30"]).expect("sent");
    }
    wait_for(Duration::from_secs(4));
    cluster.nodes[1..].iter().for_each(Node::resume);
    for (worker, queue) in workers.iter_mut().zip(&queues) {
        assert_eq!(words(&worker.reply().expect("a job")), format!("{queue} first"));
        assert_eq!(say(&mut client, &format!("LRANGE {queue} 0 -1")), "second");
    }
}
