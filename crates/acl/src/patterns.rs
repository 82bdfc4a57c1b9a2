//! The key patterns or the channel patterns of a user.

use coracle_engine::command::matches_pattern;

use crate::error::RuleError;

/// Key patterns of one user, and channel patterns.
const PATTERNS_MAX: usize = 256;
/// Steps of matching for each byte of a name and a pattern. A name that takes more does not match,
/// so that no name holds up a core.
const STEPS_PER_BYTE: usize = 32;

/// What may be done to a key, or what a command does to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rights {
    /// The command shows only whether the key exists, or its size. Either right is enough.
    Any = 0,
    Read = 1,
    Write = 2,
    Both = 3,
}

impl Rights {
    const fn include(self, needed: Self) -> bool {
        self as u8 & needed as u8 == needed as u8
    }
}

/// What follows the literal beginning of a pattern.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tail {
    Nothing,
    Star,
    Glob,
}

#[derive(Clone, PartialEq, Eq)]
struct Pattern {
    /// The [`head`] of the literal beginning, and the bits that it takes. One comparison with these
    /// rules out most patterns.
    head: u128,
    head_mask: u128,
    literal_bytes: usize,
    tail: Tail,
    rights: Rights,
    text: Box<str>,
}

impl Pattern {
    fn new(text: &str, rights: Rights) -> Self {
        let (literal, tail) = text.split_at(text.find(['*', '?', '[', '\\']).unwrap_or(text.len()));
        Self {
            head: head(literal.as_bytes()),
            head_mask: head(&vec![u8::MAX; literal.len()]),
            literal_bytes: literal.len(),
            tail: match tail {
                "" => Tail::Nothing,
                "*" => Tail::Star,
                _ => Tail::Glob,
            },
            rights,
            text: text.into(),
        }
    }

    /// For a name whose head fits.
    #[inline]
    fn matches(&self, name: &[u8]) -> bool {
        let Some((start, rest)) = name.split_at_checked(self.literal_bytes) else { return false };
        let (literal, glob) = self.text.as_bytes().split_at(self.literal_bytes);
        (start.len() <= size_of::<u128>() || start == literal)
            && match self.tail {
                Tail::Nothing => rest.is_empty(),
                Tail::Star => true,
                Tail::Glob => {
                    let steps = STEPS_PER_BYTE * (rest.len() + glob.len());
                    let mut fuel = u32::try_from(steps).unwrap_or(u32::MAX);
                    matches_pattern(glob, rest, &mut fuel) == Some(true)
                }
            }
    }
}

/// The first 16 bytes, filled up with zeros.
#[inline]
fn head(name: &[u8]) -> u128 {
    if let Some(first) = name.first_chunk() {
        return u128::from_le_bytes(*first);
    }
    match (name.first_chunk(), name.last_chunk()) {
        // Two loads that overlap are faster than a copy of variable length.
        (Some(&first), Some(&last)) => {
            let [first, last] = [first, last].map(|half| u128::from(u64::from_le_bytes(half)));
            first | last << (8 * (name.len() - 8))
        }
        _ => name.iter().rfold(0, |head: u64, &byte| head << 8 | u64::from(byte)).into(),
    }
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Patterns(Vec<Pattern>);

impl Patterns {
    /// Adds a pattern for `what`, which is `keys` or `channels`.
    pub(crate) fn add(
        &mut self,
        what: &'static str,
        text: &str,
        rights: Rights,
    ) -> Result<(), RuleError> {
        let old = self.0.iter().position(|old| *old.text == *text);
        let rights = match old {
            Some(old) if self.0[old].rights != rights => Rights::Both,
            _ => rights,
        };
        if text == "*" && rights == Rights::Both {
            self.0 = vec![Pattern::new(text, rights)];
        } else if self.has_all(Rights::Both) {
            return Err(RuleError::AfterAll(what));
        } else if let Some(old) = old {
            self.0[old].rights = rights;
        } else if self.0.len() == PATTERNS_MAX {
            return Err(RuleError::Limit { what: "patterns of each kind", max: PATTERNS_MAX });
        } else {
            self.0.push(Pattern::new(text, rights));
        }
        Ok(())
    }

    /// Whether one pattern matches the name and gives all that is needed.
    #[inline]
    pub(crate) fn allow(&self, name: &[u8], needed: Rights) -> bool {
        let head = head(name);
        let mut candidates = self.0.iter().filter(|it| head & it.head_mask == it.head);
        candidates.any(|it| it.rights.include(needed) && it.matches(name))
    }

    /// Whether the pattern `*` gives these rights.
    pub(crate) fn has_all(&self, needed: Rights) -> bool {
        self.iter().any(|(text, rights)| text == "*" && rights.include(needed))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Rights)> {
        self.0.iter().map(|pattern| (&*pattern.text, pattern.rights))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Literal beginnings and names of every length around those of the head and its halves.
    #[test]
    fn the_shortcuts_agree_with_the_glob() {
        let letters = "abcdefghijklmnopqrst";
        for (length, tail) in (0..=20).flat_map(|n| ["", "*", "?*t", "\\*"].map(|it| (n, it))) {
            let (text, mut patterns) =
                (format!("{}{tail}", &letters[..length]), Patterns::default());
            patterns.add("keys", &text, Rights::Read).unwrap();
            for (length, changed) in (0..=20).flat_map(|n| (0..=n).map(move |at| (n, at))) {
                let mut name = letters.as_bytes()[..length].to_vec();
                name.iter_mut().skip(changed).take(1).for_each(|byte| *byte = 0);
                let want = matches_pattern(text.as_bytes(), &name, &mut 10_000).unwrap();
                assert_eq!(patterns.allow(&name, Rights::Read), want, "{text} {name:?}");
                assert!(!patterns.allow(&name, Rights::Write));
            }
        }
    }
}
