//! Writers that send pipelines of new keys. Through a node that keeps the order of a connection,
//! the keys of a pipeline that exist must be a prefix of it: while it is under way, and for good.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use coracle_engine::Reply;
use coracle_net::resp::encode_request;

use crate::common::client::{Client, bulk, text};
use crate::common::{Node, wait_until};

/// The lengths of pipelines, in turn. Short ones are executed serially, and long ones as batches.
const DEPTHS: [usize; 4] = [3, 16, 2, 64];
/// Writes a key that it does not declare.
const SCRIPT: &str = "return redis.call('SET', ARGV[1], ARGV[1])";
/// Between two pipelines of one writer, to leave the nodes some CPU.
const PAUSE: Duration = Duration::from_millis(20);
/// Pipelines that must succeed through each node, in each state of the cluster.
const PIPELINES_MIN: usize = 12;

/// One writer for each of some nodes, with its count of pipelines that have succeeded. They end
/// when this is dropped.
pub(crate) struct Pipelines(Vec<(Arc<AtomicUsize>, JoinHandle<Vec<Sent>>)>);

/// A pipeline that sets each of its keys to its own name.
#[derive(Debug)]
struct Sent {
    keys: Vec<String>,
    is_ordered: bool,
    /// Fewer than keys if the connection has ended.
    replies: Vec<Reply>,
}

impl Pipelines {
    /// Writes through the plain port of each node whenever that is open.
    pub(crate) fn start(nodes: &[Node]) -> Self {
        let writer = |node: &Node| {
            let succeeded = Arc::default();
            let (port, count) = (node.ports.plain, Arc::downgrade(&succeeded));
            let thread = std::thread::spawn(move || {
                let mut sent = Vec::new();
                while write(port, &count, &mut sent).is_err() && count.strong_count() > 0 {
                    std::thread::sleep(PAUSE);
                }
                sent
            });
            (succeeded, thread)
        };
        Self(nodes.iter().map(writer).collect())
    }

    /// Waits until some more pipelines have succeeded through every node.
    pub(crate) fn wait_for_all_nodes(&self) {
        let before: Vec<_> = self.0.iter().map(|it| it.0.load(Ordering::Relaxed)).collect();
        for ((count, thread), before) in self.0.iter().zip(before) {
            // Each has its own time limit: beside a release, its commands may commit one by one.
            for wanted in before + 1..=before + PIPELINES_MIN {
                wait_until("a pipeline succeeds", || {
                    assert!(!thread.is_finished(), "a writer panicked");
                    count.load(Ordering::Relaxed) >= wanted
                });
            }
        }
    }

    /// Stops, and compares every reply with the keys that `node` has.
    pub(crate) fn check(self, node: &Node) {
        let threads: Vec<_> = self.0.into_iter().map(|it| it.1).collect();
        let mut client = node.client();
        for sent in threads.into_iter().flat_map(|it| it.join().expect("a writer panicked")) {
            let mut found = None;
            wait_until("the keys are served", || {
                found = sent.observe(&mut client).expect("a reply");
                found.is_some()
            });
            for (reply, exists) in sent.replies.iter().zip(found.expect("just seen")) {
                let is_open = text(reply).starts_with("UNCERTAIN");
                assert!(is_open || exists == (*reply == Reply::OK), "{reply:?} in {sent:?}");
            }
        }
    }
}

/// Whether the client's node keeps the order of the connection. Releases do not know the question.
pub(crate) fn is_ordered(client: &mut Client) -> io::Result<bool> {
    Ok(text(&client.call(&["KV.ORDER"])?) == "connection")
}

/// Sends pipelines until the connection ends, or `count` is dropped.
fn write(port: u16, count: &Weak<AtomicUsize>, all: &mut Vec<Sent>) -> io::Result<()> {
    let (mut writer, mut observer) = (Client::connect(port)?, Client::connect(port)?);
    let is_ordered = is_ordered(&mut writer)?;
    while count.strong_count() > 0 {
        let number = all.len();
        let keys = (0..DEPTHS[number % DEPTHS.len()]).map(|at| format!("{port}:{number}:{at}"));
        let sent = all.push_mut(Sent { keys: keys.collect(), is_ordered, replies: Vec::new() });
        writer.send_raw(&sent.encode(number.is_multiple_of(3)))?;
        for at in 0..sent.keys.len() {
            if at < 3 {
                sent.observe(&mut observer)?;
            }
            sent.replies.push(writer.reply()?);
        }
        if let Some(count) = count.upgrade()
            && sent.replies.iter().all(|reply| *reply == Reply::OK)
        {
            count.fetch_add(1, Ordering::Relaxed);
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

impl Sent {
    fn encode(&self, has_script: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (at, key) in self.keys.iter().map(String::as_bytes).enumerate() {
            if has_script && at == 1 {
                encode_request(&[b"EVAL", SCRIPT.as_bytes(), b"1", b"declared", key], &mut bytes);
            } else {
                // With `NX`, a second execution would show in the reply.
                encode_request(&[b"SET", key, key, b"NX"], &mut bytes);
            }
        }
        bytes
    }

    /// Which keys exist at one moment, if the node can say. Asserts their order.
    fn observe(&self, client: &mut Client) -> io::Result<Option<Vec<bool>>> {
        let reply = client.call(&[&["MGET".to_owned()], &self.keys[..]].concat())?;
        let Reply::Array(values) = reply else { return Ok(None) };
        let found: Vec<_> = values.iter().zip(&self.keys).map(|it| *it.0 == bulk(it.1)).collect();
        assert!(!self.is_ordered || found.iter().rev().is_sorted(), "{found:?} of {self:?}");
        Ok(Some(found))
    }
}
