//! DNS lookups for peers that are configured by name.
//!
//! A name is looked up before each attempt to connect: the name service may be down when a node
//! starts, and a peer may come back at another address. A link gets exactly one answer for each
//! question, with the last known addresses if the lookup fails or hangs. A later result only serves
//! the next question, so it cannot disturb a link that is up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use coracle_ring::{HostName, Waker};

/// Lookups for the links of a core. Links to the same host share them.
pub(super) struct Resolver {
    waker: Waker,
    hosts: BTreeMap<String, Host>,
    /// The links that wait for an answer, of all hosts.
    waiting_count: usize,
}

struct Host {
    name: HostName,
    /// The links that wait for an answer, with their ports.
    waiting: Vec<(usize, u16)>,
    /// The last answer was a failure, which has been logged.
    is_failing: bool,
}

/// The answer to the question of a link.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Resolved {
    pub(super) addresses: Vec<SocketAddr>,
    /// Why the addresses, if any, are those of an earlier lookup.
    pub(super) failure: Option<String>,
}

impl Resolver {
    /// Creates a resolver that wakes the core whenever a lookup has ended.
    pub(super) const fn new(waker: Waker) -> Self {
        Self { waker, hosts: BTreeMap::new(), waiting_count: 0 }
    }

    /// Begins to look up the host of a link.
    pub(super) fn look_up(&mut self, link: usize, host: String, port: u16) {
        let host = self.hosts.entry(host).or_insert_with_key(|host| Host {
            name: HostName::new((host.clone(), 0), self.waker.clone()),
            waiting: Vec::new(),
            is_failing: false,
        });
        host.name.look_up(Instant::now());
        host.waiting.push((link, port));
        self.waiting_count += 1;
    }

    /// Whether any link waits for an answer.
    pub(super) const fn is_asked(&self) -> bool {
        self.waiting_count > 0
    }

    /// A link whose wait is over, and its answer. Call it at each tick too: a lookup that hangs
    /// wakes nobody.
    pub(super) fn next(&mut self) -> Option<(usize, Resolved)> {
        let mut asked = self.hosts.iter_mut().filter(|(_, it)| !it.waiting.is_empty());
        asked.find_map(|(host, Host { name, waiting, is_failing })| {
            let failure = name.poll(Instant::now())?.err();
            let ((link, port), mut addresses) = (waiting.pop()?, name.addresses().to_vec());
            self.waiting_count -= 1;
            addresses.iter_mut().for_each(|address| address.set_port(port));
            if !std::mem::replace(is_failing, failure.is_some())
                && let Some(error) = &failure
            {
                let meanwhile =
                    if addresses.is_empty() { "" } else { ", and its last address is dialled" };
                tracing::warn!(
                    target: "net", host, %error,
                    "cannot look up the host of a peer; it is tried again{meanwhile}"
                );
            }
            Some((link, Resolved { addresses, failure }))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coracle_ring::{Ring, RingConfig};

    use super::*;

    #[test]
    fn each_link_gets_one_answer_with_its_own_port() {
        let mut ring = Ring::new(RingConfig::default()).expect("a ring");
        let mut resolver = Resolver::new(ring.waker());
        resolver.look_up(0, "127.0.0.1".to_owned(), 7);
        resolver.look_up(1, "127.0.0.1".to_owned(), 8);
        // A label has at most 63 letters (RFC 1035, 2.3.4), so no name service is asked.
        resolver.look_up(2, "x".repeat(64), 9);
        let mut answers = BTreeMap::new();
        while answers.len() < 3 {
            ring.wait(Some(Duration::from_secs(60)), &mut Vec::new()).expect("events");
            answers.extend(std::iter::from_fn(|| resolver.next()));
        }
        for (link, port) in [(0, 7), (1, 8)] {
            assert_eq!(answers[&link].addresses, [SocketAddr::from(([127, 0, 0, 1], port))]);
        }
        assert!(answers[&2].addresses.is_empty() && answers[&2].failure.is_some());
        assert_eq!((resolver.next(), resolver.is_asked()), (None, false));
    }
}
