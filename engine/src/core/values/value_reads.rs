//! Completion of disk reads: checks each value, and hands it to its waiters.

use coracle_raft::{Payload, Record};

use crate::core::Core;
use crate::core::context::Context;
use crate::core::pending_reads::Open;
use crate::core::values::{value_waiters, value_writer};
use crate::group::turn::Waiter;
use crate::values::located::Wanted;

impl Core {
    /// Handles the result of a disk read.
    pub(in crate::core) fn value_read(&mut self, id: u64, record: Result<Record, String>) {
        let ctx = &mut self.ctx;
        let Some(mut open) = ctx.reads.done(id) else { return };
        let located = open.wanted.located;
        let payload = record.and_then(|record| {
            // A value stays where it is when its bucket goes to another group in a split.
            let whole = |group| ctx.config.map.parent_of(group).unwrap_or(group);
            located
                .payload_in(&record, |group| whole(group) == whole(open.group))
                .filter(|payload| open.wanted.slice(payload).is_some())
                .cloned()
                .ok_or_else(|| format!("{} holds something else", located.location))
        });
        ctx.counters.values_read += 1;
        ctx.counters.failed_reads += u64::from(payload.is_err());
        let peers = open.waiters.extract_if(.., |waiter| matches!(waiter, Waiter::Peer(..)));
        for waiter in peers.collect::<Vec<_>>() {
            if let Waiter::Peer(from, id) = waiter {
                self.value_lending.read(ctx, (from, id), &open, payload.as_ref().ok());
            }
        }
        match payload {
            Ok(payload) => {
                if open.waiters.iter().any(|&waiter| waiter != Waiter::Check) {
                    ctx.cache.insert(open.wanted.located.location, payload.clone());
                }
                let more = self.value_repairs.readable_again(ctx, open.group, &open.wanted);
                open.waiters.extend(more);
                value_there(ctx, &open, &payload);
            }
            Err(why) => self.value_repairs.unreadable(ctx, open, &why),
        }
    }
}

/// Hands a value that was read to all that wait for it.
fn value_there(ctx: &mut Context, open: &Open, payload: &Payload) {
    let (group, Wanted { key, located, .. }) = (open.group, &open.wanted);
    for &waiter in &open.waiters {
        match waiter {
            Waiter::Task(reader, at) => {
                let value = open.wanted.slice(payload).expect("it was checked");
                value_waiters::value_for_reader(ctx, reader, at, value);
            }
            Waiter::Bucket(bucket) => {
                ctx.groups[group].unblock(bucket, Some((located.location, payload.clone())));
                ctx.groups.mark(group);
            }
            Waiter::Snapshot(to) => {
                ctx.groups[group].sender.value_read(to, located.location, payload.clone());
                ctx.groups.mark(group);
            }
            Waiter::Gc => {
                value_writer::move_value(ctx, group, key, located.location, &|| payload.clone());
            }
            Waiter::Peer(..) | Waiter::Check => {}
        }
    }
}
