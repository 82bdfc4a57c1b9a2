//! The RDB format of Redis and Valkey: dump files, and the payloads of `DUMP` and `RESTORE`.
//!
//! In: untrusted bytes. Out: [`Value`]s, and the other way round. A large collection is read and
//! written in pieces, so memory does not grow with a file.
//!
//! Not here: files and sockets, and how Coracle stores a value (`engine`).

#![forbid(unsafe_code)]

mod decode;
mod encode;
mod error;
mod format;
pub mod payload;
mod reader;
mod value;
mod writer;

pub use error::{Error, Unsupported};
pub use format::DisputedForm;
pub use reader::{Entry, Reader};
pub use value::{
    Consumer, Group, Pending, Record, Stream, StreamEntry, StreamHead, StreamId, Value,
};
pub use writer::{Needs, Outline, Version, Writer};
