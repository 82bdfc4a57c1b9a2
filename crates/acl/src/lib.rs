//! Users and their rights, in the rules of Redis 7.2 (Redis, "ACL").
//!
//! In: rules as text, and commands as their arguments. Out: [`Users`], which never change once they
//! are made, and a [`Denial`] for a command that a [`User`] may not execute. No sockets, files,
//! clocks, threads or randomness.
//!
//! Not here: where users are stored and where they are checked (`node`), and the categories of each
//! command (the command table of `engine`).

#![forbid(unsafe_code)]

mod categories;
mod check;
mod commands;
mod error;
mod file;
mod keys;
mod password;
mod patterns;
mod session;
#[cfg(test)]
mod tests;
mod user;
mod users;

pub use categories::{categories, commands_of};
pub use check::Denial;
pub use error::{ChangeError, FileError, RuleError};
pub use file::{AclFile, parse_file};
pub use password::PasswordHash;
pub use user::{DEFAULT_USER, NODE_USER, User, UserId};
pub use users::{Change, ENCODED_BYTES_MAX, USERS_MAX, Users};
