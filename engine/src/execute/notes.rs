//! A coordinator logs one final change for each key. A *note* beside it has the names of the events
//! that have led there, and replicas record them at the commit. A key gets a further note when
//! events of other keys have come between, so those of one shard keep their order.

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::step::StepLimits;
use crate::events::EventList;
use crate::execute::change::Change;
use crate::execute::copies::KeyMap;
use crate::planted::{Bug, planted};
use crate::store::{Bucket, LogClock};
use crate::{EventName, EventReader, SlotId, WallMillis};

/// Flag: the coordinator has begun without the key. If it is still in the bucket, it has expired.
const WAS_MISSING: u8 = 1;
/// Flag: it has only assumed that, so the first name, `new`, may be wrong.
const WAS_ASSUMED: u8 = 2;

/// From so many notes on, each key adds to its last one. Only the order between keys is lost.
const ORDERED_NOTES_MAX: usize = 4096;

/// The events of one pass.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The position of each key's last note.
    keys: KeyMap<usize>,
    notes: Vec<Note>,
    /// That of the command that runs.
    pub(super) writer: u64,
}

#[derive(Debug)]
struct Note {
    /// Its position in [`Notes::keys`].
    key: usize,
    is_first: bool,
    /// The codes of the events, and their writer if all have the same.
    names: Vec<u8>,
    writer: u64,
}

impl Notes {
    /// Adds encoded events. Returns the bytes that they take beside the first note of each key.
    pub(super) fn add(&mut self, events: &[u8]) -> usize {
        let (mut reader, mut bytes) = (EventReader::new(events), 0);
        while let Some(event) = reader.next_event() {
            let (count, writer) = (self.notes.len(), self.writer);
            let key = self.keys.get_index_of(event.key);
            let key = key.unwrap_or_else(|| self.keys.insert_full(event.key.into(), count).0);
            let is_first = self.keys[key] == count;
            if is_first || (self.keys[key] + 1 < count && count < ORDERED_NOTES_MAX) {
                self.keys[key] = count;
                self.notes.push(Note { key, is_first, names: Vec::new(), writer });
                bytes += if is_first { 0 } else { event.key.len() };
            }
            let note = &mut self.notes[self.keys[key]];
            note.writer = if note.writer == writer { writer } else { 0 };
            note.names.push(event.name as u8);
            bytes += 1;
        }
        bytes
    }

    /// Encodes them as parts of entries. `is_blind`: no key was fetched.
    pub(super) fn append_to(
        self,
        changes: &mut Vec<Change>,
        is_blind: bool,
        was_missing: impl Fn(&[u8]) -> bool,
    ) {
        let (mut place, has_order) = (0u16, self.keys.len() > 1);
        for Note { key, is_first, names, writer } in self.notes {
            place = place.saturating_add(has_order.into());
            let (key, _) = self.keys.get_index(key).expect("no key is removed");
            let mut flags = u8::from(is_first)
                * ((u8::from(was_missing(key)) * WAS_MISSING) | (u8::from(is_blind) * WAS_ASSUMED));
            for names in names.chunks(StepLimits::current().piece_bytes.max(1)) {
                let header = Header::new(Op::Note, SlotId::of_key(key), WallMillis(0));
                let header = header.with_flags(std::mem::take(&mut flags)).with_place(place);
                changes.push(Change::Command(header.encode(&[key, &writer.to_le_bytes(), names])));
            }
        }
    }
}

/// Records the events of a note, before the change of its key is made.
pub(super) fn apply(
    note: &CommandView<'_>,
    bucket: &mut Bucket,
    clock: LogClock,
    events: &mut EventList,
) {
    let (key, has_writer) = (note.key(), note.number(1) != 0);
    if note.place() != 0 {
        events.begin_part(note.place());
    }
    if note.flags & WAS_MISSING != 0 && !planted(Bug::DeadKeyReplacedSilently) {
        bucket.remove_if_expired(note.slot_of(key), key, clock, events);
    }
    let is_old = note.flags & WAS_ASSUMED != 0 && bucket.get(key, clock).is_some();
    if has_writer {
        events.push(EventName::Writer, note.arg(1));
    }
    for &code in note.arg(2).iter().skip(is_old.into()) {
        events.push(EventName::from_code(code), key);
    }
    if has_writer {
        events.push(EventName::Writer, &[]);
    }
}
