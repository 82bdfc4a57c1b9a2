//! DNS lookups for peers that are configured by name.
//!
//! A name is looked up before each attempt to connect: the name service may be down when a node
//! starts, and a peer may come back at another address. As a lookup may take seconds, each has a
//! thread of its own.

use std::collections::HashSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::mpsc::{Receiver, Sender, channel};

use coracle_ring::Waker;

/// The number of a link, and the result of the lookup for it.
type Found = (usize, io::Result<Vec<SocketAddr>>);

/// Lookups for the links of a core.
pub(super) struct Resolver {
    waker: Waker,
    results: (Sender<Found>, Receiver<Found>),
    /// Links whose last lookup failed.
    failed: HashSet<usize>,
}

impl Resolver {
    /// Creates a resolver that wakes the core whenever a lookup has ended.
    pub(super) fn new(waker: Waker) -> Self {
        Self { waker, results: channel(), failed: HashSet::new() }
    }

    /// Begins to look up the host of a link.
    pub(super) fn look_up(&self, link: usize, host: String, port: u16) {
        let (waker, done) = (self.waker.clone(), self.results.0.clone());
        let look_up = move || {
            let found = (host.as_str(), port).to_socket_addrs().and_then(|found| {
                let none = || io::Error::new(io::ErrorKind::NotFound, "the name has no address");
                let found: Vec<_> = found.collect();
                if found.is_empty() { Err(none()) } else { Ok(found) }
            });
            // The receiver is gone once the event loop has ended.
            let _ = done.send((link, found));
            waker.wake();
        };
        if let Err(error) = std::thread::Builder::new().name("names".to_owned()).spawn(look_up) {
            let _ = self.results.0.send((link, Err(error)));
        }
    }

    /// A lookup that has ended, and whether its link begins or ceases to fail with it.
    pub(super) fn next(&mut self) -> Option<(Found, bool)> {
        let found = self.results.1.try_recv().ok()?;
        let has_changed = match found.1 {
            Ok(_) => self.failed.remove(&found.0),
            Err(_) => self.failed.insert(found.0),
        };
        Some((found, has_changed))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coracle_ring::{Event, Ring, RingConfig};

    use super::*;

    /// Lookups of good and bad names end, each with a wake-up, and a failure counts as a change
    /// once.
    #[test]
    fn lookups_wake_the_core() {
        let mut ring = Ring::new(RingConfig::default()).expect("a ring");
        let mut resolver = Resolver::new(ring.waker());
        let mut ask = |link: usize, host: &str| {
            resolver.look_up(link, host.to_owned(), 7);
            loop {
                let mut events = Vec::new();
                ring.wait(Some(Duration::from_secs(60)), &mut events).expect("events");
                if let Some(((of, found), has_changed)) = resolver.next() {
                    assert_eq!(of, link);
                    return (found.map_err(drop), has_changed);
                }
                assert!(events.iter().any(|event| matches!(event, Event::Woken)), "{events:?}");
            }
        };
        let here = || Ok(vec![SocketAddr::from(([127, 0, 0, 1], 7))]);
        assert_eq!(ask(3, "127.0.0.1"), (here(), false));
        // A label has at most 63 letters (RFC 1035, 2.3.4), so no name service is asked.
        let bad = "x".repeat(64);
        assert_eq!(ask(3, &bad), (Err(()), true));
        assert_eq!(ask(3, &bad), (Err(()), false));
        assert_eq!(ask(3, "127.0.0.1"), (here(), true));
    }
}
