//! Keyspace notifications and client-side caching on real nodes. `like_redis` compares the events
//! of each command with those of Redis.

mod notifications;
mod tracking;

use coracle_engine::Reply;

use crate::common::client::{Client, words};
use crate::common::{Node, wait_until};

fn next(client: &mut Client) -> String {
    words(&client.reply().expect("a message"))
}

/// Sends lines at once, and compares the beginnings of what comes back. `;` separates both.
#[track_caller]
fn check(client: &mut Client, lines: &str, replies: &str) {
    client.send_raw((lines.replace(';', "\r\n") + "\r\n").as_bytes()).expect("sent");
    for want in replies.split(';') {
        let got = next(client);
        assert!(got.starts_with(want), "{lines}: '{got}' instead of '{want}'");
    }
}

/// The messages for all that is committed: a subscription is confirmed behind them.
fn messages(client: &mut Client) -> Vec<String> {
    client.send(&["SUBSCRIBE", "__keyevent@0__:barrier"]).expect("sent");
    std::iter::repeat_with(|| next(client)).take_while(|it| !it.starts_with("subscribe")).collect()
}

fn set_classes(node: &Node, classes: &str) {
    let line = format!("CONFIG SET notify-keyspace-events {classes}");
    wait_until("the setting is stored", || node.client().run(&line) == Reply::OK);
}
