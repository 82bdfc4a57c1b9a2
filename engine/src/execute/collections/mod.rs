//! Handlers of the commands on collections, and the meaning of their rows
//! (`docs/internals/collections.md`).
//!
//! A handler's result depends only on the rows, its arguments and the time of its command. One that
//! fails has changed nothing: it builds its reply and spends its budget before the first change.

pub(crate) mod decimal_range;
pub(super) mod geo;
pub(super) mod hash;
pub(super) mod hash_expiry;
pub(crate) mod hash_holds;
mod hash_rows;
pub(super) mod hidden_fields;
pub(super) mod hyperloglog;
pub(super) mod list;
pub(crate) mod pieces;
pub(crate) mod reply_size;
pub(super) mod restore;
pub(super) mod set;
pub(super) mod set_algebra;
mod shared;
pub(super) mod sort;
pub(super) mod sorted_set;
pub(super) mod stream;
pub(super) mod worst_case;

#[cfg(test)]
mod growth_tests;
#[cfg(test)]
pub(super) mod tests;
