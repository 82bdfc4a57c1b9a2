//! Wakes or redirects the waiters for a value: client reads, blocked buckets, snapshots and garbage
//! collection.

use coracle_raft::GroupId;

use crate::core::context::Context;
use crate::core::leaders::leadership;
use crate::group::turn::Waiter;
use crate::request::{Origin, Task, TaskOutcome, unreadable};
use crate::store::Item;
use crate::values::located::Wanted;
use crate::{ReadMode, Slice, SlotId};

/// The item of a wanted value, if the index still refers to that location.
pub(in crate::core) fn item_at<'a>(
    ctx: &'a Context,
    group: GroupId,
    wanted: &Wanted,
) -> Option<&'a Item> {
    let bucket = ctx.groups[group].store.bucket(SlotId::of_key(&wanted.key))?;
    let item = bucket.peek(&wanted.key).filter(|item| item.checksum == wanted.checksum);
    item.filter(|item| item.value().located() == Some(wanted.located))
}

/// Hands a value to a client's read, and answers the read if it is complete.
pub(in crate::core) fn value_for_reader(ctx: &mut Context, reader: u64, at: usize, value: Slice) {
    if let Some((task, reply)) = ctx.reads.arrived(reader, at, value) {
        // A spanning read counts its commands itself.
        ctx.tally.reads_served += u64::from(!matches!(task.origin, Origin::Load { .. }));
        ctx.out.reply_showing(task.follows, task.origin, reply.into());
    }
}

/// A client's read that must read its bucket again, which it may only if none that was sent
/// behind another one was answered since: that could have been behind this one, and older then.
fn not_overtaken(ctx: &mut Context, group: GroupId, reader: u64) -> Option<Task> {
    let (task, pipelined_reads) = ctx.reads.give_up(reader)?;
    if ctx.groups[group].pipelined_reads() == pipelined_reads {
        return Some(task);
    }
    ctx.out.reply(task.origin, TaskOutcome::given_up());
    None
}

/// Retries the waiters for a value that the index no longer refers to.
pub(in crate::core) fn look_again(
    ctx: &mut Context,
    group: GroupId,
    wanted: &Wanted,
    waiters: Vec<Waiter>,
) {
    for waiter in waiters {
        match waiter {
            Waiter::Task(reader, _) => {
                if let Some(task) = not_overtaken(ctx, group, reader) {
                    ctx.groups[group].retry_read(task);
                }
            }
            Waiter::Bucket(bucket) => {
                let group = &mut ctx.groups[group];
                let waits = group.blocked().wanted_by(bucket);
                if waits.is_some_and(|(waits, _)| waits == wanted) {
                    group.unblock(bucket, None);
                }
            }
            Waiter::Snapshot(to) => ctx.groups[group].sender.value_failed(to),
            Waiter::Peer(..) | Waiter::Gc | Waiter::Check => continue,
        }
        ctx.groups.mark(group);
    }
}

/// Sends the client reads among `waiters` to another replica, because this one is being deleted.
pub(in crate::core) fn read_elsewhere(ctx: &mut Context, group: GroupId, waiters: &[Waiter]) {
    for &waiter in waiters {
        if let Waiter::Task(reader, _) = waiter
            && let Some(task) = not_overtaken(ctx, group, reader)
        {
            ctx.out.retries.push(task);
        }
    }
}

/// Fails or redirects the waiters for a value that cannot be read.
pub(in crate::core) fn give_up_value(
    ctx: &mut Context,
    group: GroupId,
    waiters: Vec<Waiter>,
    why: &str,
) {
    for waiter in waiters {
        match waiter {
            Waiter::Task(reader, _) => {
                if let Some(task) = not_overtaken(ctx, group, reader) {
                    unreadable_here(ctx, group, task, why);
                }
            }
            // Asked for again with the next tick.
            Waiter::Bucket(_) => leadership::shed_leadership(ctx, group),
            Waiter::Snapshot(to) => {
                ctx.groups[group].sender.value_failed(to);
                leadership::shed_leadership(ctx, group);
                ctx.groups.mark(group);
            }
            Waiter::Peer(..) | Waiter::Gc | Waiter::Check => {}
        }
    }
}

/// A read cannot be answered from this replica's disk: another one may do better.
fn unreadable_here(ctx: &mut Context, id: GroupId, task: Task, why: &str) {
    let group = &ctx.groups[id];
    if group.raft.progress().count() == 0 && group.leads() {
        return ctx.out.reply(task.origin, unreadable(why));
    }
    leadership::shed_leadership(ctx, id);
    ctx.out.retries.push(Task { read_mode: ReadMode::Leader, ..task });
}
