//! Predicts the keys of a script that goes through a list of ids (`docs/internals/scripts.md`).
//!
//! If it has used `job:7` and now needs `job:9`, and 9 follows 7 in a reply or in its arguments,
//! the next elements name its next keys. A wrong prediction only wastes reads.

use std::hash::{BuildHasher, BuildHasherDefault};

use ahash::AHasher;
use hashbrown::HashTable;

use crate::Reply;

/// Elements that make a list worth remembering, and the most that are kept of one.
const ELEMENTS_MIN: usize = 4;
const ELEMENTS_MAX: usize = 4 << 20;
/// Bytes of an element that may be an id, and of a key that is searched for one.
const ID_BYTES_MAX: usize = 127;
const KEY_BYTES_MAX: usize = 512;
/// Keys that are read ahead for each one that has followed the pattern, and the most at once.
const GROWTH: usize = 32;
const AHEAD_MAX: usize = 65_536;
/// One key may have followed it by chance.
const FIRST_AHEAD: usize = 8;
/// The ways through a list: forwards, over pairs such as members and scores, and backwards.
const STRIDES: [isize; 3] = [1, 2, -1];

/// The lists that a pass has seen. Each has less than half the length of the one before it, so the
/// replies inside a loop do not displace the list that it goes through.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    lists: Vec<List>,
    pops: usize,
}

#[derive(Debug, Default)]
struct List {
    bytes: Vec<u8>,
    ends: Vec<u32>,
    /// Bit `n` is set if an element has `n` bytes.
    lengths: u128,
    /// The first position of each element. It is filled when the first key is missed.
    positions: HashTable<u32>,
}

impl ReadAhead {
    pub(super) fn add_reply(&mut self, reply: &Reply) {
        fn id(element: &Reply) -> &[u8] {
            match element {
                Reply::Array(pair) => pair.first().map_or(&[], id),
                _ => element.as_bytes().unwrap_or_default(),
            }
        }
        match reply {
            Reply::Array(all) | Reply::Set(all) if all.len() >= ELEMENTS_MIN => {
                self.add(all.iter().map(id));
            }
            // The page of a scan, behind its cursor.
            Reply::Array(parts) => parts.last().into_iter().for_each(|it| self.add_reply(it)),
            Reply::Map(pairs) => self.add(pairs.iter().flat_map(|(a, b)| [id(a), id(b)])),
            _ => {}
        }
    }

    pub(super) fn add<'a>(&mut self, elements: impl Iterator<Item = &'a [u8]>) {
        let mut list = List::default();
        for element in elements.take(ELEMENTS_MAX) {
            if element.len() <= ID_BYTES_MAX {
                list.bytes.extend_from_slice(element);
                list.lengths |= 1 << element.len();
            }
            list.ends.push(list.bytes.len() as u32);
        }
        if list.ends.len() >= ELEMENTS_MIN {
            self.lists.retain(|it| it.ends.len() > 2 * list.ends.len());
            self.lists.push(list);
        }
    }

    /// Counts the pop of one element. Now and then it returns how many of that list to add.
    pub(super) fn count_pop(&mut self) -> Option<usize> {
        self.pops += 1;
        (GROWTH.pow(self.pops.ilog(GROWTH)) == self.pops).then_some(self.pops * GROWTH)
    }

    /// Adds the keys that will probably follow this one.
    pub(super) fn predict(
        &mut self,
        key: &[u8],
        is_used: impl Fn(&[u8]) -> bool,
        ahead: &mut Vec<Box<[u8]>>,
    ) {
        if key.len() <= KEY_BYTES_MAX {
            let found = self.lists.iter_mut().find_map(|list| list.predict(key, &is_used));
            ahead.extend(found.into_iter().flatten());
        }
    }
}

impl List {
    fn predict(&mut self, key: &[u8], is_used: impl Fn(&[u8]) -> bool) -> Option<Vec<Box<[u8]>>> {
        self.index();
        let lengths = (1..=key.len().min(ID_BYTES_MAX)).filter(|len| self.lengths >> len & 1 != 0);
        let mut parts = lengths.rev().flat_map(|len| key.windows(len).enumerate());
        parts.find_map(|(start, id)| {
            let &at = self.positions.find(hash(id), |&at| self.get(at as usize) == Some(id))?;
            let (prefix, suffix) = (&key[..start], &key[start + id.len()..]);
            let list = &*self;
            let names = |stride: isize| {
                let other = move |n| list.get((at as usize).checked_add_signed(n * stride)?);
                (1..)
                    .map_while(other)
                    .map(move |id| [prefix, id, suffix].concat().into_boxed_slice())
            };
            STRIDES.into_iter().find_map(|stride| {
                let earlier = names(-stride).take(AHEAD_MAX / GROWTH);
                let run = earlier.take_while(|key| is_used(key)).count();
                let count = if run == 1 { FIRST_AHEAD } else { run * GROWTH };
                (run > 0).then(|| names(stride).take(count).collect())
            })
        })
    }

    fn get(&self, position: usize) -> Option<&[u8]> {
        let end = *self.ends.get(position)? as usize;
        let start = position.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        Some(&self.bytes[start..end])
    }

    fn index(&mut self) {
        if !self.positions.is_empty() {
            return;
        }
        let mut positions = HashTable::with_capacity(self.ends.len());
        let id = |&at: &u32| self.get(at as usize).unwrap_or_default();
        for at in 0..self.ends.len() as u32 {
            positions.entry(hash(id(&at)), |it| id(it) == id(&at), |it| hash(id(it))).or_insert(at);
        }
        self.positions = positions;
    }
}

/// Seeded like a [`KeyMap`](super::copies::KeyMap).
fn hash(id: &[u8]) -> u64 {
    BuildHasherDefault::<AHasher>::default().hash_one(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_keys_in_the_order_of_a_list_predict_the_next() {
        for (list, used, missed, want) in [
            ("7 9 12 3", "job:7", "job:9", "job:12 job:3"),
            ("7 9 12 3", "other:7", "job:9", ""),
            ("7 9 12 3", "job:3:log", "job:12:log", "job:9:log job:7:log"),
            ("a 1 b 2 c 3", "a", "b", "c"),
            ("1 2 3 2024", "y2024:1", "y2024:2", "y2024:3 y2024:2024"),
        ] {
            let (mut lists, mut ahead) = (ReadAhead::default(), Vec::new());
            lists.add(list.split(' ').map(str::as_bytes));
            lists.predict(missed.as_bytes(), |key| key == used.as_bytes(), &mut ahead);
            assert_eq!(ahead.join(&b' '), want.as_bytes(), "{list}: {used}, {missed}");
        }
    }
}
