//! Fingerprints of the elements that a node's clients have lately removed. A wrong match only
//! admits one push that would have been refused.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Fingerprints of one generation. Two are kept, in about a megabyte.
const GENERATION_LEN_MAX: usize = 1 << 15;
/// Elements of one command or reply that are looked at.
const ELEMENTS_MAX: usize = 10_000;
/// Bytes at each end of an element that are searched for an id.
const SEARCHED_BYTES: usize = 2048;
/// Characters of the shortest id, which is Sidekiq's. Celery and RQ have UUIDs.
const ID_BYTES: usize = 24;

/// How often each fingerprint was removed and not pushed again, the newer generation first. The
/// cores of a node share it, and use it only while memory is short.
#[derive(Debug, Default)]
pub(super) struct RemovedJobs(Mutex<[BTreeMap<u32, u32>; 2]>);

impl RemovedJobs {
    pub(super) fn add<'a>(&self, elements: impl Iterator<Item = &'a [u8]>) {
        for print in elements.take(ELEMENTS_MAX).map(fingerprint) {
            let [newer, older] = &mut *self.generations();
            if newer.len() >= GENERATION_LEN_MAX {
                *older = std::mem::take(newer);
            }
            let count = newer.entry(print).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Forgets one removal for each element. Returns whether any had one.
    pub(super) fn take_any<'a>(&self, elements: impl Iterator<Item = &'a [u8]>) -> bool {
        let take = |print: &u32| {
            let mut generations = self.generations();
            let mut counts = generations.iter_mut().filter_map(|it| it.get_mut(print));
            counts.find(|count| **count > 0).map(|count| *count -= 1).is_some()
        };
        elements.take(ELEMENTS_MAX).map(fingerprint).filter(take).count() > 0
    }

    /// Forgets all, so that the removals of one shortage admit no producer in the next.
    pub(super) fn clear(&self) {
        *self.generations() = Default::default();
    }

    fn generations(&self) -> MutexGuard<'_, [BTreeMap<u32, u32>; 2]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A checksum of what stays when a library updates the times and counts in a job: its first
/// hexadecimal id, or else its beginning.
fn fingerprint(element: &[u8]) -> u32 {
    let searched = element.len().min(SEARCHED_BYTES);
    let ends = [&element[..searched], &element[element.len() - searched..]];
    let is_separator = |byte: &u8| !matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-');
    let mut words = ends.into_iter().flat_map(|end| end.split(is_separator));
    let id = words.find(|word| word.len() >= ID_BYTES);
    coracle_crc::crc32c(id.unwrap_or(&element[..element.len().min(ID_BYTES)]))
}

#[cfg(test)]
mod tests {
    use std::iter::once;

    use super::*;

    #[test]
    fn a_job_is_known_once_by_its_id_among_a_bounded_number() {
        let job = |id: usize, at: u32| format!(r#"{{"at":{at},"jid":"{id:024x}"}}"#).into_bytes();
        let (removed, last) = (RemovedJobs::default(), 2 * GENERATION_LEN_MAX + 9);
        (0..=last).for_each(|id| removed.add(once(&job(id, 1)[..])));
        let ids = [last, last, last - GENERATION_LEN_MAX, 0, last + 1];
        let known = ids.map(|id| removed.take_any(once(&job(id, 22)[..])));
        assert_eq!(known, [true, false, true, false, false]);
    }
}
