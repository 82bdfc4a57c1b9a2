//! What a core has lately learned about scripts, so that their next calls take the right way at
//! once.

use crate::command::Command;
use crate::core::context::Context;
use crate::sorted::SortedMap;

/// Notes of one core. Without one, a script only loses time.
const NOTES_MAX: usize = 1024;

/// The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Note {
    /// It is not run on a core.
    NeedsThread = 1,
    /// It is not delegated: it needs another shard or a listing, or has a long reply.
    StaysHome = 2,
    /// Its next delegation has its text.
    TextWanted = 3,
    /// It reads no follower without a round.
    NeedsRound = 4,
    /// It is not delegated to a sibling either: it needs a listing, or has a long reply.
    StaysOnCore = 5,
    /// In an answer with results: its keys are still contended.
    Contended = 6,
}

impl Note {
    pub(super) fn of_code(code: u8) -> Option<Self> {
        let all = [
            Self::NeedsThread,
            Self::StaysHome,
            Self::TextWanted,
            Self::NeedsRound,
            Self::Contended,
        ];
        all.into_iter().find(|&note| note as u8 == code)
    }

    /// How long it lasts. Most scripts of job queues are long only now and then.
    const fn ticks(self) -> u64 {
        if matches!(self, Self::NeedsThread) { 8 } else { 40 }
    }
}

/// By the hash of a script and the note, the tick at which that ends. A transaction goes by its
/// first script.
#[derive(Debug, Default)]
pub(super) struct ScriptNotes(SortedMap<(u64, Note), u64>);

impl ScriptNotes {
    /// Does nothing for a command without a script.
    pub(super) fn add(&mut self, command: &Command, note: Note, ctx: &Context) {
        if let Some(name) = name(command, ctx).filter(|_| self.0.len() < NOTES_MAX) {
            self.0.insert((name, note), ctx.ticks + note.ticks());
        }
    }

    #[inline]
    pub(super) fn has(&self, command: &Command, note: Note, ctx: &Context) -> bool {
        !self.0.is_empty() && name(command, ctx).is_some_and(|it| self.0.contains_key(&(it, note)))
    }

    /// Removes a note, and returns whether it was there.
    pub(super) fn take(&mut self, command: &Command, note: Note, ctx: &Context) -> bool {
        !self.0.is_empty() && name(command, ctx).and_then(|it| self.0.remove(&(it, note))).is_some()
    }

    pub(super) fn tick(&mut self, now: u64) {
        self.0.retain(|_, until| now < *until);
    }
}

fn name(command: &Command, ctx: &Context) -> Option<u64> {
    command.view().script_bodies().next().map(|body| ctx.peers.hasher().hash_one(body))
}
