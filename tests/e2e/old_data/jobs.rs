//! The recordings `jobs`: holds, colocated databases, stored settings, long strings, large commits.

use coracle_engine::Reply;

use super::is_before_0_5;
use super::recordings::{
    expect_digests, expect_replies, open_twice, prepare, recordings, restore, start, unpack,
};
use crate::common::client::{Client, words};
use crate::common::{Node, wait_until};

/// The database and the name of each held job. `NAME-job` comes from the empty list `queue:NAME`.
const HELD: [(u8, &str); 7] = [
    (0, "old"),
    (0, "new"),
    (0, "deleted"),
    (0, "returned"),
    (100, "old"),
    (100, "new"),
    (100, "deleted"),
];

/// The log has deletions of queues with holds. Whatever they do today, 0.4.0 kept the holds.
#[test]
fn holds_long_strings_and_large_commits_are_replayed_as_the_release_applied_them() {
    for folder in recordings("jobs") {
        open_twice(&folder, 1, |cluster| expect_digests(&cluster.nodes[0], &folder));
    }
}

/// One test for both, because jobs return only after ten seconds.
#[test]
fn held_jobs_return_and_settings_are_in_force_after_an_upgrade_and_a_restore() {
    for folder in recordings("jobs") {
        let (mut upgraded, mut restored) = (unpack(&folder, 1), prepare(1));
        upgraded.nodes[0].set("--redeliver", "queue:*");
        restored.nodes[0].set("--redeliver", "queue:*");
        start(&mut upgraded, &[]);
        restore(&mut restored, &folder);
        expect_replies(&restored.nodes[0], &folder, "state.txt");

        let nodes = [("upgraded", &upgraded.nodes[0]), ("restored", &restored.nodes[0])];
        // Later releases delete the holds of a queue with it.
        let held = || HELD.into_iter().filter(|it| it.1 != "deleted" || is_before_0_5(&folder));
        let workers =
            nodes.map(|(_, node)| Vec::from_iter(held().map(|it| waiting_worker(node, it))));
        for ((how, node), workers) in nodes.into_iter().zip(workers) {
            for ((database, name), mut worker) in held().zip(workers) {
                let job = words(&worker.reply().expect("a reply"));
                assert_eq!(job, format!("queue:{name} {name}-job"), "{how}, database {database}");
            }
            expect_settings(node, how);
        }
    }
}

fn waiting_worker(node: &Node, (database, name): (u8, &str)) -> Client {
    let mut worker = node.client();
    assert_eq!(worker.run(&format!("SELECT {database}")), Reply::OK);
    worker.send(&["BRPOP", &format!("queue:{name}"), "28"]).expect("send");
    worker
}

/// Notifications were turned on before the checkpoints. The other changes came after them.
fn expect_settings(node: &Node, how: &str) {
    let (mut client, mut subscriber) = (node.client(), node.client());
    let channel = "__keyevent@0__:set";
    let reply = subscriber.run(&format!("SUBSCRIBE {channel}"));
    assert_eq!(words(&reply), format!("subscribe {channel} 1"), "{how}");
    assert_eq!(client.run("SET noticed 1"), Reply::OK, "{how}");
    let event = subscriber.reply().expect("a notification");
    assert_eq!(words(&event), format!("message {channel} noticed"), "{how}");

    assert_eq!(client.run("SLOWLOG RESET"), Reply::OK, "{how}");
    for _ in 0..10 {
        assert_eq!(words(&client.run("GET noticed")), "1", "{how}");
    }
    wait_until("the slow log is full", || client.run("SLOWLOG LEN") == Reply::Integer(3));
    assert_eq!(words(&client.run("CONFIG GET timeout")), "timeout 0", "{how}");
}
