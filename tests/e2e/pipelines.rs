//! Clients that send commands without waiting for the answers.

use coracle_engine::Reply;

use crate::common::client::bulk;
use crate::common::{Cluster, Options};

/// Commands sent ahead are answered in their order, reads after the writes before them.
#[test]
fn pipelined_commands_are_answered_in_order() {
    let cluster = Cluster::start(&Options::default());
    let mut client = cluster.nodes[0].client();
    const ROUNDS: usize = 500;
    for n in 0..ROUNDS {
        // Keys of all groups: their answers become ready in any order.
        client.send(&["SET", &format!("p:{n}"), &n.to_string()]).expect("sent");
        client.send(&["GET", &format!("p:{n}")]).expect("sent");
        client.send(&["PING", &n.to_string()]).expect("sent");
    }
    for n in 0..ROUNDS {
        assert_eq!(client.reply().expect("an answer"), Reply::OK, "{n}");
        assert_eq!(client.reply().expect("an answer"), bulk(&n.to_string()), "{n}");
        assert_eq!(client.reply().expect("an answer"), bulk(&n.to_string()), "{n}");
    }
}

/// The same with commands that change one key, through nodes that lead its shard and others;
/// between them some that a node answers by itself.
#[test]
fn commands_on_one_key_keep_their_order_through_every_node() {
    let cluster = Cluster::start(&Options::default());
    let mut appended = String::new();
    for node in &cluster.nodes {
        let mut client = node.client();
        for n in 0..1000 {
            client.send(&["APPEND", "k", &(n % 10).to_string()]).expect("sent");
            if n % 7 == 0 {
                client.send(&["PING", "p"]).expect("sent");
                client.send(&["STRLEN", "k"]).expect("sent");
                client.send(&["NOSUCH"]).expect("sent");
                client.send(&["INCR", "k", "x"]).expect("sent");
            }
        }
        client.send(&["GET", "k"]).expect("sent");
        for n in 0..1000 {
            appended.push_str(&(n % 10).to_string());
            let len = Reply::Integer(appended.len() as i64);
            assert_eq!(client.reply().expect("an answer"), len, "{n}");
            if n % 7 == 0 {
                assert_eq!(client.reply().expect("an answer"), bulk("p"), "{n}");
                assert_eq!(client.reply().expect("an answer"), len, "{n}");
                for text in ["ERR unknown command", "ERR wrong number of arguments"] {
                    let reply = client.reply().expect("an answer");
                    assert!(matches!(&reply, Reply::Error(e) if e.starts_with(text)), "{reply:?}");
                }
            }
        }
        assert_eq!(client.reply().expect("an answer"), bulk(&appended));
    }
}

/// Many clients read no reply before their whole pipeline is sent. Its commands and its replies are
/// longer than what the sockets on the way hold.
#[test]
fn a_pipeline_may_be_sent_before_its_replies_are_read() {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    const COMMANDS: usize = 3000;
    let value = "v".repeat(8000);
    for n in 0..COMMANDS {
        client.send(&["INCR", "n"]).expect("sent");
        client.send(&["SET", &format!("k{}", n % 10), &value, "GET"]).expect("sent");
    }
    for n in 0..COMMANDS {
        assert_eq!(client.reply().expect("an answer"), Reply::Integer(n as i64 + 1));
        let old = if n < 10 { Reply::Null } else { bulk(&value) };
        assert_eq!(client.reply().expect("an answer"), old, "{n}");
    }
}
