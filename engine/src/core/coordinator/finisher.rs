//! Has the pieces of staged transactions applied or dropped, once they have their outcome
//! (`docs/internals/large-commands.md`). Leaders do this by what their stores hold, so a new one
//! goes on where the last one stopped.

use std::collections::VecDeque;

use coracle_raft::GroupId;

use crate::command::transaction_id::TransactionId;
use crate::command::two_phase;
use crate::core::context::Context;
use crate::request::{Origin, Task};

/// Pieces that all groups of a core have in their logs and not applied. Other commands wait behind
/// them.
const UNDER_WAY_MAX: usize = 6;

/// The pieces that the leaders of one core are finishing.
#[derive(Debug, Default)]
pub(super) struct Finisher {
    /// The groups that may have further pieces, in the order of their turns.
    due: VecDeque<GroupId>,
    under_way: Vec<(GroupId, TransactionId)>,
    /// The groups in which one has failed since the last tick.
    resting: Vec<GroupId>,
}

impl Finisher {
    pub(super) fn note_due(&mut self, group: GroupId) {
        if !self.due.contains(&group) && !self.resting.contains(&group) {
            self.due.push_back(group);
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.due.is_empty() && self.under_way.len() < UNDER_WAY_MAX
    }

    /// The next entry to propose.
    pub(super) fn next(&mut self, ctx: &Context) -> Option<Task> {
        while self.has_work() {
            let id = self.due.pop_front()?;
            let count = |txn_id| self.under_way.iter().filter(|&&it| it == (id, txn_id)).count();
            let group = ctx.groups.get(id).filter(|group| group.leads());
            let Some((txn_id, piece)) = group.and_then(|it| it.next_piece(count)) else { continue };
            self.due.push_back(id);
            self.under_way.push((id, txn_id));
            let command = two_phase::finish_piece(txn_id, ctx.config.map.first_slot(id), piece);
            return Some(ctx.own_task(Origin::Piece { group: id, txn_id }, command));
        }
        None
    }

    pub(super) fn answered(&mut self, group: GroupId, txn_id: TransactionId, is_applied: bool) {
        if let Some(position) = self.under_way.iter().position(|&it| it == (group, txn_id)) {
            self.under_way.swap_remove(position);
        }
        if is_applied {
            self.note_due(group);
        } else {
            self.due.retain(|&other| other != group);
            self.resting.push(group);
        }
    }

    pub(super) fn tick(&mut self) {
        std::mem::take(&mut self.resting).into_iter().for_each(|group| self.note_due(group));
    }
}
