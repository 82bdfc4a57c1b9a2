//! What the clients of other nodes get when a leader is killed, or stands still without its
//! knowledge (SIGSTOP): its connections then take what is sent, but nothing comes back.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coracle_engine::Reply;

use crate::common::client::{Client, bulk};
use crate::common::stored::info;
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
    let mut cluster = Cluster::start(&Options::default());
    // Before that, a forwarded write leaves no receipt.
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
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

/// Every reply shows that all commands before it were executed once.
fn count_and_pop(mut client: Client, key: &str, rounds: &AtomicUsize, stop: &AtomicBool) {
    let (jobs, mut count) = (format!("{{{key}}}jobs"), 0);
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        let job = count.to_string();
        for command in [&["INCR", key][..], &["RPUSH", &jobs, &job], &["LPOP", &jobs]] {
            client.send(command).expect("sent");
        }
        let replies = [(); 3].map(|()| client.reply().expect("an answer"));
        assert_eq!(replies, [Reply::Integer(count), Reply::Integer(1), bulk(&job)], "{key}");
        rounds.fetch_add(1, Ordering::Relaxed);
    }
    assert_eq!(client.run(&format!("GET {key}")), bulk(&count.to_string()));
}

/// Ends the workers also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn writers_see_no_error_when_another_node_is_paused_or_killed() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    wait_until("writes leave receipts", || {
        let mut client = cluster.nodes[0].client();
        for key in Cluster::keys("probe", 8) {
            client.run(&format!("DEL {key}"));
        }
        info(&mut client, "coracle_receipt_bytes") > 0
    });
    let keys = [led_keys(&cluster, "paused", 1, 0), led_keys(&cluster, "killed", 2, 0)].concat();
    let rounds: Vec<_> = keys.iter().map(|_| AtomicUsize::new(0)).collect();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let (stop, _guard) = (&stop, StopOnDrop(&stop));
        let start = |(key, rounds): (_, _)| {
            let client = cluster.nodes[0].client();
            scope.spawn(move || count_and_pop(client, key, rounds, stop))
        };
        let workers: Vec<_> = keys.iter().map(String::as_str).zip(&rounds).map(start).collect();
        let all_go_on = || {
            for (rounds, worker) in rounds.iter().zip(&workers) {
                let wanted = rounds.load(Ordering::Relaxed) + 3;
                wait_until("a worker goes on", || {
                    assert!(!worker.is_finished(), "a worker has failed");
                    rounds.load(Ordering::Relaxed) >= wanted
                });
            }
        };
        all_go_on();
        cluster.nodes[1].pause();
        all_go_on();
        cluster.nodes[1].resume();
        cluster.wait_until_ready();
        cluster.nodes[2].kill();
        all_go_on();
    });
    let resolved = info(&mut cluster.nodes[0].client(), "coracle_forwards_resolved");
    assert!(resolved > 0, "no write was under way");
}
