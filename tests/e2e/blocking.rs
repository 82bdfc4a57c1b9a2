//! Blocking commands, as far as connections take part. `engine/tests/cluster/blocking.rs` has the
//! rest.

use coracle_engine::Reply;

use crate::common::client::{Client, text, words};
use crate::common::stored::info;
use crate::common::{Cluster, Options, wait_until};

fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(&Options { cores: 2, ..Options::single() });
    let mut client = cluster.nodes[0].client();
    wait_until("commands block", || client.run("BLPOP none 0.001") == Reply::Null);
    (cluster, client)
}

fn wait_for_blocked(client: &mut Client, count: u64) {
    wait_until("clients block", || info(client, "blocked_clients") == count);
}

#[test]
fn replies_have_the_bytes_of_redis() {
    let (_cluster, mut client) = start();
    let cases = [
        ("BLPOP a b 0.001", "*-1"),
        ("BRPOPLPUSH a b 0.001", "*-1"),
        ("XREAD BLOCK 1 STREAMS a $", "*-1"),
        ("MULTI\r\nBLPOP a 0\r\nBRPOPLPUSH a b 0\r\nEXEC", "+OK +QUEUED +QUEUED *2 *-1 $-1"),
        ("SELECT 3\r\nRPUSH b x\r\nBLPOP a b 0", "+OK :1 *2 $1 b $1 x"),
        ("ZADD z 1.5 m\r\nBZPOPMIN a z 0", ":1 *3 $1 z $1 m $3 1.5"),
    ];
    for (lines, want) in cases {
        client.send_raw(format!("{lines}\r\n").as_bytes()).expect("sent");
        let want = format!("{}\r\n", want.replace(' ', "\r\n"));
        assert_eq!(client.read_exact(want.len()).expect("replies"), want.as_bytes(), "{lines}");
    }
    let errors = [
        ("BLPOP a -1", "ERR timeout is negative"),
        ("BLPOP a x", "ERR timeout is not a float or out of range"),
        ("BZMPOP 1e17 1 a MIN", "ERR timeout is out of range"),
        ("KV.ONCE a 1 1 0 BLPOP a 0", "SESSIONCOMMAND"),
    ];
    for (line, want) in errors {
        assert!(text(&client.run(line)).starts_with(want), "{line}");
    }
    client.run("HELLO 3");
    let want = b"_\r\n:1\r\n*3\r\n$1\r\nz\r\n$1\r\nm\r\n,2\r\n";
    client.send_raw(b"BLPOP a 0.001\r\nZADD z 2 m\r\nBZPOPMAX z 0\r\n").expect("sent");
    assert_eq!(client.read_exact(want.len()).expect("replies"), want);
}

#[test]
fn a_blocked_connection_is_listed_unblocked_and_closed() {
    let (mut cluster, mut client) = start();
    let mut worker = cluster.nodes[0].client();
    let Reply::Integer(id) = worker.run("CLIENT ID") else { panic!("no id") };
    assert_eq!(client.run(&format!("CLIENT UNBLOCK {id}")), Reply::Integer(0));
    worker.send_raw(b"BLPOP q 0\r\nCLIENT SETNAME later\r\nBLPOP q 0\r\n").expect("sent");
    wait_for_blocked(&mut client, 1);
    let line = text(&client.run(&format!("CLIENT LIST ID {id}")));
    assert!(line.contains(" flags=b ") && line.contains(" name= "), "{line}");
    assert_eq!(client.run(&format!("CLIENT UNBLOCK {id} ERROR")), Reply::Integer(1));
    assert!(text(&worker.reply().expect("a reply")).starts_with("UNBLOCKED"));
    assert_eq!(worker.reply().expect("a reply"), Reply::OK);
    client.run("RPUSH q job");
    assert_eq!(words(&worker.reply().expect("a reply")), "q job");

    // The end of the input is behind commands that are not taken.
    worker
        .send_raw(format!("BLPOP q 0\r\n{}", "INCR n\r\n".repeat(50_000)).as_bytes())
        .expect("sent");
    wait_for_blocked(&mut client, 1);
    worker.finish().expect("closed");
    assert_eq!(worker.read_to_close().expect("closed"), b"");
    client.run("RPUSH q job");
    assert_eq!([client.run("LLEN q"), client.run("GET n")], [Reply::Integer(1), Reply::Null]);

    let mut worker = cluster.nodes[0].client();
    worker.send(&["BLPOP", "other", "0"]).expect("sent");
    wait_for_blocked(&mut client, 1);
    assert!(cluster.nodes[0].terminate().success());
    assert_eq!(worker.read_to_close().expect("closed"), b"");
}
