//! Prefetch hints for the two ends of a queue.

use std::collections::VecDeque;

/// The addresses of a queue's first item and of the slot after its last one.
#[inline]
pub fn queue_ends<T>(queue: &VecDeque<T>) -> [*const u8; 2] {
    let (front, back) = queue.as_slices();
    let last = if back.is_empty() { front } else { back };
    [front.as_ptr().cast(), last.as_ptr_range().end.cast()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ends_of_a_queue_are_where_it_pops_and_pushes() {
        let mut queue = VecDeque::<u64>::with_capacity(8);
        queue.extend(0..7);
        queue.drain(..5);
        queue.extend(7..10);
        let [first, next] = queue_ends(&queue);
        queue.push_back(10);
        let address = |item: Option<&u64>| std::ptr::from_ref(item.expect("an item")).cast();
        assert_eq!([first, next], [address(queue.front()), address(queue.back())]);
    }
}
