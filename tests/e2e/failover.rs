//! A leader that stands still, without its knowledge (SIGSTOP): its connections stay open and take
//! what is sent, but nothing comes back.

use coracle_engine::Reply;

use crate::common::client::bulk;
use crate::common::{Cluster, Options, alone, wait_until};

/// Tries until an election is over before the commands that wait for it are given up.
const TRIES: usize = 4;

/// Keys that a node leads, as another one believes.
fn led_keys(cluster: &Cluster, prefix: &str, leader: usize, seen_from: usize) -> Vec<String> {
    let keys = Cluster::keys(prefix, 64);
    let mut led = Vec::new();
    wait_until("the node leads something", || {
        let is_led = |key: &&String| cluster.leader_of(key, seen_from) == Some(leader);
        led = keys.iter().filter(is_led).take(8).cloned().collect();
        !led.is_empty()
    });
    led
}

/// Clients of the other nodes get answers from the next leader, as if they had waited for it:
/// reads are repeated there, and so are the writes that the old one has not seen. When that goes
/// on, nothing is done twice.
#[test]
fn the_next_leader_answers_for_one_that_stands_still() {
    let _alone = alone();
    let cluster = Cluster::start(&Options::default());
    let mut refused = Vec::new();
    while let Err(how) = stand_still(&cluster, &format!("key{}", refused.len())) {
        refused.push(how);
        assert!(refused.len() < TRIES, "{refused:?}");
    }
}

/// `Err` if a command was given up because no other node led in time.
fn stand_still(cluster: &Cluster, prefix: &str) -> Result<(), String> {
    let keys = led_keys(cluster, prefix, 0, 1);
    let mut client = cluster.nodes[1].client();
    for key in &keys {
        assert_eq!(client.run(&format!("SET {key} 7")), Reply::OK);
    }
    cluster.nodes[0].pause();
    let mut waiting = Vec::new();
    for key in &keys {
        for command in ["GET", "INCR"] {
            let mut client = cluster.nodes[1].client();
            client.send(&[command, key]).expect("sent");
            waiting.push((command, client));
        }
    }
    let mut given_up = None;
    for (command, mut client) in waiting {
        let reply = client.reply().expect("an answer");
        let is_right = match command {
            // The other command may come first.
            "GET" => reply == bulk("7") || reply == bulk("8"),
            _ => reply == Reply::Integer(8),
        };
        match reply {
            Reply::Error(text) if text.starts_with("TRYAGAIN") => {
                given_up = Some(format!("{command}: {text}"));
            }
            _ => assert!(is_right, "{command}: {reply:?}"),
        }
    }
    cluster.nodes[0].resume();
    if let Some(how) = given_up {
        return Err(how);
    }
    wait_until("the old leader follows", || {
        keys.iter().all(|key| cluster.nodes[0].client().run(&format!("GET {key}")) == bulk("8"))
    });
    for key in &keys {
        assert_eq!(client.run(&format!("INCR {key}")), Reply::Integer(9), "{key}");
    }
    Ok(())
}
