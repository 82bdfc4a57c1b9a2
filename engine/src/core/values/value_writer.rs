//! Writes value records to the log: computed values, and those that garbage collection moves out of
//! old segments.

use coracle_raft::{GroupId, LogLocation, Payload};

use crate::core::context::Context;
use crate::planted::{Bug, planted};
use crate::store::{Bucket, Value, ValueRef};
use crate::values::located::{Located, OldValue, Relocation};
use crate::{DiskSpace, SlotId};

/// Bytes of values written by one turn.
const BYTES_PER_TURN: usize = 1 << 20;

/// The result of moving a value within the log.
pub(in crate::core) struct Relocated {
    pub(in crate::core) group: GroupId,
    pub(in crate::core) key: Box<[u8]>,
    /// The previous location.
    pub(in crate::core) old: LogLocation,
    /// The new location; `None` if the key has another value by now.
    pub(in crate::core) new: Option<LogLocation>,
}

/// Rewrites a value of a record, if the index still refers to it at location `at`.
pub(in crate::core) fn move_value(
    ctx: &mut Context,
    id: GroupId,
    key: &[u8],
    at: LogLocation,
    record: &dyn Fn() -> Payload,
) {
    let Some(bucket) = ctx.groups[id].store.bucket(SlotId::of_key(key)) else { return };
    let Some(item) = bucket.peek(key) else { return };
    let is_there = item.value().located().is_some_and(|located| located.location == at);
    let Some(value) = is_there.then(|| item.slice(&record())).flatten() else { return };
    let (bucket, payload) = (bucket.id, item.to_record(bucket.id, value.bytes()));
    ctx.counters.moved_bytes += value.bytes().len() as u64;
    let from = OldValue::Log(at);
    ctx.state.push_value(Relocation { group: id, bucket, key: key.into(), from }, payload);
}

/// Writes out computed values once they take too much memory.
pub(in crate::core) fn write_out(ctx: &mut Context) {
    let limit = ctx.config.computed_bytes_max;
    let mut over = ctx.groups.totals().dirty.saturating_sub(limit);
    if over == 0 || ctx.state.bytes() > 0 || ctx.space == DiskSpace::Out {
        return;
    }
    over = (over + limit / 2).min(BYTES_PER_TURN);
    // Each time others come first: a value that changes all the time takes all that is written.
    let (turn, mut ids) = (ctx.next_batch.get() as usize, ctx.groups.ids());
    let first = turn % ids.len().max(1);
    ids.rotate_left(first);
    for id in ids {
        let mut buckets: Vec<_> = ctx.groups[id].store.dirty_buckets().collect();
        let first = turn % buckets.len().max(1);
        buckets.rotate_left(first);
        for bucket in buckets {
            let bucket_id = bucket.id;
            while over > 0
                && let Some(item) = bucket.next_dirty()
            {
                let ValueRef::Memory(bytes) = item.value() else { continue };
                over = over.saturating_sub(bytes.len());
                let (from, key) = (OldValue::Memory(item.version), item.key().into());
                let relocation = Relocation { group: id, bucket: bucket_id, key, from };
                ctx.state.push_value(relocation, item.to_record(bucket_id, bytes));
            }
        }
    }
}

/// Points the index at a value record that was appended, unless the key has another value by now.
/// Returns the result for a value that was in the log before.
pub(in crate::core) fn relocated(
    ctx: &mut Context,
    relocation: Relocation,
    location: LogLocation,
) -> Option<Relocated> {
    let Relocation { group, bucket, key, from } = relocation;
    // What is in the log already is no part of a bucket that is arriving.
    let in_memory = matches!(from, OldValue::Memory(_));
    let changed = ctx.groups.change(group, |group| {
        let arriving = group.receiver.bucket_mut(bucket).filter(|_| in_memory);
        let is_arriving = arriving.as_ref().is_some_and(|it| it.peek(&key).is_some());
        let arrived = arriving.filter(|_| is_arriving);
        let changed = arrived.map(|arriving| relocate(arriving, &key, from, location));
        let index = group.store.index_of(bucket)?;
        Some(match changed {
            Some(changed) => {
                // It may have been the value of the bucket that is still in use.
                group.store.change(index, |bucket| bucket.write_out_again(&key));
                changed
            }
            None => group.store.change(index, |it| relocate(it, &key, from, location)),
        })
    })?;
    let OldValue::Log(old) = from else { return None };
    if changed {
        ctx.cache.remove(old);
    }
    Some(Relocated { group, key, old, new: changed.then_some(location) })
}

/// Puts the location of a value into the index. Returns whether it is still the one that was
/// written.
fn relocate(bucket: &mut Bucket, key: &[u8], from: OldValue, location: LogLocation) -> bool {
    let Some(item) = bucket.peek(key) else { return false };
    let same = match (item.value(), from) {
        (ValueRef::Log(located), OldValue::Log(old)) => located.location == old,
        (ValueRef::Memory(_), OldValue::Memory(version)) => item.version == version,
        _ => false,
    };
    if !same && !planted(Bug::MovedOverNewer) {
        bucket.write_out_again(key);
        return false;
    }
    let changed = bucket.update(key, |item| {
        let len = u32::try_from(item.value().len()).expect("values are bounded");
        item.pair.set_value(Value::Log(Located { location, len, arg: Located::MOVED }));
    });
    changed.is_some()
}
