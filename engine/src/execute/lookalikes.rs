//! A better guess for a key that was not fetched: it holds the same as one with a similar name
//! (`docs/internals/scripts.md`). A script that fails on a missing key then gets on to its next
//! ones.

use crate::command::step::StepLimits;
use crate::execute::copies::KeyMap;
use crate::execute::fetch::{Found, Need};

/// Keys that a pass compares names with.
const MODELS_MAX: usize = 8;
/// Bytes of a string that is copied for a guess.
const VALUE_BYTES_MAX: usize = 4 << 10;
/// A pass makes so many of these guesses, and four more for each key that it knows. A script that
/// counts up until a key is missing would never end.
const GUESSES_MIN: usize = 128;

/// The state of these guesses in one pass.
#[derive(Debug, Default)]
pub(super) struct Lookalikes {
    /// The positions among the known keys of those that may stand in for others.
    models: Option<Vec<usize>>,
    count: usize,
}

impl Lookalikes {
    /// What to take `key` for, if a similar one has wrongly been taken for missing.
    pub(super) fn guess<'a>(&mut self, key: &[u8], known: &'a KeyMap<Found>) -> Option<&'a Found> {
        let models = self.models.get_or_insert_with(|| {
            let positions = known.values().enumerate().filter(|(_, it)| is_model(it));
            positions.map(|(position, _)| position).rev().take(MODELS_MAX).collect()
        });
        let mut models = models.iter().filter_map(|&position| known.get_index(position));
        let (_, model) = models.find(|(name, _)| family(name) == family(key))?;
        self.count += 1;
        let limit = (GUESSES_MIN + 4 * known.len()).min(StepLimits::current().keys / 8);
        (self.count <= limit).then_some(model)
    }
}

fn is_model(found: &Found) -> bool {
    found.was_misguessed
        && found.need >= Need::Rows
        && !found.is_remote()
        && found.value.len() <= VALUE_BYTES_MAX
}

/// A name up to its last colon, or else up to its first digit.
fn family(key: &[u8]) -> &[u8] {
    let end = memchr::memrchr(b':', key).or_else(|| key.iter().position(u8::is_ascii_digit));
    &key[..end.unwrap_or(key.len())]
}
