//! I/O for values that are stored in the log: reads from the disk, the commands that wait for
//! them, and writes to a new location.
//!
//! Not here: the record format and the value cache (`crate::values`).

mod value_reads;
pub(super) mod value_waiters;
pub(super) mod value_writer;
