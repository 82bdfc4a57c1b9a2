//! The application's state machine behind a lock: the apply thread writes it, and callers read it.

use std::io;
use std::path::Path;
use std::sync::RwLock;

use coracle_raft::{Entry, LogIndex};

use super::snapshot::{Header, Snapshot};
use crate::error::Failure;
use crate::machine::StateMachine;
use crate::protocol::Content;

const UNPOISONED: &str = "the only writer ends at its first panic";

pub(crate) struct State<S>(RwLock<Applied<S>>);

struct Applied<S> {
    machine: S,
    index: LogIndex,
    /// False after a snapshot was only partly restored.
    is_whole: bool,
}

impl<S: StateMachine> State<S> {
    pub(crate) const fn new(machine: S) -> Self {
        Self(RwLock::new(Applied { machine, index: LogIndex::ZERO, is_whole: true }))
    }

    /// Reads the state; `None` if a panic or an error has left it half changed.
    pub(crate) fn look<R>(&self, look: impl FnOnce(&S) -> R) -> Option<R> {
        let state = self.0.read().ok()?;
        state.is_whole.then(|| look(&state.machine))
    }

    /// Applies entries. Returns the results of the calls of this `start`, with their numbers.
    pub(crate) fn apply(&self, entries: &[Entry], start: u64) -> Vec<(u64, S::Output)> {
        let mut state = self.0.write().expect(UNPOISONED);
        let mut outputs = Vec::new();
        // A new leader may send entries that a snapshot of the old one has just covered.
        let covered = state.index;
        for entry in entries.iter().filter(|entry| entry.index > covered) {
            assert_eq!(entry.index, state.index.next(), "entries are applied without gaps");
            state.index = entry.index;
            if let Some(Content::Command(call, command)) = Content::of(entry) {
                let output = state.machine.apply(command);
                outputs.extend((call.start == start).then_some((call.number, output)));
            }
        }
        outputs
    }

    /// Writes a snapshot, and returns its length.
    pub(crate) fn save(&self, path: &Path, header: &Header) -> io::Result<u64> {
        let state = self.0.read().expect(UNPOISONED);
        assert_eq!(state.index, header.last.index, "a snapshot names what it covers");
        Snapshot::write(path, header, &state.machine)
    }

    /// Restores the snapshot if it is ahead of the state. Returns whether it was.
    pub(crate) fn restore(&self, snapshot: &Snapshot) -> Result<bool, Failure> {
        let mut state = self.0.write().expect(UNPOISONED);
        if snapshot.header.last.index <= state.index {
            return Ok(false);
        }
        state.is_whole = false;
        snapshot.read_into(&mut state.machine)?;
        (state.index, state.is_whole) = (snapshot.header.last.index, true);
        Ok(true)
    }
}
