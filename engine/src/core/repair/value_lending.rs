//! Serves values to other replicas that cannot read their own copies.

use coracle_raft::{GroupId, LogIndex, Payload};

use crate::api::peer::{PeerMessage, ValueAnswer, ValueWanted};
use crate::core::context::Context;
use crate::core::pending_reads::Open;
use crate::core::values::value_waiters;
use crate::group::turn::Waiter;
use crate::store::ValueRef;
use crate::values::located::Wanted;
use crate::{CoreAddr, SlotId};

/// Values that are read for other replicas at once.
const LENDING_MAX: usize = 64;

/// The values of one core that are being read for other replicas.
#[derive(Debug, Default)]
pub(in crate::core) struct ValueLending {
    open: usize,
}

impl ValueLending {
    /// Handles the request of another replica that cannot read its value.
    pub(in crate::core) fn wanted(
        &mut self,
        ctx: &mut Context,
        from: CoreAddr,
        wanted: &ValueWanted,
    ) {
        let ValueWanted { id, group, version, key } = wanted;
        let is_its_key =
            ctx.config.map.group_of(ctx.config.map.bucket_of_key(*group, key.bytes())) == *group;
        if !is_its_key || !ctx.groups.contains(*group) || !ctx.is_replica(*group, from) {
            ctx.counters.ignored_messages += 1;
            return;
        }
        match value_of(ctx, *group, key.bytes(), *version) {
            Ok((at, value)) => answer_value(ctx, from, *id, at, value),
            Err(_) if self.open >= LENDING_MAX => {
                answer_value(ctx, from, *id, LogIndex::ZERO, None);
            }
            Err(wanted) => {
                self.open += 1;
                ctx.reads.want(*group, wanted, Waiter::Peer(from, *id));
            }
        }
    }

    /// Drops these waiters. Other replicas among them time out and ask elsewhere.
    pub(in crate::core) fn forget(&mut self, waiters: &[Waiter]) {
        self.open -= waiters.iter().filter(|waiter| matches!(waiter, Waiter::Peer(..))).count();
    }

    /// Answers another replica once its value has been read, or has failed to be.
    pub(in crate::core) fn read(
        &mut self,
        ctx: &mut Context,
        (to, id): (CoreAddr, u64),
        open: &Open,
        payload: Option<&Payload>,
    ) {
        self.open -= 1;
        let value = value_waiters::item_at(ctx, open.group, &open.wanted).and_then(|item| {
            let slice = item.slice(payload?)?;
            let bucket = ctx.config.map.bucket_of_key(open.group, item.key());
            Some((item.version, Some(item.to_record(bucket, slice.bytes()))))
        });
        let (at, value) = value.unwrap_or((LogIndex::ZERO, None));
        answer_value(ctx, to, id, at, value);
    }
}

/// What is known of a key whose value is wanted in this version or a later one; `Err` if it
/// must be read first.
fn value_of(
    ctx: &Context,
    id: GroupId,
    key: &[u8],
    version: LogIndex,
) -> Result<(LogIndex, Option<Payload>), Wanted> {
    const UNKNOWN: (LogIndex, Option<Payload>) = (LogIndex::ZERO, None);
    let group = &ctx.groups[id];
    let is_diverged = group.checks.is_diverged();
    let index = group.store.index_of_slot(SlotId::of_key(key));
    let Some(index) = index else { return Ok(UNKNOWN) };
    let bucket = &group.store.buckets()[index];
    let Some(item) = bucket.peek(key) else {
        if is_diverged {
            return Ok(UNKNOWN);
        }
        // A bucket that is blocked has done all before the command that it waits with: it must
        // tell, as the replica that asks may have what this one waits for.
        let known = match group.blocked().waits_at(index) {
            Some((waits_at, _)) => waits_at.prev(),
            None => group.applied().max(bucket.base.index),
        };
        return Ok((known, None));
    };
    // A replica that differs from the others gives what proves itself: this very version, from
    // the disk.
    let is_proven = item.version == version && item.value().located().is_some();
    if item.version < version || (is_diverged && !is_proven) {
        return Ok(UNKNOWN);
    }
    match item.value() {
        ValueRef::Memory(bytes) => Ok((item.version, Some(item.to_record(bucket.id, bytes)))),
        ValueRef::Missing(_) => Ok(UNKNOWN),
        // The string that was asked for has been replaced.
        ValueRef::Collection(_) => Ok((item.version, None)),
        ValueRef::Log(located) => {
            let wanted = || item.wanted(*located);
            let payload = ctx.cache.peek(located.location).ok_or_else(wanted)?;
            let slice = item.slice(payload).ok_or_else(wanted)?;
            Ok((item.version, Some(item.to_record(bucket.id, slice.bytes()))))
        }
    }
}

fn answer_value(ctx: &mut Context, to: CoreAddr, id: u64, at: LogIndex, value: Option<Payload>) {
    ctx.counters.values_lent += u64::from(value.is_some());
    ctx.outgoing.send(to, PeerMessage::ValueAnswer(ValueAnswer { id, at, value }));
}
