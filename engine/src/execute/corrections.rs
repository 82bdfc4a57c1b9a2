//! What has changed since a walk over the keyspace began, by the notes of its guard
//! (`docs/internals/guards.md`).

use std::collections::BTreeMap;
use std::ops::Range;

use crate::command::cursor::{Cursor, POSITION_BITS};
use crate::command::guard::Note;
use crate::store::position;
use crate::{Database, SlotId};

/// Memory of a key beside its bytes, about.
const KEY_BYTES: usize = 80;

/// The corrections for one filter. Where they say nothing, the walk is right.
#[derive(Clone, Debug, Default)]
pub(crate) struct Corrections {
    /// By cursor and name: whether the key is to be listed.
    pub(crate) keys: BTreeMap<(u64, Vec<u8>), bool>,
    /// The start and end of the ranges of cursors that have only those keys.
    pub(crate) flushed: BTreeMap<u64, u64>,
    /// For `DBSIZE`, its reply at the last hold or check.
    pub(crate) size: Option<u64>,
    pub(crate) bytes: usize,
}

impl Corrections {
    pub(crate) fn add(&mut self, database: Database, note: Note<'_>) {
        match note {
            Note::Key(name, is_listed) => {
                let key = (cursor_of(&database.key(name)), name.to_vec());
                if self.keys.insert(key, is_listed).is_none() {
                    self.bytes += KEY_BYTES + name.len();
                }
            }
            Note::Flush(slots) => {
                let [start, end] = slots.map(|slot| u64::from(slot) << POSITION_BITS);
                let gone = self.keys.extract_if(bounds(start..end), |_, _| true);
                self.bytes -= gone.map(|((_, name), _)| KEY_BYTES + name.len()).sum::<usize>();
                self.flushed.insert(start, end);
            }
        }
    }

    /// The keys to list, of those that have changed.
    pub(super) fn listed(&self, cursors: Range<u64>) -> impl Iterator<Item = (u64, &[u8])> {
        let listed = self.keys.range(bounds(cursors)).filter(|(_, is_listed)| **is_listed);
        listed.map(|((cursor, name), _)| (*cursor, &name[..]))
    }

    pub(crate) fn is_flushed(&self, cursor: u64) -> bool {
        self.flushed.range(..=cursor).next_back().is_some_and(|(_, &end)| cursor < end)
    }

    /// Whether what the walk has found of a key does not count.
    pub(super) fn overrule(&self, cursor: u64, name: &[u8]) -> bool {
        self.is_flushed(cursor)
            || self.keys.range(bounds(cursor..cursor + 1)).any(|(key, _)| key.1 == name)
    }
}

/// The last cursor from which a scan finds a key.
pub(crate) fn cursor_of(key: &[u8]) -> u64 {
    Cursor { slot: SlotId::of_key(key), position: position(key) }.number()
}

fn bounds(Range { start, end }: Range<u64>) -> Range<(u64, Vec<u8>)> {
    (start, Vec::new())..(end.max(start), Vec::new())
}
