//! Writers that use a new key for each write, so that no later write hides a lost one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use coracle_engine::Reply;

use crate::common::client::{Client, text};
use crate::common::{Node, stored, wait_until};

/// Long enough for values to stay in the log.
const VALUE_BYTES: usize = 200;
/// Between two writes of one writer, to leave the nodes some CPU.
const PAUSE: Duration = Duration::from_millis(10);
/// Writes that must succeed at the beginning and at the end.
const WRITES_MIN: usize = 40;

/// Acknowledged keys, and error replies.
type Outcome = (Vec<String>, Vec<String>);

/// One writer for each of some nodes. They end when this is dropped.
pub(crate) struct Load {
    acknowledged: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<Outcome>>,
}

impl Load {
    /// Writes through the plain port of each node whenever that is open.
    pub(crate) fn start(nodes: &[Node]) -> Self {
        Self::on(nodes.iter().map(|node| node.ports.plain), false)
    }

    /// Writes through the ports of cores, and follows `MOVED`.
    pub(crate) fn of_cluster_clients(nodes: &[Node]) -> Self {
        Self::on(nodes.iter().map(|node| node.ports.core), true)
    }

    fn on(ports: impl Iterator<Item = u16>, follows: bool) -> Self {
        static LOADS: AtomicUsize = AtomicUsize::new(0);
        let load = LOADS.fetch_add(1, Ordering::Relaxed);
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let writer = |port| {
            let count = Arc::downgrade(&acknowledged);
            std::thread::spawn(move || {
                let (mut outcome, mut client) = (Outcome::default(), None);
                for number in (0_u64..).take_while(|_| count.strong_count() > 0) {
                    std::thread::sleep(PAUSE);
                    client = client.or_else(|| Client::connect(port).ok());
                    let Some(connected) = &mut client else { continue };
                    let key = format!("{load}:{port}:{number}");
                    let value = stored::value(&key, 0, VALUE_BYTES);
                    let args = [b"SET", key.as_bytes(), &value];
                    match if follows { follow(connected, &args) } else { connected.call(&args) } {
                        Ok(Reply::Status("OK")) => {
                            outcome.0.push(key);
                            if let Some(count) = count.upgrade() {
                                count.fetch_add(1, Ordering::Relaxed);
                            }
                        }
                        Ok(other) => outcome.1.push(format!("{key}: {}", text(&other))),
                        Err(_) => client = None,
                    }
                }
                outcome
            })
        };
        let load = Self { threads: ports.map(writer).collect(), acknowledged };
        load.wait_for_writes();
        load
    }

    /// Waits until some more writes are acknowledged.
    pub(crate) fn wait_for_writes(&self) {
        let count = || self.acknowledged.load(Ordering::Relaxed);
        let enough = count() + WRITES_MIN;
        wait_until("writes are acknowledged", || count() >= enough);
    }

    /// Stops, and reads every acknowledged write through `node`. Returns the error replies.
    pub(crate) fn check(self, node: &Node) -> Vec<String> {
        self.wait_for_writes();
        drop(self.acknowledged);
        let mut errors = Vec::new();
        for thread in self.threads {
            let (keys, failed) = thread.join().expect("a writer panicked");
            stored::check(node, &keys, 0, VALUE_BYTES);
            errors.extend(failed);
        }
        errors
    }

    /// Like [`Self::check`], where no write may have failed.
    pub(crate) fn check_flawless(self, node: &Node) {
        assert_eq!(self.check(node), [""; 0]);
    }
}

/// Sends a command where it is redirected to, as often as cluster clients do by default.
fn follow(client: &mut Client, args: &[&[u8]]) -> io::Result<Reply> {
    let mut reply = client.call(args)?;
    for _ in 0..16 {
        let Some(target) = text(&reply).strip_prefix("MOVED ").map(str::to_owned) else { break };
        let port = target.rsplit(':').next().and_then(|port| port.parse().ok()).expect(&target);
        let Ok(next) = Client::connect(port) else { break };
        *client = next;
        reply = client.call(args)?;
    }
    Ok(reply)
}
