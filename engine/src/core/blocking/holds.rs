//! The holds of one core's clients, and its search for those that nobody renews
//! (`docs/internals/failover.md`).
//!
//! An element is always queued, held or acknowledged. So whatever is late or lost here can repeat
//! an element, but not lose one. No clocks of different cores are compared.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use crate::command::Command;
use crate::command::holds::{self, COUNTS_FAILURES, Counter, EXCUSES, HoldId};
use crate::planted::{Bug, planted};
use crate::{ClientId, RedeliveryCounts, Reply, Token, WallMillis};

/// The time between two visits to a queue.
const PERIOD_MS: u64 = 1000;
/// Visits between two renewals of a hold.
const RENEWAL_VISITS: u64 = 2;
/// An element returns after so many reads of an unchanged counter.
const UNCHANGED_READS: u32 = 10;
/// A queue is watched for so many visits after its last pop.
const WATCHED_VISITS: u64 = 60;
/// With so many requests in flight, all but the acknowledgements of single holds wait.
const REQUESTS_MAX: usize = 512;
/// Holds of one renewal or acknowledgement.
const IDS_MAX: usize = 128;
/// Counters that are remembered of one queue. Further ones get their turn when those are gone.
const COUNTERS_MAX: usize = 1 << 16;
/// Bytes of an id or a counter. Clients can write anything into the hash.
const FIELD_BYTES_MAX: usize = 64;
/// Bytes accounted for a queue, beside its key.
const QUEUE_BYTES: usize = 512;
/// The same for a hold.
const HOLD_BYTES: usize = 192;

/// An element that a client has got.
#[derive(Clone, Debug)]
pub(super) struct Hold {
    pub(super) queue: Arc<[u8]>,
    pub(super) id: HoldId,
}

/// A client with holds, and what it has done since the pop of the last one.
#[derive(Debug)]
pub(super) struct Holder {
    /// Oldest first, and at least one.
    holds: VecDeque<Hold>,
    /// See [`crate::Core::set_unread_elements`].
    pub(super) unread: usize,
    /// Its node sends clients away, and has asked for these holds to be excused.
    is_excused: bool,
    pub(super) pop: Token,
    pub(super) has_written: bool,
    pub(super) has_failed: bool,
}

/// The counter of each hold, and how often it was read unchanged.
type Counters = BTreeMap<HoldId, (Box<[u8]>, u32)>;

#[derive(Debug, Default)]
struct Queue {
    visits: u64,
    watched_until: u64,
    /// The blocked pops that name it.
    waiters: usize,
    /// The holds of clients here, each with the visit of its next renewal.
    live: BTreeMap<HoldId, u64>,
    /// Acknowledged holds that may still exist.
    acknowledged: BTreeSet<HoldId>,
    counters: Counters,
    is_being_read: bool,
    /// The read under way also removes stale counts of failures.
    is_being_tidied: bool,
}

#[derive(Debug)]
enum Request {
    Acknowledge(Vec<HoldId>),
    Renew,
    Excuse,
    /// With the counters of the earlier pages.
    Read(Counters),
    Requeue,
    Bury,
    ForgetFailures,
}

/// The requests in flight by their numbers, and those that are still to be routed.
#[derive(Debug, Default)]
struct Requests {
    last_number: u64,
    open: BTreeMap<u64, (Arc<[u8]>, Request)>,
    unsent: Vec<(u64, Command)>,
}

impl Requests {
    fn send(&mut self, queue: &Arc<[u8]>, request: Request, command: Command) {
        self.last_number += 1;
        self.open.insert(self.last_number, (Arc::clone(queue), request));
        self.unsent.push((self.last_number, command));
    }

    fn acknowledge(&mut self, queue: &Arc<[u8]>, ids: &[HoldId], at: WallMillis) {
        for ids in ids.chunks(IDS_MAX) {
            self.send(
                queue,
                Request::Acknowledge(ids.to_vec()),
                holds::acknowledge(queue, ids, at),
            );
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::core) struct Holds {
    /// See [`crate::Core::set_delivery_limit`].
    pub(super) delivery_limit: u32,
    /// In place of [`PERIOD_MS`], for tests.
    pub(super) period_ms: Option<u64>,
    holders: BTreeMap<ClientId, Holder>,
    queues: BTreeMap<Arc<[u8]>, Queue>,
    /// All queues, each with the boot clock at its last visit, oldest first.
    schedule: VecDeque<(u64, Arc<[u8]>)>,
    requests: Requests,
    pub(super) bytes: usize,
    counts: RedeliveryCounts,
}

impl Holds {
    /// Watches a queue while a pop waits for it, and for a while after [`Self::unwatch`].
    pub(super) fn watch(&mut self, key: &[u8], now_ms: u64) -> Arc<[u8]> {
        let key = self.queues.get_key_value(key).map_or_else(|| key.into(), |it| Arc::clone(it.0));
        let queue = self.queues.entry(Arc::clone(&key)).or_insert_with(|| {
            self.bytes += QUEUE_BYTES + key.len();
            self.schedule.push_back((now_ms, Arc::clone(&key)));
            Queue::default()
        });
        queue.waiters += 1;
        key
    }

    pub(super) fn unwatch(&mut self, key: &[u8]) {
        let queue = self.queue(key);
        (queue.waiters, queue.watched_until) = (queue.waiters - 1, queue.visits + WATCHED_VISITS);
    }

    /// Renews a hold from now on. Its queue is watched.
    pub(super) fn add(&mut self, client: ClientId, pop: Token, hold: Hold) {
        let queue = self.queue(&hold.queue);
        queue.live.insert(hold.id.clone(), queue.visits + RENEWAL_VISITS);
        self.counts.held += 1;
        self.counts.holds += 1;
        self.bytes += HOLD_BYTES;
        let mut holds = self.holders.remove(&client).map(|it| it.holds).unwrap_or_default();
        holds.push_back(hold);
        let (unread, is_excused, has_written, has_failed) = Default::default();
        self.holders
            .insert(client, Holder { holds, unread, is_excused, pop, has_written, has_failed });
    }

    #[inline]
    pub(super) fn holder(&mut self, client: ClientId) -> Option<&mut Holder> {
        self.holders.get_mut(&client)
    }

    /// The number of a client's holds.
    pub(super) fn len_of(&self, client: ClientId) -> usize {
        self.holders.get(&client).map_or(0, |it| it.holds.len())
    }

    pub(super) fn last_pop(&self, client: ClientId) -> Option<Token> {
        self.holders.get(&client).map(|it| it.pop)
    }

    /// Stops renewing the holds of a client, so that their elements return.
    pub(super) fn abandon(&mut self, client: ClientId) {
        self.release(client, 0);
    }

    /// Ends the holds that a client can have read. Each visit tries to delete them, until
    /// [`Self::deleted`].
    pub(super) fn acknowledge(&mut self, client: ClientId) -> Vec<Hold> {
        let holder = self.holder(client).filter(|_| !planted(Bug::UnreadReplyAcknowledged));
        let unread = holder.map_or(0, |it| it.unread);
        let ended = self.release(client, unread);
        for hold in &ended {
            self.queue(&hold.queue).acknowledged.insert(hold.id.clone());
        }
        ended
    }

    /// Takes the holds of a client, except for the `kept` newest ones.
    fn release(&mut self, client: ClientId, kept: usize) -> Vec<Hold> {
        let Some(Holder { holds, .. }) = self.holder(client) else { return Vec::new() };
        let ended: Vec<_> = holds.drain(..holds.len().saturating_sub(kept)).collect();
        if holds.is_empty() {
            self.holders.remove(&client);
        }
        for hold in &ended {
            self.queue(&hold.queue).live.remove(&hold.id);
        }
        self.counts.holds -= ended.len() as u64;
        self.bytes -= HOLD_BYTES * ended.len();
        ended
    }

    /// Tries at once to delete acknowledged holds.
    pub(super) fn delete(&mut self, ended: impl IntoIterator<Item = Hold>, at: WallMillis) {
        for (queue, ids) in by_queue(ended) {
            self.requests.acknowledge(&queue, &ids, at);
        }
    }

    /// Tries once for each hold to keep it from counting as a failed delivery.
    pub(super) fn excuse(&mut self, at: WallMillis) {
        let mut due = Vec::new();
        for holder in self.holders.values_mut().filter(|it| !it.is_excused) {
            holder.is_excused = true;
            due.extend(holder.holds.iter().cloned());
        }
        for (queue, ids) in by_queue(due) {
            for ids in ids.chunks(IDS_MAX) {
                self.requests.send(&queue, Request::Excuse, holds::renew(&queue, ids, EXCUSES, at));
            }
        }
    }

    pub(super) fn deleted(&mut self, hold: &Hold) {
        self.queue(&hold.queue).acknowledged.remove(&hold.id);
    }

    /// Whether an acknowledgement or an excuse is still to be stored.
    pub(super) fn has_unstored(&self) -> bool {
        self.queues.values().any(|queue| !queue.acknowledged.is_empty())
            || self.requests.open.values().any(|it| matches!(it.1, Request::Excuse))
    }

    pub(in crate::core) const fn counts(&self) -> RedeliveryCounts {
        self.counts
    }

    pub(super) const fn has_unsent(&self) -> bool {
        !self.requests.unsent.is_empty()
    }

    /// The commands to route, each with the number for [`Self::answered`].
    pub(super) fn take_unsent(&mut self) -> Vec<(u64, Command)> {
        mem::take(&mut self.requests.unsent)
    }

    /// Visits the queues that are due. `looks_empty` guesses that a key is missing.
    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        at: WallMillis,
        looks_empty: impl Fn(&[u8]) -> bool,
    ) {
        let period_ms = self.period_ms.unwrap_or(PERIOD_MS);
        while self.requests.open.len() < REQUESTS_MAX
            && let Some((_, key)) = self.schedule.pop_front_if(|it| it.0 + period_ms <= now_ms)
        {
            if self.visit(&key, at, &looks_empty) {
                self.schedule.push_back((now_ms, key));
            } else {
                self.queues.remove(&key);
                self.bytes -= QUEUE_BYTES + key.len();
            }
        }
    }

    /// Returns whether the queue is still needed.
    fn visit(
        &mut self,
        key: &Arc<[u8]>,
        at: WallMillis,
        looks_empty: impl Fn(&[u8]) -> bool,
    ) -> bool {
        let queue = self.queues.get_mut(key).expect("a scheduled queue exists");
        queue.visits += 1;
        let acknowledged: Vec<_> = queue.acknowledged.iter().cloned().collect();
        self.requests.acknowledge(key, &acknowledged, at);
        let mut due = Vec::new();
        for (id, visit) in queue.live.iter_mut().filter(|it| *it.1 <= queue.visits) {
            *visit = queue.visits + RENEWAL_VISITS;
            due.push(id.clone());
        }
        for ids in due.chunks(IDS_MAX) {
            self.requests.send(key, Request::Renew, holds::renew(key, ids, 0, at));
        }
        let is_watched = queue.waiters > 0 || queue.visits <= queue.watched_until;
        // Idle workers should cost no reads, but a replica that is far behind must not hide holds.
        let is_guess_checked = queue.visits.is_multiple_of(UNCHANGED_READS.into());
        if is_watched
            && !queue.is_being_read
            && (is_guess_checked
                || !queue.counters.is_empty()
                || !looks_empty(&holds::holds_key(key)))
        {
            (queue.is_being_read, queue.is_being_tidied) = (true, is_guess_checked);
            self.requests.send(
                key,
                Request::Read(Counters::new()),
                holds::read_counters(key, 0, at),
            );
        }
        is_watched || queue.is_being_read || !queue.live.is_empty() || !acknowledged.is_empty()
    }

    /// Takes the reply to a request. Without one, a later visit makes up for it. `limit` is the
    /// delivery limit in force.
    pub(super) fn answered(
        &mut self,
        number: u64,
        reply: Option<&Reply>,
        limit: Option<u32>,
        at: WallMillis,
    ) {
        let (key, request) = self.requests.open.remove(&number).expect("it is answered once");
        match (request, self.queues.get_mut(&key)) {
            (Request::Acknowledge(ids), Some(queue)) if reply.is_some() => {
                ids.iter().for_each(|id| _ = queue.acknowledged.remove(id));
            }
            (Request::Read(counters), _) => self.take_page(&key, counters, reply, limit, at),
            (Request::Requeue, _) if reply == Some(&Reply::Integer(1)) => self.counts.requeued += 1,
            (Request::Bury, _) if reply == Some(&Reply::Integer(1)) => self.counts.dead += 1,
            _ => {}
        }
    }

    fn take_page(
        &mut self,
        key: &Arc<[u8]>,
        mut read: Counters,
        page: Option<&Reply>,
        limit: Option<u32>,
        at: WallMillis,
    ) {
        let queue = self.queues.get_mut(key).expect("a queue stays while it is read");
        let Some((cursor, counters)) = page.and_then(holds::parse_counters) else {
            queue.is_being_read = false;
            return;
        };
        let mut returned = Vec::new();
        for [field, counter] in counters {
            if queue.is_being_tidied
                && holds::is_failures_field(field)
                && field.len() <= FIELD_BYTES_MAX
            {
                returned.push(field);
            }
            let Some(id) = holds::counted_id(field) else { continue };
            let is_own = queue.live.contains_key(id) || queue.acknowledged.contains(id);
            if is_own || id.len().max(counter.len()) > FIELD_BYTES_MAX {
                continue;
            }
            let same = queue.counters.get(id).filter(|(old, _)| **old == *counter);
            let reads = same.map_or(1, |(_, reads)| reads.saturating_add(1));
            read.insert(id.into(), (counter.into(), reads));
            if reads >= UNCHANGED_READS && self.requests.open.len() < REQUESTS_MAX {
                let (request, command) = end_abandoned(key, [id, counter], limit, at);
                self.requests.send(key, request, command);
            }
        }
        if !returned.is_empty() && self.requests.open.len() < REQUESTS_MAX {
            let command = holds::forget_failures(key, &returned, at);
            self.requests.send(key, Request::ForgetFailures, command);
        }
        if cursor == 0 || read.len() >= COUNTERS_MAX {
            (queue.counters, queue.is_being_read) = (read, false);
        } else {
            self.requests.send(key, Request::Read(read), holds::read_counters(key, cursor, at));
        }
    }

    fn queue(&mut self, key: &[u8]) -> &mut Queue {
        self.queues.get_mut(key).expect("a queue stays while it has waiters or holds")
    }
}

/// Sends the element of a hold, given as its id and its counter, to its queue or to the dead jobs.
fn end_abandoned(
    queue: &[u8],
    hold: [&[u8]; 2],
    limit: Option<u32>,
    at: WallMillis,
) -> (Request, Command) {
    match limit {
        Some(limit) if Counter::parse(hold[1]).failures() >= limit.into() => {
            (Request::Bury, holds::bury(queue, hold, at))
        }
        Some(_) => (Request::Requeue, holds::requeue(queue, hold, COUNTS_FAILURES, at)),
        None => (Request::Requeue, holds::requeue(queue, hold, 0, at)),
    }
}

fn by_queue(holds: impl IntoIterator<Item = Hold>) -> BTreeMap<Arc<[u8]>, Vec<HoldId>> {
    let mut ids = BTreeMap::<_, Vec<_>>::new();
    holds.into_iter().for_each(|hold| ids.entry(hold.queue).or_default().push(hold.id));
    ids
}
