//! Some of a store's buckets, by their indexes. To look at each bucket would miss the CPU's cache.

use std::iter::successors;

#[derive(Debug)]
pub(super) struct BucketSet(Box<[u64]>);

impl BucketSet {
    /// An empty set for a store of so many buckets.
    pub(super) fn new(count: usize) -> Self {
        Self(vec![0; count.div_ceil(64)].into())
    }

    pub(super) fn toggle(&mut self, index: usize) {
        self.0[index / 64] ^= 1 << (index % 64);
    }

    /// In ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().enumerate().flat_map(|(at, &word)| {
            let rests = successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
            rests
                .take_while(|&rest| rest != 0)
                .map(move |it| 64 * at + it.trailing_zeros() as usize)
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_has_what_was_toggled_an_odd_number_of_times(
            toggled in prop::collection::vec(0..130usize, 0..300)
        ) {
            let mut set = BucketSet::new(130);
            toggled.iter().for_each(|&index| set.toggle(index));
            let is_odd = |index: &usize| toggled.iter().filter(|it| *it == index).count() % 2 == 1;
            prop_assert_eq!(Vec::from_iter(set.iter()), Vec::from_iter((0..130).filter(is_odd)));
        }
    }
}
