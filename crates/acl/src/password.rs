//! Passwords, kept as SHA-256 hashes so that ACL files of Redis can be read.

use std::fmt;
use std::hint::black_box;

/// The SHA-256 hash of a password. Comparing two takes constant time.
#[derive(Clone, Copy, Eq)]
pub struct PasswordHash([u8; 32]);

impl PasswordHash {
    /// Hashes a password.
    pub fn of(password: &[u8]) -> Self {
        Self(hmac_sha256::Hash::hash(password))
    }

    /// The hash itself.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The 64 hexadecimal digits that follow `#` in a rule.
    pub fn to_hex(self) -> String {
        to_hex(&self.0)
    }

    pub(crate) fn from_hex(text: &[u8]) -> Option<Self> {
        from_hex(text).map(Self)
    }
}

impl From<[u8; 32]> for PasswordHash {
    fn from(sha256: [u8; 32]) -> Self {
        Self(sha256)
    }
}

impl PartialEq for PasswordHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).fold(0, |differs, (a, b)| black_box(differs | (a ^ b))) == 0
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(hidden)")
    }
}

pub(crate) fn to_hex(bytes: &[u8; 32]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Takes lower-case digits only, as Redis does.
pub(crate) fn from_hex(text: &[u8]) -> Option<[u8; 32]> {
    let digit = |digit: u8| (0..).zip(b"0123456789abcdef").find(|it| *it.1 == digit).map(|it| it.0);
    let (pairs, []) = text.as_chunks() else { return None };
    let bytes = pairs.iter().map(|&[high, low]| Some(digit(high)? << 4 | digit(low)?));
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}
