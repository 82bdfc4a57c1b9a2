//! The shards of a cluster that has stopped soon after its split. Until checkpoints hold them,
//! their logs begin with that of the whole group (`docs/internals/split.md`).

use std::collections::BTreeSet;

use coracle_raft::{EntryKind, LogIndex};

use super::logs::{Logs, ReadRecord, Replica};
use crate::command::encoding::{CommandView, Op};

/// The logs that the directories have of a whole group.
#[derive(Default)]
pub(super) struct Parent {
    pub(super) replicas: Vec<Replica>,
    /// Its last entry with the buckets of other shards, once that was looked for.
    end: Option<LogIndex>,
}

impl Parent {
    /// Its logs up to the split. None if that is not known, although the group has certainly split.
    pub(super) fn logs(&mut self, has_split: bool, read: &mut ReadRecord<'_>) -> Vec<Replica> {
        let marked = self.replicas.iter().find_map(|it| it.log.split_at);
        self.end = self.end.or(marked.map(|it| it.index)).or_else(|| self.find_split(read));
        match self.end {
            Some(end) => self.replicas.iter().map(|it| it.up_to(end)).collect(),
            None if has_split => Vec::new(),
            None => self.replicas.iter().map(|it| it.up_to(it.log.last)).collect(),
        }
    }

    fn find_split(&self, read: &mut ReadRecord<'_>) -> Option<LogIndex> {
        let replicas = Vec::from_iter(self.replicas.iter().map(|it| it.up_to(it.log.last)));
        let logs = (!replicas.is_empty()).then(|| Logs::join(replicas, BTreeSet::new()))?;
        let indexes = logs.reach(logs.end.index).next().get()..=logs.end.index.get();
        indexes.rev().map(LogIndex::new).find(|&index| {
            let entry = logs.position(index).and_then(|at| logs.read(at, None, read));
            let command = entry.map(|it| it.2).filter(|it| it.kind == EntryKind::Command);
            command.is_some_and(|it| {
                CommandView::parse(it.payload.bytes()).is_some_and(|view| view.op == Op::Split)
            })
        })
    }
}
