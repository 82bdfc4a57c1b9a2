//! Keys that wait to be compared, oldest first.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use ahash::RandomState;

use super::extent::Extent;
use super::marker::{Key, Position};

/// What a key takes in memory, beside its name and its parts.
const KEY_BYTES: usize = 160;

/// A key that was taken from the agenda.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) key: Key,
    pub(super) extent: Extent,
    /// No write before this has brought it there. `None` if no write has.
    pub(super) since: Option<Position>,
}

pub(super) struct Agenda {
    extents: HashMap<Key, Extent, RandomState>,
    /// By position. It may have keys that were removed, and keys twice.
    order: VecDeque<(Option<Position>, Key)>,
    size_bytes: usize,
}

impl Agenda {
    pub(super) fn new() -> Self {
        let seed = crate::load::hold::random_id() as usize;
        let extents = HashMap::with_hasher(RandomState::with_seed(seed));
        Self { extents, order: VecDeque::new(), size_bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.extents.len()
    }

    pub(super) const fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(super) fn extent(&self, key: &Key) -> Option<&Extent> {
        self.extents.get(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.order.iter().map(|it| &it.1).filter(|key| self.extents.contains_key(key))
    }

    /// The [`Item::since`] of the first key.
    pub(super) fn oldest(&mut self) -> Option<Option<Position>> {
        while self.order.pop_front_if(|it| !self.extents.contains_key(&it.1)).is_some() {}
        self.order.front().map(|it| it.0)
    }

    /// Adds what is newer than all that it has.
    pub(super) fn push_back(&mut self, Item { key, extent, since }: Item) {
        match self.extents.entry(key) {
            Entry::Occupied(mut entry) => {
                self.size_bytes -= entry.get().size_bytes();
                entry.get_mut().add(extent);
                self.size_bytes += entry.get().size_bytes();
            }
            Entry::Vacant(entry) => {
                self.size_bytes += size_bytes(entry.key(), &extent);
                self.order.push_back((since, entry.key().clone()));
                entry.insert(extent);
            }
        }
    }

    /// Adds what is older than all that it has.
    pub(super) fn push_front(&mut self, Item { key, mut extent, since }: Item) {
        if let Some(later) = self.remove(&key) {
            extent.add(later);
        }
        self.size_bytes += size_bytes(&key, &extent);
        self.order.push_front((since, key.clone()));
        self.extents.insert(key, extent);
    }

    /// Puts keys first, to be compared whole.
    pub(super) fn put_first(&mut self, keys: Vec<Key>) {
        for key in keys.into_iter().rev() {
            self.push_front(Item { key, extent: Extent::Whole, since: None });
        }
    }

    pub(super) fn pop(&mut self) -> Option<Item> {
        loop {
            let (since, key) = self.order.pop_front()?;
            if let Some(extent) = self.remove(&key) {
                return Some(Item { key, extent, since });
            }
        }
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Extent> {
        let extent = self.extents.remove(key)?;
        self.size_bytes -= size_bytes(key, &extent);
        Some(extent)
    }
}

fn size_bytes(key: &Key, extent: &Extent) -> usize {
    KEY_BYTES + 2 * key.name.len() + extent.size_bytes()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A follower that resumes reads the writes again from that position.
        #[test]
        fn no_key_waits_for_a_write_before_the_oldest_position(
            steps in proptest::collection::vec((0..5u8, 0..6u8), 0..200),
        ) {
            let (mut agenda, mut model) = (Agenda::new(), BTreeMap::new());
            let mut taken = Vec::<(u64, Item)>::new();
            for (offset, (step, name)) in (0..).zip(steps) {
                let (key, since) = (Key::new(0, &[name]), Some(Position { offset, database: 0 }));
                match step {
                    0 | 1 => {
                        model.entry(key.clone()).or_insert(offset);
                        agenda.push_back(Item { key, extent: Extent::Whole, since });
                    }
                    2 if taken.is_empty() => {
                        let items = std::iter::from_fn(|| agenda.pop()).take(name.into());
                        taken.extend(items.map(|it| (model.remove(&it.key).unwrap(), it)));
                    }
                    3 => {
                        for (first, item) in taken.drain(..).rev() {
                            model.insert(item.key.clone(), first);
                            agenda.push_front(item);
                        }
                    }
                    _ => assert_eq!(agenda.remove(&key).is_some(), model.remove(&key).is_some()),
                }
                let oldest = agenda.oldest().map(|it| it.unwrap().offset);
                prop_assert_eq!(oldest.is_some(), !model.is_empty());
                prop_assert!(oldest <= model.values().copied().min());
                prop_assert_eq!(agenda.size_bytes(), model.len() * (KEY_BYTES + 2));
            }
        }
    }
}
