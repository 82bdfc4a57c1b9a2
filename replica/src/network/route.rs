//! Where to dial a member next. While its name cannot be looked up, the known addresses are used.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Instant;

use coracle_ring::{HostName, Waker};

/// The socket addresses behind one host name and port.
pub(super) struct Route {
    name: HostName,
    is_waiting: bool,
    /// Number of attempts since the last one that worked; selects among the addresses.
    attempts: usize,
    dialled: Option<SocketAddr>,
    /// The address that worked last.
    proven: Option<SocketAddr>,
}

impl Route {
    pub(super) fn new(name: impl ToSocketAddrs + Send + Sync + 'static, waker: Waker) -> Self {
        let name = HostName::new(name, waker);
        Self { name, is_waiting: false, attempts: 0, dialled: None, proven: None }
    }

    /// The address to dial now, or why there is none. `None` while a lookup is waited for.
    pub(super) fn next(&mut self, now: Instant) -> Option<Result<SocketAddr, String>> {
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.name.look_up(now);
        }
        let outcome = self.name.poll(now)?;
        self.is_waiting = false;
        let mut known = self.name.addresses().to_vec();
        known.sort_by_key(|&address| Some(address) != self.proven);
        match outcome {
            Err(why) if known.is_empty() => return Some(Err(why)),
            Err(_) => known.extend(self.proven.filter(|proven| !known.contains(proven))),
            Ok(()) => {}
        }
        self.dialled = Some(known[self.attempts % known.len()]);
        self.attempts += 1;
        self.dialled.map(Ok)
    }

    /// Records that the member has answered at the address that was dialled last.
    pub(super) const fn worked(&mut self) {
        (self.proven, self.attempts) = (self.dialled, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use coracle_ring::{Ring, RingConfig};

    use super::*;

    /// Its addresses differ in their ports. A lookup hangs while the test holds the lock.
    struct Name(Arc<Mutex<Vec<u16>>>);

    impl ToSocketAddrs for Name {
        type Iter = std::vec::IntoIter<SocketAddr>;

        fn to_socket_addrs(&self) -> io::Result<Self::Iter> {
            let ports = self.0.lock().unwrap();
            Ok(Vec::from_iter(ports.iter().map(|&port| ([127, 0, 0, 1], port).into())).into_iter())
        }
    }

    #[test]
    fn known_addresses_are_dialled_while_lookups_fail_or_hang() {
        let (mut ring, ports) = (Ring::new(RingConfig::default()).unwrap(), Arc::default());
        let (mut route, now) = (Route::new(Name(Arc::clone(&ports)), ring.waker()), Instant::now());
        let steps: &[(&str, &[u16], Option<u16>)] = &[
            ("never found", &[], None),
            ("the first address", &[1, 2], Some(1)),
            ("the second, which works", &[1, 2], Some(2)),
            ("an outage", &[], Some(2)),
            ("a wrong answer", &[3], Some(3)),
            ("an outage after it", &[], Some(2)),
            ("a move", &[4], Some(4)),
        ];
        for &(what, found, want) in steps {
            *ports.lock().unwrap() = found.to_vec();
            let next = loop {
                if let Some(next) = route.next(now) {
                    break next;
                }
                ring.wait(None, &mut Vec::new()).unwrap();
            };
            assert_eq!(next.ok().map(|it| it.port()), want, "{what}");
            if matches!(want, Some(2 | 4)) {
                route.worked();
            }
        }
        let _hanging = ports.lock().unwrap();
        assert_eq!(route.next(now), None);
        assert_eq!(route.next(now + Duration::from_secs(1)).unwrap().unwrap().port(), 4);
    }
}
