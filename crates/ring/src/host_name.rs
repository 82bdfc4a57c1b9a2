//! Name lookups for an event loop, which must neither block on them nor depend on them.

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::waker::Waker;

/// How long a lookup is waited for if an earlier one has found addresses.
const PATIENCE: Duration = Duration::from_millis(250);
/// The same without any: the caller may have another name to try.
const PATIENCE_FIRST: Duration = Duration::from_secs(2);
/// A lookup that hangs cannot be cancelled, so another one begins beside it after this time,
/// multiplied by the number of those that hang.
const OVERTAKE_AFTER: Duration = Duration::from_secs(5);
const THREADS_MAX: usize = 4;

type Found = io::Result<Vec<SocketAddr>>;

/// A name whose addresses are looked up on at most four threads, and stay known while later lookups
/// fail or hang. Dropping it waits for no lookup.
///
/// Before each connection, call [`Self::look_up`], then [`Self::poll`] at each wake-up and tick
/// until it has a result, and then dial [`Self::addresses`], whatever that result is.
pub struct HostName {
    resolve: Arc<dyn Fn() -> Found + Send + Sync>,
    waker: Waker,
    /// Oldest first.
    running: Vec<Lookup>,
    /// Number of the newest lookup, from 1.
    newest: u64,
    /// Why the newest lookup has failed, once it has ended.
    failure: Option<String>,
    addresses: Vec<SocketAddr>,
    /// Number of the lookup that has found `addresses`.
    found_by: u64,
}

struct Lookup {
    number: u64,
    began: Instant,
    result: Receiver<Found>,
}

impl HostName {
    /// A name that has not been looked up yet. `waker` is called whenever a lookup ends.
    pub fn new(name: impl ToSocketAddrs + Send + Sync + 'static, waker: Waker) -> Self {
        let resolve = Arc::new(move || name.to_socket_addrs().map(Iterator::collect));
        let (running, addresses) = (Vec::new(), Vec::new());
        Self { resolve, waker, running, newest: 0, failure: None, addresses, found_by: 0 }
    }

    /// Begins a lookup, unless a recent one is under way.
    pub fn look_up(&mut self, now: Instant) {
        self.collect();
        let count = self.running.len();
        let is_recent = |waited| waited < OVERTAKE_AFTER * count as u32;
        if count == THREADS_MAX || self.waited(now).is_some_and(is_recent) {
            return;
        }
        let (resolve, waker) = (Arc::clone(&self.resolve), self.waker.clone());
        let (done, result) = channel();
        let work = move || {
            if done.send(resolve()).is_ok() {
                waker.wake();
            }
        };
        self.newest += 1;
        match thread::Builder::new().name("names".to_owned()).spawn(work) {
            Ok(_) => self.running.push(Lookup { number: self.newest, began: now, result }),
            Err(error) => self.failure = Some(error.to_string()),
        }
    }

    /// The outcome of the newest lookup, or `None` while it is worth waiting for: 250 ms, or 2 s if
    /// no address is known. The error says why [`Self::addresses`] may be outdated.
    pub fn poll(&mut self, now: Instant) -> Option<Result<(), String>> {
        self.collect();
        let patience = if self.addresses.is_empty() { PATIENCE_FIRST } else { PATIENCE };
        match self.waited(now) {
            Some(waited) if waited < patience => None,
            Some(_) => Some(Err("the name service does not answer in time".to_owned())),
            None => Some(self.failure.clone().map_or(Ok(()), Err)),
        }
    }

    /// The result of the newest lookup that has found any address, however late.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The age of the newest lookup, unless it has ended.
    fn waited(&self, now: Instant) -> Option<Duration> {
        self.running.last().filter(|it| it.number == self.newest).map(|it| now - it.began)
    }

    fn collect(&mut self) {
        self.running.retain(|lookup| {
            let failure = match lookup.result.try_recv() {
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => Some("the lookup has panicked".to_owned()),
                Ok(Err(error)) => Some(error.to_string()),
                Ok(Ok(found)) if found.is_empty() => Some("the name has no address".to_owned()),
                Ok(Ok(found)) => {
                    if lookup.number > self.found_by {
                        (self.addresses, self.found_by) = (found, lookup.number);
                    }
                    None
                }
            };
            if lookup.number == self.newest {
                self.failure = failure;
            }
            false
        });
    }
}

impl fmt::Debug for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostName").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::Sender;

    use super::*;
    use crate::{Ring, RingConfig};

    /// A name service whose lookups wait until the test answers them.
    struct Service(Sender<Sender<Found>>);

    impl ToSocketAddrs for Service {
        type Iter = std::vec::IntoIter<SocketAddr>;

        fn to_socket_addrs(&self) -> io::Result<Self::Iter> {
            let (reply, answer) = channel();
            let _ = self.0.send(reply);
            answer.recv().map_err(io::Error::other)?.map(Vec::into_iter)
        }
    }

    struct Fixture {
        ring: Ring,
        name: HostName,
        questions: Receiver<Sender<Found>>,
    }

    impl Fixture {
        fn new() -> Self {
            let (ring, (asked, questions)) = (Ring::new(RingConfig::default()).unwrap(), channel());
            Self { name: HostName::new(Service(asked), ring.waker()), ring, questions }
        }

        fn ask(&mut self, now: Instant) -> Sender<Found> {
            self.name.look_up(now);
            self.questions.recv_timeout(Duration::from_secs(60)).expect("a lookup begins")
        }

        fn answer(&mut self, question: &Sender<Found>, found: Found) {
            question.send(found).unwrap();
            let mut events = Vec::new();
            while events.is_empty() {
                self.ring.wait(None, &mut events).unwrap();
            }
        }
    }

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 7))]
    }

    #[test]
    fn addresses_outlive_failed_lookups() {
        let (mut it, now) = (Fixture::new(), Instant::now());
        let down = || Err(io::Error::other("down"));
        let steps = [
            (down(), Err("down"), vec![]),
            (Ok(at(1)), Ok(()), at(1)),
            (down(), Err("down"), at(1)),
            (Ok(vec![]), Err("the name has no address"), at(1)),
            (Ok(at(2)), Ok(()), at(2)),
        ];
        for (found, outcome, known) in steps {
            let question = it.ask(now);
            assert_eq!(it.name.poll(now), None);
            it.answer(&question, found);
            assert_eq!(it.name.poll(now), Some(outcome.map_err(str::to_owned)));
            assert_eq!(it.name.addresses(), known);
        }
    }

    #[test]
    fn a_late_answer_counts_unless_a_newer_one_came_first() {
        let (mut it, now) = (Fixture::new(), Instant::now());
        let slow = it.ask(now);
        assert_eq!(it.name.poll(now + PATIENCE), None, "there is nothing to dial");
        let now = now + PATIENCE_FIRST;
        assert!(matches!(it.name.poll(now), Some(Err(_))));
        it.answer(&slow, Ok(at(1)));
        let hanging = it.ask(now);
        assert!(matches!(it.name.poll(now + PATIENCE), Some(Err(_))));
        assert_eq!(it.name.addresses(), at(1));
        let now = now + OVERTAKE_AFTER;
        for (question, found) in [(it.ask(now), at(2)), (hanging, at(1))] {
            it.answer(&question, Ok(found));
            assert_eq!(it.name.poll(now), Some(Ok(())));
            assert_eq!(it.name.addresses(), at(2));
        }
    }

    #[test]
    fn lookups_that_hang_take_few_threads() {
        let (mut it, now) = (Fixture::new(), Instant::now());
        (0..1000).for_each(|seconds| it.name.look_up(now + Duration::from_secs(seconds)));
        let began: Vec<_> = it.name.running.iter().map(|it| (it.began - now).as_secs()).collect();
        assert_eq!(began, [0, 5, 15, 30]);
    }
}
