//! The numbers that a holder has given to pops, and what has become of their replies.
//!
//! A release can be lost, or pass the commit of its hold. So a number of which the holder knows
//! nothing any more counts as delivered, and it remembers the others.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::command::holds;
use crate::core::context::Context;
use crate::core::control::verdict::Verdict;
use crate::core::holds::requests::{Purpose, Requests};
use crate::ids::id_map::IdMap;
use crate::planted::{Bug, planted};
use crate::{BucketId, CoreConfig, SlotId};

/// Numbers that are remembered as not delivered.
const UNDELIVERED_MAX: usize = 1 << 16;
/// Releases in one tag or command.
pub(super) const RELEASES_MAX: usize = 1024;
/// Ticks after which a release no longer waits for a pop in its bucket, but for any write with
/// which it may share a sync; and after which it waits for nothing.
const RIPE_TICKS: u64 = 2;
const OVERDUE_TICKS: u64 = 3;

pub(super) type Numbers = SmallVec<[[u8; 8]; 4]>;

/// The releases for one bucket.
#[derive(Debug)]
struct Waiting {
    slot: SlotId,
    since: u64,
    numbers: Numbers,
}

#[derive(Debug)]
pub(super) struct Ledger {
    /// Random, so that the numbers of no two cores or starts meet.
    first: u64,
    next: u64,
    /// Those without a verdict.
    open: IdMap<u64, ()>,
    /// Each with the look from which its verdict holds.
    undelivered: BTreeMap<u64, (Verdict, u64)>,
    /// Up to this number, some of those are forgotten.
    floor: u64,
    waiting: IdMap<BucketId, Waiting>,
    has_ripe: bool,
}

impl Ledger {
    pub(super) fn new(config: &CoreConfig) -> Self {
        let first = 1 + (config.random(&format!("holds of {}", config.addr)) >> 1);
        let (open, undelivered, waiting) = Default::default();
        Self { first, next: first, open, undelivered, floor: 0, waiting, has_ripe: false }
    }

    /// A number for a pop.
    pub(super) fn open(&mut self) -> u64 {
        self.open.insert(self.next, ());
        self.next += 1;
        self.next - 1
    }

    /// Ends a number whose pop has certainly taken nothing, or whose hold needs no release.
    pub(super) fn close(&mut self, number: u64) {
        self.open.remove(&number);
    }

    /// Ends a number whose elements are delivered.
    pub(super) fn release(&mut self, ctx: &Context, slot: SlotId, number: u64) {
        self.close(number);
        let new = || Waiting { slot, since: ctx.ticks, numbers: Numbers::new() };
        let waiting = self.waiting.entry(ctx.config.map.bucket_of(slot)).or_insert_with(new);
        waiting.numbers.push(number.to_le_bytes());
    }

    /// Ends a number whose elements are not known to be delivered, unless it has ended already.
    pub(super) fn fail(&mut self, number: u64, verdict: Verdict, from_look: u64) {
        if self.open.remove(&number).is_none() {
            return;
        }
        self.undelivered.insert(number, (verdict, from_look));
        if self.undelivered.len() > UNDELIVERED_MAX
            && let Some((oldest, _)) = self.undelivered.pop_first()
        {
            self.floor = self.floor.max(oldest);
        }
    }

    pub(super) fn verdict(&self, number: u64, look: u64) -> Verdict {
        match self.undelivered.get(&number) {
            Some(&(verdict, from_look)) if from_look <= look => verdict,
            Some(_) => Verdict::Keep,
            None if self.open.contains_key(&number) => Verdict::Keep,
            None if (self.first.max(self.floor + 1)..self.next).contains(&number) => {
                if planted(Bug::DeliveredReplyReturned) {
                    Verdict::Unsent
                } else {
                    Verdict::Delivered
                }
            }
            None if planted(Bug::RestartReleasesHolds) => Verdict::Delivered,
            None => Verdict::Abandoned,
        }
    }

    /// The releases that ride with a pop in this bucket.
    pub(super) fn take_releases(&mut self, bucket: BucketId) -> Numbers {
        let Some(mut waiting) = self.waiting.remove(&bucket) else { return Numbers::new() };
        if waiting.numbers.len() <= RELEASES_MAX {
            return waiting.numbers;
        }
        let taken = waiting.numbers.drain(..RELEASES_MAX).collect();
        self.waiting.insert(bucket, waiting);
        taken
    }

    pub(super) fn tick(&mut self, tick: u64, requests: &mut Requests) {
        self.send(|since| since + OVERDUE_TICKS <= tick, requests);
        self.has_ripe = self.waiting.values().any(|it| it.since + RIPE_TICKS <= tick);
    }

    /// Sends the releases that have waited for any write.
    #[inline]
    pub(super) fn note_write(&mut self, tick: u64, requests: &mut Requests) {
        if self.has_ripe {
            self.has_ripe = false;
            self.send(|since| since + RIPE_TICKS <= tick, requests);
        }
    }

    /// Sends the releases that wait since a tick that passes the test.
    #[inline(never)]
    pub(super) fn send(&mut self, is_due: impl Fn(u64) -> bool, requests: &mut Requests) {
        if self.waiting.is_empty() {
            return;
        }
        for (_, Waiting { slot, numbers, .. }) in self.waiting.extract_if(|_, it| is_due(it.since))
        {
            for numbers in numbers.chunks(RELEASES_MAX) {
                requests.send(Purpose::Release, holds::release(slot, 0, numbers));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{addr, map_of};

    #[test]
    fn a_forgotten_failure_is_never_taken_for_a_delivery() {
        let mut ledger = Ledger::new(&CoreConfig::new(addr(1, 0), map_of(3, 1, 8, 1)));
        let [kept, oldest, delivered, late] = [(); 4].map(|()| ledger.open());
        ledger.close(delivered);
        ledger.fail(oldest, Verdict::Unsent, 0);
        ledger.fail(late, Verdict::Abandoned, 5);
        let verdicts = |it: &Ledger| [kept - 1, kept, oldest, delivered].map(|n| it.verdict(n, 4));
        let [abandoned, keep] = [Verdict::Abandoned, Verdict::Keep];
        assert_eq!(verdicts(&ledger), [abandoned, keep, Verdict::Unsent, Verdict::Delivered]);
        assert_eq!([4, 5].map(|look| ledger.verdict(late, look)), [keep, abandoned]);
        for _ in 1..UNDELIVERED_MAX {
            let number = ledger.open();
            ledger.fail(number, Verdict::Unsent, 0);
        }
        assert_eq!(verdicts(&ledger), [abandoned, keep, abandoned, Verdict::Delivered]);
    }
}
