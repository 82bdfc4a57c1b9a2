//! The RDB format of Redis and Valkey: dump files, and the payloads of `DUMP` and `RESTORE`.
//!
//! In: untrusted bytes. Out: [`Value`]s, and the other way round. A large collection is read and
//! written in pieces, so memory does not grow with a file.
//!
//! Not here: files and sockets, and how Coracle stores a value (`engine`).

#![forbid(unsafe_code)]

mod value;

pub use value::{
    Consumer, Group, Pending, Record, Stream, StreamEntry, StreamHead, StreamId, Value,
};
