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
        hex::encode(self.0)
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

/// Takes lower-case digits only, as Redis does.
pub(crate) fn from_hex(text: &[u8]) -> Option<[u8; 32]> {
    if text.iter().any(u8::is_ascii_uppercase) {
        return None;
    }
    hex::FromHex::from_hex(text).ok()
}
