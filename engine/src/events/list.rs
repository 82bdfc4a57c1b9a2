//! Events as bytes, in journals and between cores.
//!
//! An event is the code of its name, the length of its key as three little-endian bytes, and the
//! key. With the bit [`SAME_KEY`] it is only the code. Lists may be concatenated.

use std::ops::Range;

use super::name::EventName;

/// The event has the key of the one before.
const SAME_KEY: u8 = 0x80;
/// The memory that an empty list keeps.
const KEPT_BYTES: usize = 64 << 10;

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyEvent<'a> {
    /// What has happened.
    pub name: EventName,
    /// With the prefix of its database, see [`Database::split`](crate::Database::split).
    pub key: &'a [u8],
    /// See [`Command::set_writer`](crate::command::Command::set_writer); otherwise 0.
    pub writer: u64,
}

/// Collects events. The default one drops them. Each write makes and moves some, so it is one word.
#[derive(Debug, Default)]
pub(crate) struct EventList(Option<Box<Recorded>>);

#[derive(Debug, Default)]
struct Recorded {
    bytes: Vec<u8>,
    last_key: Range<usize>,
    /// The offset at which each part but the first begins, and its place.
    parts: Vec<(usize, u16)>,
    /// The offset of the last part.
    part_start: usize,
}

impl EventList {
    pub(crate) fn recording() -> Self {
        Self(Some(Box::default()))
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, name: EventName, key: &[u8]) {
        let Some(Recorded { bytes, last_key, part_start, .. }) = self.0.as_deref_mut() else {
            return;
        };
        if bytes.len() > *part_start && bytes[last_key.clone()] == *key {
            return bytes.push(name as u8 | SAME_KEY);
        }
        let [a, b, c, ..] = key.len().to_le_bytes();
        bytes.extend_from_slice(&[name as u8, a, b, c]);
        *last_key = bytes.len()..bytes.len() + key.len();
        bytes.extend_from_slice(key);
    }

    /// Gives the following events a *place* among those of their entry, which other buckets record
    /// apart. The first ones have place 0.
    pub(crate) fn begin_part(&mut self, place: u16) {
        if let Some(list) = &mut self.0 {
            list.part_start = list.bytes.len();
            list.parts.push((list.part_start, place));
        }
    }

    #[inline]
    pub(crate) fn has_parts(&self) -> bool {
        self.0.as_ref().is_some_and(|list| !list.parts.is_empty())
    }

    /// Passes on the events of each place, which can be read by themselves.
    pub(crate) fn for_each_part(&self, mut take: impl FnMut(u16, &[u8])) {
        let (bytes, mut start, mut place) = (self.bytes(), 0, 0);
        for &(end, next) in self.0.iter().flat_map(|list| &list.parts) {
            if start < end {
                take(place, &bytes[start..end]);
            }
            (start, place) = (end, next);
        }
        take(place, &bytes[start..]);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |list| &list.bytes)
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        let Some(list) = &mut self.0 else { return };
        list.bytes.clear();
        list.bytes.shrink_to(KEPT_BYTES);
        list.parts.clear();
        list.part_start = 0;
    }
}

/// Goes through encoded events. It ends at bytes that are none.
#[derive(Clone, Debug)]
pub struct EventReader<B = Vec<u8>> {
    bytes: B,
    offset: usize,
    key: Range<usize>,
    writer: u64,
}

impl<B: AsRef<[u8]>> EventReader<B> {
    pub(crate) const fn new(bytes: B) -> Self {
        Self { bytes, offset: 0, key: 0..0, writer: 0 }
    }

    /// The next event, which is no [`EventName::Writer`].
    #[inline]
    pub fn next_event(&mut self) -> Option<KeyEvent<'_>> {
        let bytes = self.bytes.as_ref();
        loop {
            let (&code, rest) = bytes.get(self.offset..)?.split_first()?;
            if code & SAME_KEY == 0 {
                let (&[a, b, c], start) = (rest.first_chunk()?, self.offset + 4);
                self.key = start..start + u32::from_le_bytes([a, b, c, 0]) as usize;
                self.offset = self.key.end;
            } else {
                self.offset += 1;
            }
            let key = bytes.get(self.key.clone())?;
            match EventName::from_code(code & !SAME_KEY) {
                EventName::Writer => self.writer = key.try_into().map_or(0, u64::from_le_bytes),
                name => return Some(KeyEvent { name, key, writer: self.writer }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_back_and_cut_ones_are_left_out() {
        use EventName::{Del, Expire, Set, Writer};
        let (mut list, long) = (EventList::recording(), vec![b'k'; 70_000]);
        let writer = 7u64.to_le_bytes();
        let events: [(_, &[u8]); 6] =
            [(Set, b""), (Expire, b""), (Writer, &writer), (Set, &long), (Writer, b""), (Del, b"")];
        events.iter().for_each(|(name, key)| list.push(*name, key));
        let want = [(Set, 0, 0), (Expire, 0, 0), (Set, 70_000, 7), (Del, 0, 0)];
        for (len, count) in [(0, 0), (3, 0), (5, 2), (1000, 2), (list.bytes().len(), 4)] {
            let mut reader = EventReader::new(&list.bytes()[..len]);
            let next = || reader.next_event().map(|it| (it.name, it.key.len(), it.writer));
            assert_eq!(Vec::from_iter(std::iter::from_fn(next)), want[..count], "{len} bytes");
        }
    }
}
