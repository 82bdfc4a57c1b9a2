//! Spreads a list of work over threads.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use coracle_setup::fatal::Fatal;

/// Runs `work` on so many threads. Each item goes to the first that asks for one, and after an
/// error none does. Returns the first error.
pub(crate) fn in_parallel<T: Sync>(
    threads: usize,
    items: &[T],
    work: impl Fn(&mut dyn Iterator<Item = &T>) -> Result<(), Fatal> + Sync,
) -> Result<(), Fatal> {
    let (taken, failure) = (AtomicUsize::new(0), OnceLock::new());
    let next = || match failure.get() {
        None => items.get(taken.fetch_add(1, Ordering::Relaxed)),
        Some(_) => None,
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                if let Err(fatal) = work(&mut std::iter::from_fn(next)) {
                    let _ = failure.set(fatal);
                }
            });
        }
    });
    failure.into_inner().map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_is_taken_once() {
        let counts: Vec<_> = (0..1000).map(|_| AtomicUsize::new(0)).collect();
        let outcome = in_parallel(4, &counts, |counts| {
            for count in counts {
                count.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        assert_eq!(outcome, Ok(()));
        assert!(counts.into_iter().all(|count| count.into_inner() == 1));
    }

    /// The list is too long to be finished.
    #[test]
    fn an_error_stops_all_threads() {
        let (error, begun) = (Fatal::failed("what", "cause", ""), AtomicUsize::new(0));
        let outcome = in_parallel(4, &[(); usize::MAX], |items| {
            if begun.fetch_add(1, Ordering::Relaxed) == 2 {
                return Err(error.clone());
            }
            items.for_each(|()| std::thread::yield_now());
            Ok(())
        });
        assert_eq!(outcome, Err(error));
    }
}
