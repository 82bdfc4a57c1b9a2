//! A password, kept out of arguments, reports and logs.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use coracle_text::{Unusable, read_secret};

use crate::error::FileError;

/// The password with which every connection logs in. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub(crate) Vec<u8>);

impl Password {
    /// A password from its text, as `CORACLE_REQUIREPASS` holds it.
    pub fn new(text: OsString) -> Self {
        Self(text.into_encoded_bytes())
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(hidden)")
    }
}

/// Where a password comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secret {
    /// A URL or a variable holds it.
    Given(Password),
    /// It is the first line of this file.
    File(PathBuf),
}

impl Secret {
    /// The password itself.
    ///
    /// # Errors
    /// If its file cannot be used.
    pub fn read(&self) -> Result<Password, FileError> {
        match self {
            Self::Given(password) => Ok(password.clone()),
            Self::File(path) => {
                read_secret(path).map(Password).map_err(|Unusable { cause, fix }| {
                    let what = format!("cannot use the password file {}", path.display());
                    FileError { what, cause, fix }
                })
            }
        }
    }
}
