//! Both ends of `KV.BACKUP`, by which a client reads all keys of a cluster as of one moment
//! (`docs/internals/backups.md`).
//!
//! The public half turns a layout into commands, and their replies into entries. It does no I/O, so
//! the simulator runs the same code as `coracle backup`.
//!
//! Not here: when a leader pauses and answers (`group`), and what a backup looks like in its target
//! (the crate `backup`).

pub(crate) mod bucket_view;
mod cut;
mod page;
pub(crate) mod view_head;
pub(crate) mod wire;

pub use self::cut::{Cut, first_slots, open};
pub use self::page::{Content, Entry, EntryId, Page, Pages};
pub use self::view_head::{BucketHead, ShardClock, ViewHead};
pub use self::wire::{Lost, Words};
