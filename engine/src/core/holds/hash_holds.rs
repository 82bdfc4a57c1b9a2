//! Holds in hashes, as release 0.5.0 has them (`docs/internals/holds.md`).
//!
//! Its data and all backups have that form, so leaders return the elements of hashes whose counters
//! stand still. Until a rolling upgrade is finished, pops with redelivery can use no other form, so
//! holders renew and delete those by their verdicts.

use std::collections::BTreeMap;

use crate::command::Command;
use crate::command::hash_holds::{self, COUNTS_FAILURES, Counter, EXCUSES, HoldName};
use crate::command::hold_tag::{Fate, HoldTag};
use crate::command::holds::{self, Caller};
use crate::core::context::Context;
use crate::core::control::verdict::Verdict;
use crate::core::holds::inquiry::{PATIENCE_LOOKS, ROUND_LOOKS};
use crate::core::holds::ledger::Ledger;
use crate::core::holds::requests::{Purpose, Requests};
use crate::execute::collections::hash_holds::fields;
use crate::store::Bucket;

/// Looks between two renewals.
const RENEWAL_LOOKS: u64 = 2 * ROUND_LOOKS;
/// Holds of one renewal or deletion.
const NAMES_MAX: usize = 128;
/// Fields that a leader reads of one hash. Further ones get their turn when those are gone.
const FIELDS_MAX: usize = 1 << 15;
/// Bytes of a name or a counter. Clients can write anything into a hash.
const FIELD_BYTES_MAX: usize = 64;

/// A hold of a client of this core.
#[derive(Debug)]
struct Own {
    name: HoldName,
    /// `None` while its pop is under way.
    queue: Option<Box<[u8]>>,
    is_being_deleted: bool,
}

/// What a leader has read of a hash in the last round.
#[derive(Debug, Default)]
struct Seen {
    queue_len: usize,
    /// The counter of each hold, and the look that first saw that.
    counters: BTreeMap<HoldName, (Box<[u8]>, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct HashHolds {
    own: BTreeMap<u64, Own>,
    /// By the key of the hash.
    seen: BTreeMap<Box<[u8]>, Seen>,
}

impl HashHolds {
    /// Has a try hold its element in a hash, if it has a queue with redelivery. Returns the same
    /// pop with a tag, which tells what its reply means.
    pub(super) fn hold_try(
        &mut self,
        ctx: &Context,
        command: &mut Command,
        delivery_limit: u32,
        ledger: &mut Ledger,
    ) -> Option<Command> {
        let pop = command.view();
        let is_held = |key: &[u8]| {
            ctx.hold_policy.fate(&pop, Caller::Blocked, key) == Fate::Redeliver
                && hash_holds::holds_key(key).is_some()
        };
        if !pop.keys().any(is_held) {
            return None;
        }
        let fates = holds::fates(&pop, |it| if is_held(it) { Fate::Redeliver } else { Fate::Dead });
        let (number, holder) = (ledger.open(), ctx.config.addr);
        let tagged = pop.with_hold_tag(&HoldTag { number, holder, released: &[], fates: &fates });
        let name = hash_holds::hold_name(&pop, number);
        let flags = u8::from(delivery_limit > 0) * COUNTS_FAILURES;
        command.replace_encoding(hash_holds::pop_and_hold(&pop, &name, flags, is_held));
        self.own.insert(number, Own { name, queue: None, is_being_deleted: false });
        Some(tagged)
    }

    /// Forgets a try. Returns whether it was one of [`Self::hold_try`].
    pub(super) fn end_try(&mut self, number: u64) -> bool {
        self.own.remove(&number).is_some()
    }

    /// Notes from which queue a pop has taken. Returns whether it was such a try.
    #[inline]
    pub(super) fn note_taken(&mut self, number: u64, queue: &[u8]) -> bool {
        self.own.get_mut(&number).map(|own| own.queue = Some(queue.into())).is_some()
    }

    pub(super) fn acknowledged(&mut self, numbers: &[u64], is_stored: bool) {
        for number in numbers {
            match is_stored {
                true => drop(self.own.remove(number)),
                false => drop(self.own.entry(*number).and_modify(|it| it.is_being_deleted = false)),
            }
        }
    }

    pub(super) fn look(
        &mut self,
        ctx: &mut Context,
        (ledger, look): (&Ledger, u64),
        delivery_limit: u32,
        requests: &mut Requests,
    ) {
        self.store(ctx, ledger, false, requests);
        if look.is_multiple_of(RENEWAL_LOOKS) {
            self.renew(ctx, 0, requests);
        }
        if !look.is_multiple_of(ROUND_LOOKS) {
            return;
        }
        let mut before = std::mem::take(&mut self.seen);
        ctx.groups.iter_mut().for_each(|group| group.store.forget_removed_hold_hashes());
        let led = ctx.groups.shards().filter(|group| group.leads());
        for bucket in led.flat_map(|group| group.store.buckets()) {
            for key in bucket.hold_hashes() {
                let old = before.remove(key).unwrap_or_default();
                let new = read_hash(ctx, (bucket, key), (&old, look), delivery_limit, requests);
                self.seen.insert(key.into(), new);
            }
        }
    }

    /// Deletes the own holds that are delivered, and forgets those that are not to be renewed.
    pub(super) fn store(
        &mut self,
        ctx: &Context,
        ledger: &Ledger,
        excuses: bool,
        requests: &mut Requests,
    ) {
        let mut delivered = BTreeMap::<_, Vec<_>>::new();
        self.own.retain(|&number, own| match (ledger.verdict(number, u64::MAX), &own.queue) {
            (Verdict::Keep, _) => true,
            (Verdict::Delivered, Some(queue)) => {
                if !std::mem::replace(&mut own.is_being_deleted, true) {
                    delivered.entry(queue.clone()).or_default().push((number, own.name.clone()));
                }
                true
            }
            _ => false,
        });
        for (queue, holds) in delivered {
            for holds in holds.chunks(NAMES_MAX) {
                let (numbers, names): (Vec<_>, Vec<_>) = holds.iter().cloned().unzip();
                match hash_holds::acknowledge(&queue, &names, ctx.own_wall()) {
                    Some(command) => requests.send(Purpose::Acknowledge(numbers), command),
                    None => self.acknowledged(&numbers, true),
                }
            }
        }
        if excuses {
            self.renew(ctx, EXCUSES, requests);
        }
    }

    fn renew(&self, ctx: &Context, flags: u8, requests: &mut Requests) {
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        for (queue, own) in self.own.values().filter_map(|it| Some((it.queue.as_ref()?, it))) {
            by_queue.entry(queue).or_default().push(own.name.clone());
        }
        for (queue, names) in by_queue {
            let renew = |names| hash_holds::renew(queue, names, flags, ctx.own_wall());
            for command in names.chunks(NAMES_MAX).filter_map(renew) {
                requests.send(if flags == 0 { Purpose::Other } else { Purpose::Release }, command);
            }
        }
    }
}

/// Ends the holds of a hash whose counters have stood still, and removes stale counts.
fn read_hash(
    ctx: &Context,
    (bucket, key): (&Bucket, &[u8]),
    (before, look): (&Seen, u64),
    delivery_limit: u32,
    requests: &mut Requests,
) -> Seen {
    let (queue, at) = (hash_holds::queue_key(key), ctx.own_wall());
    let rows = bucket.peek(&queue).and_then(|item| item.value().collection());
    let mut seen = Seen { queue_len: rows.map_or(0, |it| it.len()), ..Seen::default() };
    // Otherwise a restore may be under way, and would replace the queue.
    let has_workers = ctx.polls.are_for(&queue) || seen.queue_len < before.queue_len;
    // Only a pop that holds in a hash takes a count out of it again.
    let counts = delivery_limit > 0 && !ctx.hold_policy.has_holds;
    let mut stale = Vec::new();
    let is_short = |it: &(&[u8], &[u8])| it.0.len().max(it.1.len()) <= FIELD_BYTES_MAX;
    for (field, counter) in fields(bucket, key).take(FIELDS_MAX).filter(is_short) {
        let Some(name) = hash_holds::counted_name(field) else {
            stale.extend(hash_holds::is_failures_field(field).then_some(field));
            continue;
        };
        let same = before.counters.get(name).filter(|old| *old.0 == *counter);
        let since = same.map_or(look, |old| old.1);
        seen.counters.insert(name.into(), (counter.into(), since));
        if since + PATIENCE_LOOKS > look || !has_workers || !requests.has_room() {
            continue;
        }
        let is_dead =
            delivery_limit > 0 && Counter::parse(counter).failures() >= delivery_limit.into();
        let (purpose, to, flags) = match holds::dead_key(&queue).filter(|_| is_dead) {
            Some(dead) => (Purpose::Bury, dead, 0),
            None => (Purpose::Requeue, queue.clone(), u8::from(counts) * COUNTS_FAILURES),
        };
        requests.send(purpose, hash_holds::requeue([key, &to, name, counter], flags, at));
    }
    stale.truncate(NAMES_MAX);
    if !stale.is_empty() && rows.is_none() && has_workers && requests.has_room() {
        requests.send(Purpose::Other, hash_holds::forget_failures([key, &queue], &stale, at));
    }
    seen
}
