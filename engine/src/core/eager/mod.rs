//! *Eager commits*: a sole replica commits and applies an entry as soon as the log's buffer has it
//! (`docs/internals/eager-commits.md`). Until it is durable, the entry is *unsynced*.
//!
//! | file | what it holds |
//! |---|---|
//! | `state` | which batches are unsynced |
//! | `log_order` | how entries are divided among disk writes |
//! | `withheld` | the output that waits for the disk |
//! | `output` | which output has to wait, and what becomes of it |

mod log_order;
mod output;
pub(super) mod state;
pub(super) mod withheld;
