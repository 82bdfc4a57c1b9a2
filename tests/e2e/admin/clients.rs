//! `CLIENT PAUSE`, `CLIENT REPLY`, and the answers about durability.

use super::{replies, run, send, start};
use crate::common::client::Client;
use crate::common::{Node, wait_until};

#[test]
fn a_pause_holds_the_clients_of_all_nodes() {
    let cluster = start(&[]);
    let (operator, node) = (&mut cluster.nodes[0].client(), &cluster.nodes[1]);
    let [mut reader, mut busy, mut exec, mut script, mut large, mut leaving] =
        [(); 6].map(|()| node.client());
    run(&mut exec, "MULTI; INCR a");
    send(&mut busy, &["INCR n"; 200].join("; "));
    assert_eq!(run(operator, "CLIENT PAUSE 600000 WRITE"), "OK");
    let frozen = run(&mut reader, "GET n") + " _ _ _ _";
    send(&mut busy, "INCR n");
    send(&mut exec, "EXEC");
    script.send(&["EVAL", "return redis.call('incr','b')", "0"]).expect("send");
    large.send(&["SET", "c", &"v".repeat(3 << 20)]).expect("send");
    send(&mut leaving, "INCR d");
    wait_until("all are held", || reader.info::<u64>("blocked_clients") == 5);
    leaving.finish().expect("close");
    assert_eq!(leaving.read_to_close().expect("it is closed"), b"");
    assert_eq!(run(&mut reader, "MULTI; MGET n a b c d; EXEC"), format!("OK; QUEUED; {frozen}"));
    assert_eq!(run(operator, "CLIENT PAUSE 1 ALL; CLIENT UNPAUSE"), "OK; OK");
    assert_eq!([exec, script, large].map(|mut it| replies(&mut it, 1)), ["1", "1", "OK"]);
    assert!(replies(&mut busy, 201).ends_with("; 201"));
    assert_eq!(run(&mut reader, "GET d"), "_");

    let began = std::time::Instant::now();
    assert_eq!(run(operator, "CLIENT PAUSE 300"), "OK");
    assert_eq!(run(&mut reader, "PING"), "PONG");
    assert!(began.elapsed().as_millis() >= 290, "it ends by itself, and not early");
}

#[test]
fn muted_commands_are_executed_or_their_connection_is_closed() {
    let mut cluster = start(&[]);
    let client = &mut cluster.nodes[0].client();
    let cases = [
        ("INCR n; CLIENT REPLY OFF; INCR n; NOSUCH; CLIENT REPLY ON; GET n", "1; OK; 2"),
        ("CLIENT REPLY SKIP; INCR n; INCR n", "4"),
        ("CLIENT REPLY SKIP; CLIENT REPLY SKIP; PING a; PING b", "b"),
        ("CLIENT REPLY OFF; CLIENT REPLY SKIP; MULTI; INCR n; EXEC; RESET; GET n", "RESET; 5"),
        ("SETRANGE long 3000000 x; CLIENT REPLY SKIP; GET long; DEL long", "3000001; 1"),
        ("CLIENT REPLY NO", "ERR syntax error"),
    ];
    for (lines, want) in cases {
        send(client, lines);
        assert_eq!(replies(client, want.split("; ").count()), want, "{lines}");
    }
    let subscriber = &mut cluster.nodes[1].client();
    send(subscriber, "CLIENT REPLY OFF; SUBSCRIBE c");
    assert_eq!(replies(subscriber, 1), "subscribe c 1");
    assert_eq!(run(client, "PUBLISH c m"), "1");
    assert_eq!(replies(subscriber, 1), "message c m");
    check_reports(client);

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    send(client, "CLIENT REPLY OFF; INCR n; CLIENT REPLY ON; PING");
    assert_eq!(client.read_to_close().expect("it is closed"), b"");
}

fn check_reports(client: &mut Client) {
    assert_eq!(run(client, "SET k v; WAITAOF 1 2 0; WAIT 2 0"), "OK; 1 2; 2");
    assert!(run(client, "MULTI; WAITAOF 1 9 0; EXEC").starts_with("OK; QUEUED; 1 "));
    for wrong in ["WAITAOF 2 0 0", "WAITAOF 0 -1 0", "WAITAOF 1 0", "SAVE x", "BGSAVE x"] {
        assert!(run(client, wrong).starts_with("ERR"), "{wrong}");
    }
    let before: u64 = client.info("rdb_last_save_time");
    assert_eq!(run(client, "SAVE; BGSAVE SCHEDULE"), "OK; Background saving started");
    assert!(run(client, "LASTSAVE").parse::<u64>().expect("a time") >= before);
    assert!(client.info::<u64>("used_memory") <= client.info("used_memory_peak"));
    assert_eq!(run(client, "COMMAND LIST FILTERBY PATTERN *pause"), "client|pause client|unpause");
    assert!(run(client, "COMMAND INFO CONFIG|GET").starts_with("config|get -3 admin"));
}
