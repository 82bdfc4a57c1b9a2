//! What a core keeps of the delegations that it has not answered.

use std::collections::BTreeMap;
use std::mem;

use coracle_raft::GroupId;

use crate::command::forward_tag::ForwardTag;
use crate::core::coordinator::queued::QueueId;
use crate::core::coordinator::script_notes::Note;
use crate::request::{Origin, TaskOutcome};
use crate::{CoreAddr, SlotId};

/// Texts of scripts that wait for the next drain.
const TEXTS_MAX: usize = 16;

/// The delegations that a core has taken and not answered.
#[derive(Debug, Default)]
pub(in crate::core::coordinator) struct Delegations {
    pub(super) last_id: u64,
    pub(super) open: BTreeMap<u64, Open>,
    texts: Vec<Box<[u8]>>,
}

#[derive(Debug)]
pub(super) struct Open {
    pub(super) origin: Origin,
    /// The place of its receipt. A sender on this node asks for none.
    pub(super) receipt: Option<(SlotId, ForwardTag)>,
    /// The shard by which its sender has chosen this core.
    pub(super) group: GroupId,
    pub(super) queue: QueueId,
    pub(super) arrived_at: u64,
    /// Commands that are neither answered nor dismissed.
    pub(super) left: usize,
    /// By the last pass that has counted.
    pub(super) answer: Vec<u8>,
    pub(super) progress: Progress,
}

#[derive(Debug)]
pub(super) enum Progress {
    /// With what its sender should know.
    NotExecuted(Option<Note>),
    Executed,
    Unknown(TaskOutcome),
}

impl Delegations {
    pub(in crate::core::coordinator) fn open_count(&self) -> usize {
        self.open.len()
    }

    pub(in crate::core::coordinator) const fn has_texts(&self) -> bool {
        !self.texts.is_empty()
    }

    pub(in crate::core::coordinator) fn take_texts(&mut self) -> Vec<Box<[u8]>> {
        mem::take(&mut self.texts)
    }

    /// Keeps as many as there is room for. Their sender is asked for the others again.
    pub(super) fn add_texts(&mut self, texts: &[&[u8]]) {
        self.texts.extend(texts.iter().take(TEXTS_MAX - self.texts.len()).map(|&it| it.into()));
    }

    pub(super) fn sender(&self, id: u64) -> Option<CoreAddr> {
        if let Origin::Forwarded { from, .. } = self.open[&id].origin { Some(from) } else { None }
    }

    pub(super) fn get(&mut self, id: u64) -> &mut Open {
        self.open.get_mut(&id).expect("a delegation is open while it has commands")
    }
}
