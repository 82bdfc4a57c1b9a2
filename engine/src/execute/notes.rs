//! A coordinator logs one final change for each key. A *note* beside it has the names of the events
//! that have led there, and replicas record them at the commit.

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

/// The events of one pass.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The codes of each key's names, and their writer if all have the same.
    keys: KeyMap<(Vec<u8>, u64)>,
    /// That of the command that runs.
    pub(super) writer: u64,
}

impl Notes {
    /// Adds encoded events. Returns their number.
    pub(super) fn add(&mut self, events: &[u8]) -> usize {
        let (mut reader, mut count) = (EventReader::new(events), 0);
        while let Some(event) = reader.next_event() {
            let (names, writer) = match self.keys.get_index_of(event.key) {
                Some(at) => &mut self.keys[at],
                None => self.keys.entry(event.key.into()).or_insert((Vec::new(), self.writer)),
            };
            *writer = if *writer == self.writer { self.writer } else { 0 };
            names.push(event.name as u8);
            count += 1;
        }
        count
    }

    /// Encodes them as parts of entries. `is_blind`: no key was fetched.
    pub(super) fn append_to(
        self,
        changes: &mut Vec<Change>,
        is_blind: bool,
        was_missing: impl Fn(&[u8]) -> bool,
    ) {
        for (key, (names, writer)) in self.keys {
            let mut flags =
                (u8::from(was_missing(&key)) * WAS_MISSING) | (u8::from(is_blind) * WAS_ASSUMED);
            for names in names.chunks(StepLimits::current().piece_bytes.max(1)) {
                let header = Header::new(Op::Note, SlotId::of_key(&key), WallMillis(0));
                let header = header.with_flags(std::mem::take(&mut flags));
                changes.push(Change::Command(header.encode(&[&key, &writer.to_le_bytes(), names])));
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
