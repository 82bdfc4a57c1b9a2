//! Damaged values that no other replica can supply.
//!
//! Their keys stay, and cannot be read until they are written again. But old segments are emptied
//! in the order of the log: one with a value that cannot be moved would keep all behind it. So the
//! value is given up when its segment is to go. If there are other replicas, they are asked for it
//! all the same, see [`super::value_repair`].
//!
//! A bucket may wait for such a value with a command that cannot be skipped. It goes on without the
//! bytes when the value is given up, or when `FLUSHALL` is about to remove it.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, LogLocation};

use crate::core::context::Context;
use crate::core::space::log_release;
use crate::group::Group;
use crate::group::blocked::missing_values::MissingValue;
use crate::store::Value;
use crate::values::located::{Located, Wanted};
use crate::{RepairNews, SlotId};

/// Values that are remembered: as many of 4 KiB as a segment has.
const KNOWN_MAX: usize = 1 << 14;
/// Ticks for which a value must have been unreadable before it is given up: a disk may come back.
const GIVEN_UP_TICKS: u64 = 1200;

/// The damaged values of groups without another replica, and the tick at which each was reported.
#[derive(Debug, Default)]
pub(in crate::core) struct Unrecoverable {
    since: BTreeMap<LogLocation, u64>,
}

impl Unrecoverable {
    /// Takes note of a value that cannot be read where there is no other replica. Returns whether
    /// that is news.
    pub(super) fn note(&mut self, ctx: &Context, location: LogLocation) -> bool {
        if location == LogLocation::NOWHERE || self.since.contains_key(&location) {
            return false;
        }
        if self.since.len() >= KNOWN_MAX {
            // Those that are needed no more make room, and those that have been given up since.
            let (oldest, now) = (log_release::oldest_value(ctx).unwrap_or_default(), ctx.ticks);
            self.since.retain(|location, since| {
                location.segment() >= oldest && now - *since < 2 * GIVEN_UP_TICKS
            });
        }
        let has_room = self.since.len() < KNOWN_MAX;
        if has_room {
            self.since.insert(location, ctx.ticks);
        }
        has_room
    }

    /// Forgets a value that turned out to be readable. If it fails again, its time starts anew.
    pub(in crate::core) fn forget(&mut self, location: LogLocation) {
        self.since.remove(&location);
    }

    /// Whether there is no point yet in reading a value once more to empty its segment.
    pub(in crate::core) fn is_retry_pending(&self, now: u64, location: LogLocation) -> bool {
        self.since.get(&location).is_some_and(|since| now - since < GIVEN_UP_TICKS)
    }

    /// Whether a value has been unreadable for so long that its segment need not be kept for it.
    pub(super) fn is_given_up(&self, now: u64, location: LogLocation) -> bool {
        self.since.get(&location).is_some_and(|since| now - since >= GIVEN_UP_TICKS)
    }
}

/// Whether a bucket may go on without the bytes of a key although no other replica has. If they
/// decide an effect, only a leader may that has long asked in vain; its followers get a snapshot.
pub(super) fn may_go_on_alone(group: &Group, key: &[u8], is_overdue: bool) -> bool {
    group.store.index_of_slot(SlotId::of_key(key)).is_some_and(|bucket| {
        !group.blocked().need_bytes(bucket, key, group.applied())
            || (is_overdue && group.leads() && group.blocked().snapshot_needed(bucket).is_none())
    })
}

/// Lets the bucket that waits for an unreadable value go on without its bytes, if the wait can
/// end in no other way. Returns whether it did.
///
/// Its commands change keys, lengths and sessions as they would with the bytes, so the result
/// is the same should a restart find the value readable.
pub(super) fn stop_waiting(
    ctx: &mut Context,
    id: GroupId,
    wanted: &Wanted,
    is_given_up: bool,
) -> bool {
    let (group, location) = (&ctx.groups[id], wanted.located.location);
    let Some(bucket) = group.store.index_of_slot(SlotId::of_key(&wanted.key)) else {
        return false;
    };
    let Some((_, needed_at)) = group.blocked().wanted_by(bucket).filter(|it| it.0 == wanted) else {
        return false;
    };
    let key = wanted.key.clone();
    let known_at = match group.waiting_flush(bucket, &key) {
        Some(flush) => flush,
        None if is_given_up
            && group.blocked().front(bucket).is_some_and(|it| !group.may_skip(it)) =>
        {
            if location != LogLocation::NOWHERE {
                ctx.outgoing.report_repair(RepairNews::GivenUp {
                    group: id,
                    location,
                    key: key.clone(),
                });
            }
            needed_at
        }
        None => return false,
    };
    let missing = MissingValue { bucket, key, known_at, value: None, is_given_up: true };
    ctx.groups.change(id, |group| group.apply_without_value(missing));
    ctx.groups.mark(id);
    true
}

/// Removes the location of an unreadable value from the index.
pub(super) fn forget_location(ctx: &mut Context, group: GroupId, wanted: &Wanted) {
    let Wanted { key, located, .. } = wanted;
    let store = &mut ctx.groups[group].store;
    let Some(index) = store.index_of_slot(SlotId::of_key(key)) else { return };
    let nowhere = Located { location: LogLocation::NOWHERE, ..*located };
    store.change(index, |bucket| {
        bucket.update(key, |item| item.pair.set_value(Value::Log(nowhere)))
    });
    let (location, key) = (located.location, key.clone());
    ctx.outgoing.report_repair(RepairNews::GivenUp { group, location, key });
}
