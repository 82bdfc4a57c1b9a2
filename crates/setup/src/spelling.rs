//! Suggestions for misspelt names.

/// The candidate that needs the fewest edits, if that is at most a third of the longer name.
pub(crate) fn closest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<String> {
    candidates
        .map(|candidate| (strsim::levenshtein(name, candidate), candidate))
        .min_by_key(|&(distance, _)| distance)
        .filter(|&(distance, best)| distance <= 1 + name.len().max(best.len()) / 3)
        .map(|(_, best)| best.to_owned())
}
