//! The holds of one bucket: elements that were popped, and may not have reached their clients
//! (`docs/internals/holds.md`). Like keys, they are a function of the log.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coracle_raft::LogIndex;

use crate::CoreAddr;
use crate::command::hold_tag::{Fate, decode_holder, encode_holder};
use crate::store::collection::{Collection, Editor, Garbage, Kind, take_row};
use crate::store::hash::stable_hash;
use crate::store::item::Item;
use crate::store::pair::{Pair, Value};
use crate::values::bytes::{take, take_u32, take_u64};

/// What a hold or a count of failures costs beside its bytes.
const RECORD_BYTES: usize = 96;
/// Counts of failures in one bucket. An element without one begins to count again.
const FAILURES_MAX: usize = 1 << 16;
/// The key of the item that stands for the table. That of a staged transaction is longer.
const ITEM_KEY: &[u8] = b"holds";
/// The first byte of a row of that item.
const HOLD_ROW: u8 = 1;
const FAILURES_ROW: u8 = 2;

/// The number of a pop, and that of a piece of what it has taken.
pub(crate) type HoldId = (u64, u32);

/// Elements of one pop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) holder: CoreAddr,
    pub(crate) fate: Fate,
    pub(crate) is_sorted_set: bool,
    pub(crate) is_from_tail: bool,
    /// Its node has sent clients away, so its element is not to blame if it is abandoned.
    pub(crate) is_excused: bool,
    /// The earlier deliveries of its element that have failed.
    pub(crate) failures: u32,
    /// That of its queue before the pop.
    pub(crate) expires_at: u64,
    pub(crate) queue_len: u32,
    /// The key of the queue, and then rows: each element, and behind it its score if it has one.
    pub(crate) bytes: Vec<u8>,
}

impl Hold {
    pub(crate) fn queue(&self) -> &[u8] {
        &self.bytes[..self.queue_len as usize]
    }

    pub(crate) const fn kind(&self) -> Kind {
        if self.is_sorted_set { Kind::SortedSet } else { Kind::List }
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.encoded_rows();
        std::iter::from_fn(move || take_row(&mut rest))
    }

    /// The failed deliveries of its element, once it is abandoned.
    pub(crate) fn failures_if_abandoned(&self) -> u32 {
        self.failures.saturating_add((self.fate == Fate::Redeliver && !self.is_excused).into())
    }

    /// The format is described in `docs/internals/checkpoint-format.md`.
    pub(crate) fn encode(&self, (number, piece): HoldId) -> Vec<u8> {
        let flags = [self.is_sorted_set, self.is_from_tail, self.is_excused].map(u8::from);
        let parts: [&[u8]; 9] = [
            &[HOLD_ROW],
            &number.to_le_bytes(),
            &piece.to_le_bytes(),
            &encode_holder(self.holder),
            &[self.fate as u8, flags[0] | flags[1] << 1 | flags[2] << 2],
            &self.failures.to_le_bytes(),
            &self.expires_at.to_le_bytes(),
            &self.queue_len.to_le_bytes(),
            &self.bytes,
        ];
        parts.concat()
    }

    /// Decodes untrusted bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(HoldId, Self)> {
        let rest = &mut bytes.strip_prefix(&[HOLD_ROW])?;
        let (id, holder) = ((take_u64(rest)?, take_u32(rest)?), decode_holder(take(rest)?));
        let [fate, flags] = take(rest)?;
        let hold = Self {
            holder,
            fate: Fate::from_code(fate)?,
            is_sorted_set: flags & 1 != 0,
            is_from_tail: flags & 2 != 0,
            is_excused: flags & 4 != 0,
            failures: take_u32(rest)?,
            expires_at: take_u64(rest)?,
            queue_len: take_u32(rest).filter(|&len| len as usize <= rest.len())?,
            bytes: rest.to_vec(),
        };
        Some((id, hold))
    }

    fn encoded_rows(&self) -> &[u8] {
        &self.bytes[self.queue_len as usize..]
    }

    /// In its queue an element has no name but its content.
    fn content(&self) -> Content {
        (self.queue().into(), stable_hash(self.encoded_rows(), 0))
    }
}

/// A queue, and the hash of an element.
type Content = (Box<[u8]>, u64);

/// The table of holds of one bucket.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    holds: BTreeMap<HoldId, Hold>,
    /// The failed deliveries of the elements that are back in their queues.
    failures: BTreeMap<Content, u32>,
    /// Has the [`queue_bit`] of each queue with a lasting hold or a count, so that the deletion of
    /// other keys rarely searches. It may differ between replicas.
    queues: u64,
    bytes: usize,
}

impl Holds {
    /// By ascending id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (HoldId, &Hold)> {
        self.holds.iter().map(|(&id, hold)| (id, hold))
    }

    /// The pieces of one pop, in the order in which it took them.
    pub(crate) fn pieces(&self, number: u64) -> impl DoubleEndedIterator<Item = (HoldId, &Hold)> {
        self.holds.range(ids_of(number)).map(|(&id, hold)| (id, hold))
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a new hold, which takes over the count of its element.
    pub(crate) fn add(&mut self, id: HoldId, mut hold: Hold) {
        if hold.fate == Fate::Redeliver
            && !self.failures.is_empty()
            && let Some(failures) = self.failures.remove(&hold.content())
        {
            hold.failures = failures;
            self.bytes -= RECORD_BYTES + hold.queue().len();
        }
        self.insert(id, hold);
    }

    pub(crate) fn remove(&mut self, id: HoldId) -> Option<Hold> {
        let hold = self.holds.remove(&id)?;
        self.bytes -= RECORD_BYTES + hold.bytes.len();
        if self.bytes == 0 {
            self.queues = 0;
        }
        Some(hold)
    }

    /// Removes all pieces of these pops.
    pub(crate) fn release(&mut self, numbers: &[[u8; 8]]) {
        for number in numbers.iter().copied().map(u64::from_le_bytes) {
            for (_, hold) in self.holds.extract_if(ids_of(number), |_, _| true) {
                self.bytes -= RECORD_BYTES + hold.bytes.len();
            }
        }
        if self.bytes == 0 {
            self.queues = 0;
        }
    }

    pub(crate) fn excuse(&mut self, numbers: &[[u8; 8]]) {
        for number in numbers.iter().copied().map(u64::from_le_bytes) {
            self.holds.range_mut(ids_of(number)).for_each(|(_, hold)| hold.is_excused = true);
        }
    }

    /// Keeps the failed deliveries of an element that is back in its queue.
    pub(crate) fn count_failures(&mut self, hold: &Hold, failures: u32) {
        if failures > 0 && self.failures.len() < FAILURES_MAX {
            self.insert_failures(hold.content(), failures);
        }
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Removes the counts of a queue that is empty.
    pub(crate) fn forget_failures(&mut self, queue: &[u8]) {
        let contents = (Box::from(queue), 0)..=(Box::from(queue), u64::MAX);
        let count = self.failures.extract_if(contents, |_, _| true).count();
        self.bytes -= count * (RECORD_BYTES + queue.len());
    }

    /// Whether [`Self::purge`] may find anything.
    #[inline]
    pub(crate) fn may_have(&self, queue: &[u8]) -> bool {
        self.queues != 0 && self.queues & queue_bit(queue) != 0
    }

    /// Removes the lasting holds and the counts of a queue that a client has deleted.
    pub(crate) fn purge(&mut self, queue: &[u8]) {
        self.remove_all(|hold| hold.fate.lasts() && hold.queue() == queue);
        self.forget_failures(queue);
    }

    /// Removes all holds and counts of the queues that pass the test.
    pub(crate) fn flush(&mut self, test: impl Fn(&[u8]) -> bool) {
        self.remove_all(|hold| test(hold.queue()));
        for ((queue, _), _) in self.failures.extract_if(.., |(queue, _), _| test(queue)) {
            self.bytes -= RECORD_BYTES + queue.len();
        }
    }

    /// 0 for an empty table, as on nodes that know none.
    pub(super) fn digest(&self) -> u64 {
        self.rows().map(|row| stable_hash(&row, 0)).fold(0, u64::wrapping_add)
    }

    /// The table as an item of this version, which is how checkpoints and snapshots carry it: in
    /// parts, however large it is. `None` if it is empty.
    pub(super) fn to_item(&self, version: LogIndex) -> Option<Item> {
        let (mut rows, mut garbage) = (Collection::new(Kind::List), Garbage::default());
        let mut editor = Editor::new(&mut rows, &mut garbage, None);
        self.rows().for_each(|row| editor.insert(editor.len(), &row));
        let pair = (!rows.is_empty()).then(|| Pair::new(ITEM_KEY, Value::Collection(rows)))?;
        Some(Item { pair, version, expires_at: 0, checksum: 0 })
    }

    pub(super) fn is_item(item: &Item) -> bool {
        item.key() == ITEM_KEY
    }

    /// The inverse of [`Self::to_item`]; `None` if the item is malformed.
    pub(super) fn from_item(item: &Item) -> Option<Self> {
        let (mut table, rows) = (Self::default(), item.value().collection()?);
        for row in rows.range(0..rows.len()) {
            if let Some(mut rest) = row.strip_prefix(&[FAILURES_ROW]) {
                let (hash, failures) = (take_u64(&mut rest)?, take_u32(&mut rest)?);
                table.insert_failures((rest.into(), hash), failures);
            } else {
                let (id, hold) = Hold::decode(row)?;
                table.insert(id, hold);
            }
        }
        Some(table)
    }

    fn rows(&self) -> impl Iterator<Item = Vec<u8>> {
        let counts = self.failures.iter().map(|((queue, hash), failures)| {
            [&[FAILURES_ROW][..], &hash.to_le_bytes(), &failures.to_le_bytes(), queue].concat()
        });
        self.iter().map(|(id, hold)| hold.encode(id)).chain(counts)
    }

    /// Adds a hold as it is.
    pub(crate) fn insert(&mut self, id: HoldId, hold: Hold) {
        if hold.fate.lasts() {
            self.queues |= queue_bit(hold.queue());
        }
        self.bytes += RECORD_BYTES + hold.bytes.len();
        if let Some(old) = self.holds.insert(id, hold) {
            self.bytes -= RECORD_BYTES + old.bytes.len();
        }
    }

    /// Equal elements share a count. Their sum would condemn many that have failed once.
    fn insert_failures(&mut self, content: Content, failures: u32) {
        let bytes = RECORD_BYTES + content.0.len();
        self.queues |= queue_bit(&content.0);
        let count = self.failures.entry(content).or_insert_with(|| {
            self.bytes += bytes;
            0
        });
        *count = failures.max(*count);
    }

    fn remove_all(&mut self, test: impl Fn(&Hold) -> bool) {
        for (_, hold) in self.holds.extract_if(.., |_, hold| test(hold)) {
            self.bytes -= RECORD_BYTES + hold.bytes.len();
        }
    }
}

const fn ids_of(number: u64) -> RangeInclusive<HoldId> {
    (number, 0)..=(number, u32::MAX)
}

fn queue_bit(queue: &[u8]) -> u64 {
    1 << (coracle_crc::crc32c(queue) % u64::BITS)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::collection::put_row;
    use crate::testing::addr;

    fn hold(queue: u8, element: u8, fate: Fate) -> Hold {
        let mut bytes = vec![queue];
        put_row(&[element], &mut bytes);
        let (is_sorted_set, is_from_tail, is_excused) = (false, element > 1, false);
        let (holder, failures, expires_at, queue_len) = (addr(2, 1), 0, 77, 1);
        Hold {
            holder,
            fate,
            is_sorted_set,
            is_from_tail,
            is_excused,
            failures,
            expires_at,
            queue_len,
            bytes,
        }
    }

    proptest! {
        #[test]
        fn a_table_survives_as_an_item_and_counts_its_bytes(
            steps in prop::collection::vec((0..7u8, 0..5u64, 0..3u8, 0..3u8), 0..60),
        ) {
            let mut table = Holds::default();
            for (step, number, queue, element) in steps {
                let new = hold(queue, element, Fate::from_code(step % 3).unwrap());
                match step {
                    0..=2 => table.add((number, element.into()), new),
                    3 => table.release(&[number.to_le_bytes()]),
                    4 => table.excuse(&[number.to_le_bytes()]),
                    5 => table.count_failures(&new, number as u32),
                    _ if table.may_have(&[queue]) => table.purge(&[queue]),
                    _ => {}
                }
                let has_lasting = |it: (_, &Hold)| it.1.fate.lasts() && it.1.queue() == [queue];
                prop_assert!(step < 6 || !table.iter().any(has_lasting));
            }
            let item = table.to_item(LogIndex::ZERO);
            let copy = item.map_or_else(Holds::default, |it| Holds::from_item(&it).unwrap());
            prop_assert_eq!((&copy.holds, &copy.failures), (&table.holds, &table.failures));
            prop_assert_eq!((copy.bytes(), copy.digest()), (table.bytes(), table.digest()));
            table.flush(|_| true);
            prop_assert_eq!((table.bytes(), table.digest()), (0, 0));
        }
    }

    #[test]
    fn the_bytes_of_a_hold_stay_and_cut_ones_are_refused() {
        let bytes = hold(b'q', 2, Fate::Requeue).encode((5, 6));
        let want = b"\x01\x05\0\0\0\0\0\0\0\x06\0\0\0\x02\0\0\0\x01\0\x01\x02\0\0\0\0\
                     M\0\0\0\0\0\0\0\x01\0\0\0q\x01\x02";
        assert_eq!(bytes, want);
        assert!((0..bytes.len() - 2).all(|len| Hold::decode(&bytes[..len]).is_none()));
    }
}
