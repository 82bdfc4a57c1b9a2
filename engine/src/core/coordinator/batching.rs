//! Which commands may share a queue or a batch.

use smallvec::SmallVec;

use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::step::Size;
use crate::core::context::Context;
use crate::{ClientId, FeatureLevel, SlotId};

/// See [`names`].
pub(super) type Names = SmallVec<[u64; 2]>;

/// A source of commands that keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Connection {
    /// With its generation.
    Client(ClientId, u32),
    Delegation(u64),
}

/// Bytes of a guest, and of a string that a guest may edit while a batch would log all of it.
pub(super) const GUEST_BYTES_MAX: usize = 64 << 10;

/// Whether a coordinated command may be in a queue with others. A decision saves one reply of a
/// session, and reads have no commit to share.
pub(in crate::core) fn may_share_queue(command: &Command) -> bool {
    !command.has_tag() && command.size() != Size::Large && command.view().may_write()
}

/// Whether a command means the same in a batch, and costs no more there. A decision saves only one
/// reply of a session.
#[inline]
pub(in crate::core) fn may_be_guest(command: &Command, ctx: &Context) -> bool {
    let (op, level) = (command.op(), ctx.config.map.level());
    (op.is_part() || (op == Op::Exec && is_on_keys(command)))
        && command.size() == Size::Small
        && !op.needs_committed_keys()
        && !command.blocks()
        && !command.has_tag()
        && command.slot() != SlotId::CONTROLLER
        && command.payload().len() <= GUEST_BYTES_MAX
        && (command.view().written_end() <= GUEST_BYTES_MAX || ctx.memory_reports.splits_strings)
        && (level >= FeatureLevel::NEWEST || level >= command.view().level())
}

/// Whether a transaction uses keys, and is not known to list them.
fn is_on_keys(transaction: &Command) -> bool {
    transaction.size() == Size::Small
        && (transaction.keys().next().is_some() || transaction.has_script())
        && !transaction.lists_keys()
}

/// Whether a command runs on a worker thread, and holds up its batch meanwhile.
pub(in crate::core) fn is_slow(command: &Command) -> bool {
    command.op().is_slow()
        || (command.is_transaction() && command.view().parts().any(|it| it.op.is_slow()))
}

/// Hashes of a command's declared keys, by which later commands find its queue.
///
/// Scripts and runs on one group have one name. Their batches then never conflict with each other,
/// whatever keys they compute, and each is one entry of the same log anyway. A lone transaction
/// would only wait for the batch before it.
pub(super) fn names(command: &Command, is_in_run: bool, ctx: &Context) -> Names {
    let (view, hasher, mut names) = (command.view(), ctx.peers.hasher(), Names::new());
    if (is_in_run || command.has_script()) && ctx.is_on_one_group(command) {
        names.push(hasher.hash_one(ctx.config.map.group_of_slot(command.slot())));
        return names;
    }
    for key in view.keys() {
        let name = hasher.hash_one(key);
        if names.last() != Some(&name) {
            names.push(name);
        }
    }
    names.sort_unstable();
    names.dedup();
    if names.is_empty() && view.op == Op::Script {
        // Calls of one script are likely to compute the same keys.
        names.push(hasher.hash_one(view.arg(0)));
    }
    names
}
