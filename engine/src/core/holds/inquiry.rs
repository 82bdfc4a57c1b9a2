//! A leader asks holders about the holds that stay in its buckets, and ends those by the verdicts.
//!
//! Silence is counted in the leader's own looks, so no clocks are compared, and a leader that was
//! paused or is new gives each holder its full time.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::hold_tag::Fate;
use crate::command::holds::{self, UNDOES, dead_key};
use crate::core::context::Context;
use crate::core::control::verdict::{Judged, Verdict};
use crate::core::holds::ledger::RELEASES_MAX;
use crate::core::holds::requests::{Purpose, Requests};
use crate::planted::{Bug, planted};
use crate::store::{Bucket, Hold};
use crate::{CoreAddr, SlotId};

/// The time between two *looks* of a core at the holds in its buckets.
pub(super) const LOOK_MS: u64 = 100;
/// Looks of a *round*, in which lasting holds are asked about once.
pub(super) const ROUND_LOOKS: u64 = 10;
/// Looks after which the holds of a silent holder are abandoned.
pub(super) const PATIENCE_LOOKS: u64 = 100;

/// What the last look has found of one holder.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// Most holds are released within a look. Those up to this number were not.
    newest: u64,
    /// The look of its oldest question without an answer.
    asked_at: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Inquiry {
    holders: BTreeMap<CoreAddr, Seen>,
}

impl Inquiry {
    /// The holds to ask about, by their holders. Those of a silent one are abandoned.
    pub(super) fn look(&mut self, ctx: &Context, look: u64) -> BTreeMap<CoreAddr, Vec<Judged>> {
        let (before, mut questions) = (std::mem::take(&mut self.holders), BTreeMap::new());
        if ctx.groups.totals().tables == 0 {
            return questions;
        }
        let (is_round, mut overdue) = (look.is_multiple_of(ROUND_LOOKS), BTreeSet::new());
        let led = ctx.groups.shards().filter(|it| it.store.totals().tables > 0 && it.leads());
        for bucket in led.flat_map(|group| group.store.buckets()) {
            let (slot, mut last) = (bucket.first_slot(), None);
            for ((number, _), hold) in bucket.tables().holds.iter() {
                let seen = self.holders.entry(hold.holder).or_default();
                seen.newest = seen.newest.max(number);
                if (is_round || !hold.fate.lasts()) && last.replace(number) != Some(number) {
                    if before.get(&hold.holder).is_some_and(|old| number <= old.newest) {
                        overdue.insert(hold.holder);
                    }
                    let list: &mut Vec<_> = questions.entry(hold.holder).or_default();
                    list.push(Judged { slot, number, verdict: Verdict::Keep });
                }
            }
        }
        // The newer holds are asked about too, because pops must be undone in order.
        questions.retain(|holder, _| overdue.contains(holder));
        for (holder, seen) in &mut self.holders {
            let asked_at = before.get(holder).and_then(|old| old.asked_at);
            let Some(holds) = questions.get_mut(holder) else {
                // A question that was lost counts only while its holds are there.
                seen.asked_at = asked_at.filter(|_| !is_round);
                continue;
            };
            if *seen.asked_at.insert(asked_at.unwrap_or(look)) + PATIENCE_LOOKS <= look {
                holds.iter_mut().for_each(|it| it.verdict = Verdict::Abandoned);
            }
        }
        questions
    }

    pub(super) fn note_answer(&mut self, from: CoreAddr) {
        self.holders.entry(from).and_modify(|it| it.asked_at = None);
    }
}

/// Where the elements of a hold go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Undo,
    Requeue,
    Bury,
}

/// Ends the holds of `holder` that have final verdicts, where this core leads. `holds` of one
/// bucket are in ascending order.
pub(super) fn end_holds(
    ctx: &Context,
    (holder, holds): (CoreAddr, &[Judged]),
    delivery_limit: u32,
    requests: &mut Requests,
) {
    let mut released = BTreeMap::<SlotId, Vec<_>>::new();
    let mut returned = BTreeMap::<_, Vec<_>>::new();
    for &Judged { slot, number, verdict } in holds.iter().filter(|it| it.verdict != Verdict::Keep) {
        let group = ctx.groups.get(ctx.config.map.group_of_slot(slot)).filter(|it| it.leads());
        let Some(bucket) = group.and_then(|it| it.store.bucket(slot)) else { continue };
        let first = bucket.tables().holds.pieces(number).next();
        let Some((_, hold)) = first.filter(|(_, hold)| hold.holder == holder) else { continue };
        if verdict == Verdict::Delivered {
            released.entry(slot).or_default().push(number.to_le_bytes());
        } else if let Some(place) = place_for(bucket, hold, verdict, delivery_limit) {
            returned.entry(place).or_default().push(number.to_le_bytes());
        }
    }
    for (slot, numbers) in released {
        for numbers in numbers.chunks(RELEASES_MAX) {
            if requests.has_room() {
                requests.send(Purpose::Other, holds::release(slot, 0, numbers));
            }
        }
    }
    for ((way, key), mut numbers) in returned {
        let (purpose, flags) = match way {
            Way::Undo => (Purpose::Requeue, UNDOES),
            Way::Requeue => (Purpose::Requeue, 0),
            Way::Bury => (Purpose::Bury, 0),
        };
        if way == Way::Undo {
            numbers.reverse();
        }
        // One entry may not take all. The rest waits for the next look, which keeps their order.
        if requests.has_room() {
            requests.send(purpose, holds::return_to(&key, flags, &numbers, ctx.own_wall()));
        }
    }
}

/// `None` while the queue and its dead jobs are both keys of another type.
fn place_for(bucket: &Bucket, hold: &Hold, verdict: Verdict, limit: u32) -> Option<(Way, Vec<u8>)> {
    let fits = |key: &[u8]| {
        let rows = bucket.peek(key).map(|item| item.value().collection());
        rows.is_none_or(|rows| rows.is_some_and(|it| it.kind() == hold.kind()))
    };
    let queue = |way| fits(hold.queue()).then(|| (way, hold.queue().to_vec()));
    let is_dead = match hold.fate {
        Fate::Dead => !planted(Bug::AbandonedAlwaysRequeued),
        Fate::Requeue => false,
        Fate::Redeliver => limit > 0 && hold.failures_if_abandoned() >= limit,
    };
    let back = match verdict {
        Verdict::Unsent => queue(Way::Undo),
        _ if is_dead => None,
        _ => queue(Way::Requeue),
    };
    back.or_else(|| match dead_key(hold.queue()) {
        Some(key) => fits(&key).then_some((Way::Bury, key)),
        None => queue(Way::Requeue),
    })
}
