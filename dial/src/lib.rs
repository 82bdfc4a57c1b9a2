//! How the tools reach a server: their common flags, URLs, TLS, and logging in.
//!
//! In: flags and variables, which become an [`Access`]. Out: a [`Dialer`], whose connections are
//! verified and logged in, or an error with its cause and its fix. No text shows a password.
//!
//! Not here: commands, redirects and retries (each tool), certificates and records (`tls`).

#![forbid(unsafe_code)]

mod access;
mod advice;
mod dialer;
mod error;
mod password;
mod url;

pub use access::{Access, DEFAULT_ENDPOINT, PASSWORD_VARIABLE};
pub use advice::advice;
pub use dialer::Dialer;
pub use error::{DialError, FileError, explain};
pub use password::{Password, Secret};
pub use url::{Url, endpoint, split_endpoint, without_passwords};
