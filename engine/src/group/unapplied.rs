//! The commands in a group's log that its store does not reflect yet.

use std::cell::RefMut;

use coracle_raft::{EntryKind, LogIndex, LogPosition};

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::execute::growth::Growth;
use crate::group::Group;
use crate::group::unapplied_keys::UnappliedKeys;

impl Group {
    /// Whether an entry that is not applied may change a key that is not locked.
    #[inline]
    pub(super) fn unapplied_may_change(&self, key: &[u8]) -> bool {
        self.applied < self.raft.last_index() && {
            let keys = self.unapplied_keys();
            keys.is_incomplete || keys.changes_any || keys.get(key, &self.hasher).is_written
        }
    }

    /// What they add to a key, and those that wait in a bucket; `None` if one is not in memory.
    pub(super) fn unapplied_growth(&self, key: &[u8]) -> Option<Growth> {
        let keys = self.unapplied_keys();
        (!keys.is_incomplete).then(|| keys.get(key, &self.hasher).growth)
    }

    /// Brings the index up to date.
    fn unapplied_keys(&self) -> RefMut<'_, UnappliedKeys> {
        let (mut keys, last) = (self.unapplied_keys.borrow_mut(), self.raft.last_index());
        let is_valid = keys.applied == self.applied
            && keys.last.index >= self.applied
            && self.raft.term_of(keys.last.index) == Some(keys.last.term);
        if !is_valid {
            keys.clear();
            (keys.applied, keys.last.index) = (self.applied, self.applied);
            self.blocked.commands().for_each(|(_, it)| keys.add(&it.view(), &self.hasher));
        }
        for index in keys.last.index.next().get()..=last.get() {
            let Some(entry) = self.raft.recent_entry(LogIndex::new(index)) else {
                keys.is_incomplete = true;
                break;
            };
            let command = (entry.kind == EntryKind::Command).then(|| entry.payload.bytes());
            if let Some(view) = command.and_then(CommandView::parse) {
                keys.add(&view, &self.hasher);
            }
        }
        keys.last = LogPosition { term: self.raft.term_of(last).unwrap_or_default(), index: last };
        keys
    }

    /// Those that `is_meant` selects; `None` if an entry is not in memory.
    pub(crate) fn unapplied_commands(
        &self,
        is_meant: impl Fn(Op, SlotId) -> bool,
    ) -> Option<Vec<CommandView<'_>>> {
        let blocked = self.blocked.commands().map(|(_, command)| command.view());
        let mut commands: Vec<_> = blocked.filter(|it| is_meant(it.op, it.slot)).collect();
        for index in self.applied.next().get()..=self.raft.last_index().get() {
            let bytes = self.raft.recent_entry(LogIndex::new(index))?.payload.bytes();
            if CommandView::peek(bytes).is_some_and(|(op, slot)| is_meant(op, slot)) {
                commands.extend(CommandView::parse(bytes));
            }
        }
        Some(commands)
    }
}
