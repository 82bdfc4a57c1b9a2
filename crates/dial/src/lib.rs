//! The blocking client of all tools: their common flags, URLs, TLS, login, retries and failover.
//!
//! In: flags and variables, which become an [`Access`] and a [`Dialer`]; then commands. Out: the
//! replies of a [`Client`], or an error with its cause and its fix. No text shows a password.
//!
//! Not here: exit codes (`setup`), Ctrl-C and prompts (`src`), certificates and records (`tls`).

#![forbid(unsafe_code)]

mod access;
mod advice;
mod arguments;
mod client;
pub mod configuration;
mod connection;
mod dialer;
mod error;
pub mod error_kind;
mod info;
mod password;
mod pool;
mod retry;
mod selection;
mod url;

pub use access::{Access, DEFAULT_ENDPOINT, PASSWORD_VARIABLE};
pub use advice::advice;
pub use arguments::{names_password, take_arguments};
pub use client::{Batch, Client};
pub use connection::Connection;
pub use dialer::Dialer;
pub use error::{ClientError, DialError, FileError, Member, explain};
pub use info::Info;
pub use password::{Password, Secret};
pub use pool::Pool;
pub use retry::{Resend, Retry, Timeouts};
pub use url::{Url, endpoint, split_endpoint, without_passwords};
