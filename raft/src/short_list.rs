//! A small vector with inline storage.
//!
//! With many groups, every separately allocated list costs one more cache miss per step.

use std::ops::{Deref, DerefMut};

/// A list of which up to `N` items need no allocation.
#[derive(Clone, Debug)]
pub(crate) enum ShortList<T, const N: usize> {
    Inline { len: usize, items: [T; N] },
    Allocated(Vec<T>),
}

impl<T: Copy + Default, const N: usize> Default for ShortList<T, N> {
    fn default() -> Self {
        Self::Inline { len: 0, items: [T::default(); N] }
    }
}

impl<T: Copy + Default, const N: usize> ShortList<T, N> {
    #[inline]
    pub(crate) fn push(&mut self, item: T) {
        match self {
            Self::Inline { len, items } if *len < N => {
                items[*len] = item;
                *len += 1;
            }
            Self::Inline { items, .. } => *self = Self::Allocated([items, &[item][..]].concat()),
            Self::Allocated(items) => items.push(item),
        }
    }

    /// Removes the first item if it is `wanted`. This moves all others.
    #[inline]
    pub(crate) fn pop_front_if(&mut self, wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        let first = *self.first().filter(|first| wanted(first))?;
        match self {
            Self::Inline { len, items } => {
                items.copy_within(1.., 0);
                *len -= 1;
            }
            Self::Allocated(items) if items.len() == 1 => self.clear(),
            Self::Allocated(items) => _ = items.remove(0),
        }
        Some(first)
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<T: Copy + Default, const N: usize> FromIterator<T> for ShortList<T, N> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut list = Self::default();
        items.into_iter().for_each(|item| list.push(item));
        list
    }
}

impl<T, const N: usize> Deref for ShortList<T, N> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        match self {
            Self::Inline { len, items } => &items[..*len],
            Self::Allocated(items) => items,
        }
    }
}

impl<T, const N: usize> DerefMut for ShortList<T, N> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::Inline { len, items } => &mut items[..*len],
            Self::Allocated(items) => items,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::rng::Rng;

    #[test]
    fn it_holds_what_a_queue_holds_and_no_allocation_once_it_is_empty() {
        let (mut list, mut queue) = (ShortList::<u32, 3>::default(), VecDeque::new());
        let (mut rng, mut allocated) = (Rng::new(1), 0);
        for item in 0..2000 {
            if rng.below(3) == 0 {
                list.push(item);
                queue.push_back(item);
            } else {
                let is_wanted = rng.below(4) > 0;
                assert_eq!(list.pop_front_if(|_| is_wanted), queue.pop_front_if(|_| is_wanted));
            }
            assert!(list.iter().eq(&queue));
            let is_allocated = matches!(list, ShortList::Allocated(_));
            assert!(!(is_allocated && queue.is_empty()));
            allocated += u32::from(is_allocated);
        }
        assert!(allocated > 100, "it was long only {allocated} times");
    }
}
