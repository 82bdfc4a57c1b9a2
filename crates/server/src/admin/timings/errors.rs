//! Counts of error replies by their code, for `INFO errorstats`.

use std::collections::BTreeMap;
use std::sync::Mutex;

use coracle_engine::CoreId;

use crate::mutex::lock;

/// Codes that a core tells apart. Scripts can invent any number; further ones count only in the
/// total.
const CODES_MAX: usize = 128;
/// A longer first word is no code, and counts as `ERR`.
const CODE_BYTES_MAX: usize = 32;

/// Error replies since the last reset.
#[derive(Debug, Default)]
pub(crate) struct ErrorCounts {
    pub(crate) total: u64,
    pub(crate) by_code: BTreeMap<String, u64>,
}

/// The error counts of all cores of a node. Each core has a lock of its own, so a flood of `MOVED`
/// or `OOM` makes no core wait for another.
pub(crate) struct ErrorCounters(Box<[Mutex<ErrorCounts>]>);

impl ErrorCounters {
    pub(super) fn new(cores: u16) -> Self {
        Self((0..cores).map(|_| Mutex::default()).collect())
    }

    /// Counts an error reply with this text.
    #[cold]
    pub(crate) fn count(&self, core: CoreId, text: &str) {
        let (code, mut counts) = (code_of(text), lock(&self.0[usize::from(core.0)]));
        counts.total += 1;
        if let Some(count) = counts.by_code.get_mut(code) {
            *count += 1;
        } else if counts.by_code.len() < CODES_MAX {
            counts.by_code.insert(code.to_owned(), 1);
        }
    }

    /// Sums the counts of all cores.
    pub(crate) fn sum(&self) -> ErrorCounts {
        let mut sum = ErrorCounts::default();
        for counts in self.0.iter().map(lock) {
            sum.total += counts.total;
            for (code, count) in &counts.by_code {
                *sum.by_code.entry(code.clone()).or_default() += count;
            }
        }
        sum
    }

    /// Forgets all counts and codes (`CONFIG RESETSTAT`).
    pub(crate) fn reset(&self) {
        self.0.iter().for_each(|counts| *lock(counts) = ErrorCounts::default());
    }
}

/// The first word of an error, if it can be part of a field name in `INFO`.
fn code_of(text: &str) -> &str {
    let word = text.split_once(' ').map_or(text, |(word, _)| word);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let is_code = (1..=CODE_BYTES_MAX).contains(&word.len()) && word.bytes().all(is_plain);
    if is_code { word } else { "ERR" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_plain_words_and_their_number_is_bounded() {
        let errors = ErrorCounters::new(2);
        for text in ["ERR x", "", "a:b c", "x\r\nrole:slave", &"X".repeat(CODE_BYTES_MAX + 1)] {
            errors.count(CoreId(0), text);
        }
        errors.count(CoreId(1), "ERR y");
        errors.count(CoreId(1), "OOM");
        assert_eq!(errors.sum().by_code, [("ERR".into(), 6), ("OOM".into(), 1)].into());

        (0..1000).for_each(|number| errors.count(CoreId(1), &format!("E{number} invented")));
        errors.count(CoreId(1), "OOM again");
        let sum = errors.sum();
        assert_eq!((sum.total, sum.by_code.len(), sum.by_code["OOM"]), (1008, CODES_MAX, 2));
        errors.reset();
        assert_eq!((errors.sum().total, errors.sum().by_code.len()), (0, 0));
    }
}
