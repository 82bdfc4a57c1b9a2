//! The names of the listers' keys. The last character of each is its *place*, which a rename
//! changes, and mostly the shard with it.

use std::fmt;

use coracle_engine::Database;

const TOKEN: &str = "token.";
const HASH: &str = "hash.";

/// A hash that is written once. All its fields with a time have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hash {
    pub(super) number: u64,
    /// The Unix time at which those fields are due.
    pub(super) due_ms: u64,
    /// How many they are; at least two.
    pub(super) timed: u64,
    /// Its other fields; one at most.
    pub(super) lasting: u64,
    pub(super) place: u64,
}

impl Hash {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let [number, due_ms, timed, lasting, place] = numbers(name, HASH)?;
        Some(Self { number, due_ms, timed, lasting, place })
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, due_ms, timed, lasting, place } = self;
        write!(f, "{HASH}{number}.{due_ms}.{timed}.{lasting}.{place}")
    }
}

/// The name of a token when it is made.
pub(super) fn first_name(token: u64) -> String {
    format!("{TOKEN}{token}.0")
}

/// The token that has this name.
pub(super) fn token_of(name: &str) -> Option<u64> {
    numbers(name, TOKEN).map(|[token, _]| token)
}

/// Whether a stored key is a token or such a hash.
pub(crate) fn is_of_listers(key: &[u8]) -> bool {
    [TOKEN, HASH].iter().any(|prefix| Database::split(key).1.starts_with(prefix.as_bytes()))
}

fn numbers<const N: usize>(name: &str, prefix: &str) -> Option<[u64; N]> {
    let all = name.strip_prefix(prefix)?.split('.').map(|it| it.parse().ok());
    all.collect::<Option<Vec<_>>>()?.try_into().ok()
}
