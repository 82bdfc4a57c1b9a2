//! The random choice of pipelines.
//!
//! A pipeline uses several key sets, and each set is checked by itself. The check may have to try
//! every interleaving of the writes that are under way on a set. So each client has a set of its
//! own, which others only read, and writes to shared sets while the interleavings are few.

use coracle_engine::command::{SessionLimits, SessionTag};

use crate::serializability::{Command, Key, Pipeline, Ttl};
use crate::session::Attempt;
use crate::transactions::collection_workload::is_random_pop;
use crate::transactions::key_set::{Collections, Kind};
use crate::transactions::workload::Workload;
use crate::transactions::{Awaited, Request, Shape, Watch};
use crate::world::World;

/// Commands that a connection has under way.
const DEPTH_MAX: usize = 48;
/// Interleavings of the writes that are under way on a shared set.
const INTERLEAVINGS_MAX: u64 = 100;
/// Keys of a client's own set of strings.
const OWN_KEYS: (u64, u64) = (4, 32);
/// With tiny limits, a command on all of them must still fit.
const OWN_KEYS_TINY: (u64, u64) = (6, 10);
/// Timeouts of blocking commands, in milliseconds. A whole connection waits for them.
const TIMEOUTS: &[u32] = &[5, 20, 100];
/// A careless client takes half of its numbers from so far ahead. Those acknowledge the others.
const EARLY_NUMBERS: u64 = 1 << 32;

/// What a pipeline consists of.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// Only `SET`, or plain writes if the keys hold collections.
    Blind,
    /// Only single writes. Some need the old value, and so take longer to apply than others.
    Writes,
    /// Only reads, of a set that another client is writing to.
    Reads,
    /// Single commands, in stretches on one key.
    Stretches,
    /// Single commands.
    Plain,
    /// Also transactions, scripts, `KEYS`, sessions and blocking commands.
    Any,
}

impl World {
    /// Draws a pipeline, and sends it behind what the client has under way.
    pub(super) fn send_pipeline(&mut self, client: usize, only_reads: bool) {
        use Style::{Any, Blind, Plain, Reads, Stretches, Writes};
        let style =
            *self.rng.pick(&[Blind, Blind, Writes, Reads, Reads, Stretches, Plain, Any, Any]);
        // A single node overlaps the writes of a pipeline.
        let is_overlapped = self.plan.nodes == 1 && self.rng.chance(0.2);
        let style = if only_reads {
            Reads
        } else if is_overlapped {
            Blind
        } else {
            style
        };
        let (longest, contention) =
            (*self.rng.pick(&[4, 10, 16, 40]), *self.rng.pick(&[0.0, 0.0, 0.2, 0.8]));
        let room = DEPTH_MAX.saturating_sub(self.pipelines.clients[client].sent.len());
        let own = self.own_set(client);
        let usual = if style == Reads { self.busy_set(client).unwrap_or(own) } else { own };
        let (mut set, mut key) = (usual, 0);
        let is_careless = self.pipeline_plan().has_careless_sessions;
        for _ in 0..room.min(self.rng.between(2, longest) as usize) {
            if style != Stretches || self.rng.chance(0.2) {
                set = if self.rng.chance(contention) { self.shared_set() } else { usual };
                key = self.rng.below(self.transactions.sets[set].names.len() as u64) as Key;
            }
            if style != Reads && set != own && !self.may_contend(client, set) {
                (set, key) = (own, key % self.transactions.sets[own].names.len());
            }
            if style == Any && self.rng.chance(0.1) && self.use_watch(client, set) {
                continue;
            }
            let mut request = self.workload(set).pipelined(style, key, set == own);
            if (style == Any || is_careless) && self.rng.chance(0.1) {
                self.use_session(client, &mut request);
            }
            self.send_pipelined(client, request);
        }
        self.counters.calls += 1;
    }

    fn send_pipelined(&mut self, client: usize, mut request: Request) {
        // The choices of several pops without an answer would multiply.
        let pops = |it: &Request| it.transaction.commands.iter().any(is_random_pop);
        if pops(&request) && self.pipelines.clients[client].requests().any(pops) {
            return;
        }
        request.transaction.call_ns = self.moment();
        request.transaction.pipeline = Some(Pipeline::of(self.connection(client).number));
        let tag = request.once.map(|(id, number)| {
            let oldest = self.pipelines.clients[client].requests().find_map(|it| it.once);
            let acknowledged = oldest.map_or(number, |(_, oldest)| oldest.min(number)) - 1;
            SessionTag { client: id, number, acknowledged, limits: SessionLimits::default() }
        });
        let attempt = request.attempt(&self.transactions.sets[request.set], tag);
        self.submit(client, &attempt, Awaited::Request(Box::new(request)));
    }

    /// Sends a `WATCH` and a read, or the transaction that follows them. Returns whether it has.
    fn use_watch(&mut self, client: usize, set: usize) -> bool {
        let state = &mut self.pipelines.clients[client];
        if let Some(watch) = state.watch.take_if(|watch| watch.seen.is_some()) {
            let is_usable = Some(watch.set) == state.own_set
                || (self.transactions.in_use.contains(&watch.set)
                    && self.may_contend(client, watch.set));
            let request = self.watched_request(watch).filter(|_| is_usable);
            return request.map(|request| self.send_pipelined(client, request)).is_some();
        }
        let is_watching = state.watch.is_some()
            || state.sent.iter().any(|sent| matches!(sent.awaited, Awaited::Versions));
        if is_watching || !self.transactions.sets[set].may_watch() {
            return false;
        }
        let keys = self.workload(set).keys();
        self.submit(client, &self.transactions.sets[set].watch(&keys), Awaited::Versions);
        let read = self.workload(set).read_watched(&keys);
        self.send_pipelined(client, read);
        self.pipelines.clients[client].watch =
            Some(Watch { set, keys, versions: None, seen: None });
        true
    }

    /// Gives a write the next number of the client's session, or asks for a session.
    fn use_session(&mut self, client: usize, request: &mut Request) {
        let is_early = self.pipeline_plan().has_careless_sessions && self.rng.chance(0.5);
        match &mut self.pipelines.clients[client].session {
            Some((id, last)) if request.fits_session() => {
                *last += 1;
                request.once = Some((*id, *last + u64::from(is_early) * EARLY_NUMBERS));
            }
            Some(_) => {}
            None => self.submit(client, &Attempt::plain(&[b"KV.SESSION"]), Awaited::SessionId),
        }
    }

    /// A client leaves its set at the first unknown outcome, so that the last reads show what has
    /// become of that pipeline.
    fn own_set(&mut self, client: usize) -> usize {
        let is_known = |&set: &usize| self.transactions.sets[set].unknown_count() == 0;
        let kept = self.pipelines.clients[client].own_set.filter(is_known);
        let set = kept.unwrap_or_else(|| match self.rng.below(6) {
            0..3 if self.plan.collections.is_some() => self.new_set(),
            0 => self.add_set(Kind::Expiring, (3, 5)),
            _ if self.pipeline_plan().has_tiny_limits => {
                self.add_set(Kind::Registers, OWN_KEYS_TINY)
            }
            _ => self.add_set(Kind::Registers, OWN_KEYS),
        });
        *self.pipelines.clients[client].own_set.insert(set)
    }

    /// The hot counters, or a set that clients in bucket order use too.
    fn shared_set(&mut self) -> usize {
        if self.rng.chance(0.6) {
            return self.set_in_use();
        }
        let kept = self.pipelines.counters.filter(|&it| !self.transactions.sets[it].is_used_up());
        let set = kept.unwrap_or_else(|| self.add_set(Kind::Counters, (2, 4)));
        *self.pipelines.counters.insert(set)
    }

    /// The set of a random write that another client has under way.
    fn busy_set(&mut self, client: usize) -> Option<usize> {
        let others = self.pipelines.clients.iter().enumerate().filter(|(at, _)| *at != client);
        let writes = others.flat_map(|(_, it)| it.requests()).filter(|it| it.transaction.writes());
        let sets: Vec<_> = writes.map(|request| request.set).collect();
        (!sets.is_empty()).then(|| *self.rng.pick(&sets))
    }

    /// Whether the check of a shared set stays cheap with one more write of this client.
    fn may_contend(&self, client: usize, set: usize) -> bool {
        let counts = self.pipelines.clients.iter().enumerate().map(|(at, other)| {
            let writes = other.requests().filter(|it| it.set == set && it.transaction.writes());
            writes.count() as u64 + u64::from(at == client)
        });
        let set = &self.transactions.sets[set];
        // Clients in bucket order have about one more.
        let counts = counts.chain([set.unknown_count() as u64, 1]);
        match set.kind {
            // Increments commute, so only the length of each prefix matters.
            Kind::Counters => counts.map(|it| it + 1).product::<u64>() <= 20 * INTERLEAVINGS_MAX,
            _ => interleavings(counts) <= INTERLEAVINGS_MAX,
        }
    }
}

/// The number of ways to merge sequences of these lengths, or some number beyond any limit.
fn interleavings(lengths: impl Iterator<Item = u64>) -> u64 {
    let steps = lengths.flat_map(|length| 1..=length).zip(1..);
    steps.fold(1, |ways: u64, (own, all)| ways.saturating_mul(all) / own)
}

impl Workload<'_> {
    /// One request of a pipeline. It is on `key`, if it is a command on one string.
    fn pipelined(&mut self, style: Style, key: Key, is_own: bool) -> Request {
        let reads = match style {
            Style::Reads => true,
            Style::Blind | Style::Writes => false,
            _ => self.rng.chance(0.4),
        };
        let is_rare = style == Style::Any && self.rng.chance(0.06);
        let command = match self.set.kind {
            // `KEYS` is no snapshot, so only the one writer of a set knows what it must show.
            Kind::Registers if is_rare && is_own => {
                let shape = *self.rng.pick(&[Shape::Alone, Shape::Script, Shape::Script]);
                return Request::new(self.at, shape, vec![Command::List(self.set.all())]);
            }
            Kind::Collections(set @ Collections { are_queues: true, .. }) if is_rare => {
                return self.blocking_request(set, TIMEOUTS);
            }
            _ if style == Style::Any && self.rng.chance(0.6) => return self.request(),
            Kind::Collections(set) if reads => self.collection_look(set),
            Kind::Collections(set) if set.are_queues => self.push(set),
            Kind::Collections(set) => self.collection_write(set),
            _ if reads && style != Style::Stretches && self.rng.chance(0.2) => self.look(),
            _ if reads => Command::Get(key),
            Kind::Bank | Kind::Locks => return self.request(),
            Kind::Counters => Command::Incr(key, 1),
            _ if style == Style::Blind => Command::Set(key, self.value(), Ttl::None),
            _ => match self.rng.below(10) {
                0 if matches!(style, Style::Plain | Style::Any) => {
                    let keys = self.keys();
                    Command::MSet(self.pairs(keys))
                }
                1..4 => Command::Incr(key, 1),
                4 => Command::Del(vec![key]),
                5 => Command::Expire(key, Ttl::Long),
                _ => Command::Set(key, self.value(), self.ttl()),
            },
        };
        Request::new(self.at, Shape::Alone, vec![command])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleavings_are_multinomial_coefficients() {
        let cases: &[(&[u64], u64)] = &[(&[], 1), (&[40, 0], 1), (&[40, 1], 41), (&[2, 2, 2], 90)];
        for &(lengths, want) in cases {
            assert_eq!(interleavings(lengths.iter().copied()), want, "{lengths:?}");
        }
        assert!(interleavings([48; 5].into_iter()) > INTERLEAVINGS_MAX);
    }
}
