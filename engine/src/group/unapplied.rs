//! The commands in a group's log that its store does not reflect yet.

use coracle_raft::LogIndex;

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::group::Group;

impl Group {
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
