//! The password of the nodes, kept out of arguments, reports and logs.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use coracle_net::resp;
use coracle_text::{Unusable, read_secret};

/// The password with which every connection authenticates. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Vec<u8>);

impl Password {
    /// A password from its text, as `CORACLE_REQUIREPASS` holds it.
    pub fn new(text: OsString) -> Self {
        Self(text.into_encoded_bytes())
    }

    /// The first line of a password file, as for `coracle cli`.
    pub(crate) fn read(path: PathBuf) -> Result<Self, Unusable> {
        read_secret(&path).map(Self)
    }

    /// The `AUTH` request, to which the reply is `+OK` if the password is right.
    pub(crate) fn request(&self) -> Vec<u8> {
        let mut request = Vec::new();
        resp::encode_request(&[b"AUTH", b"default", &self.0], &mut request);
        request
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(hidden)")
    }
}
