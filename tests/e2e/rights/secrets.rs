//! What users learn about the commands of others.

use super::{PASSWORD, Scene};
use crate::common::client::{Client, words};
use crate::common::wait_until;

/// Each has a word that begins with `secret`, for the user with `%R~open:* &open`.
const HIDDEN: [&str; 12] = [
    "SET secret1 secret2",
    "MSET open:a secret3 secret4 v",
    "HSET secret5 secret6 secret7",
    "ZUNIONSTORE open:z 1 secret8",
    "EVAL return(1) 1 open:a secret9",
    "PUBLISH secret10 secret11",
    "KEYS secret12*",
    "MEMORY USAGE secret13",
    "MULTI",
    "SET secret14 v",
    "EVAL return'secret15' 0",
    "EXEC",
];

fn secrets(client: &mut Client, line: &str) -> usize {
    words(&client.run(line)).matches("secret").count()
}

#[test]
fn the_slow_log_shows_arguments_only_to_those_who_may_read_them() {
    let mut scene = Scene::new();
    let mut nothing = scene.user("nothing", "+@role-monitoring %W~*");
    let mut some = scene.user("some", "+@role-monitoring +@transaction %R~open:* &open");
    let mut all = scene.user("all", "+@role-monitoring %R~* &*");
    scene.admin.run("CONFIG SET slowlog-log-slower-than 0");
    // The entry ends within the key, and the quotes make one key of two words.
    let long = format!("SET {}secret16{} v", "k".repeat(200), "k".repeat(200));
    scene.admin.send_raw(b"SET \"open:a secret\" v\r\nSET secret17 v\r\n").expect("sent");
    (0..2).for_each(|_| drop(scene.admin.reply()));
    for line in HIDDEN.into_iter().chain([&*long, "SET open:a value", "PUBLISH open message"]) {
        scene.admin.run(line);
    }
    let slow_log = |client: &mut Client| words(&client.run("SLOWLOG GET -1"));
    wait_until("all are logged", || slow_log(&mut scene.admin).contains("open message"));

    for seen in [slow_log(&mut scene.admin), slow_log(&mut all)] {
        assert!((1..=17).all(|n| seen.contains(&format!("secret{n}"))), "{seen}");
    }
    let seen = slow_log(&mut nothing);
    assert!(!seen.contains("secret") && !seen.contains("open"), "{seen}");
    assert!(
        seen.contains(" MEMORY USAGE (redacted) ") && seen.contains(" EXEC SET EVAL "),
        "{seen}"
    );
    let seen = slow_log(&mut some);
    assert!(seen.contains("SET open:a value") && seen.contains("PUBLISH open message"), "{seen}");
    assert!(!seen.contains("secret"), "{seen}");
    some.run("MULTI");
    some.run("SLOWLOG GET -1");
    assert_eq!(secrets(&mut some, "EXEC"), 0);
}

#[test]
fn the_role_for_monitoring_shows_no_key_or_channel_by_itself() {
    let mut scene = Scene::new();
    let mut monitor = scene.user("monitor", "+@role-monitoring &open");
    let [mut subscriber, mut worker] = ["a", "b"].map(|name| scene.user(name, "+@all ~* &*"));
    for line in ["SUBSCRIBE open", "SUBSCRIBE secret1", "SSUBSCRIBE secret2"] {
        subscriber.run(line);
    }
    worker.send(&["BLPOP", "secret3", "0"]).expect("sent");
    wait_until("it waits", || secrets(&mut scene.admin, "KV.QUEUES") == 1);
    assert_eq!(secrets(&mut scene.admin, "PUBSUB CHANNELS"), 1);
    assert_eq!(words(&monitor.run("PUBSUB CHANNELS")), "open");
    let reads = "PUBSUB SHARDCHANNELS; KV.QUEUES; KV.HOTKEYS; CLIENT LIST; INFO everything; \
                 KV.STATUS; LATENCY DOCTOR; ACL LOG; MONITOR";
    for line in reads.split("; ") {
        let reply = words(&monitor.run(line));
        assert!(!(1..=3).any(|n| reply.contains(&format!("secret{n}"))), "{line}: {reply}");
        assert!(reply != "OK" && !reply.contains(PASSWORD), "{line}: {reply}");
    }
}
