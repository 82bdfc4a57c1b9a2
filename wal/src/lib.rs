//! The write-ahead log of one core, shared by all Raft groups of the core.
//!
//! ```
//! use coracle_raft::{BatchSeq, GroupId, HardState, Record};
//! use coracle_wal::{Disk, MemDisk, Options, recover};
//!
//! let options =
//!     Options { segment_bytes: 1 << 20, batch_bytes_max: 1 << 16, ..Options::default() };
//! let record = Record::HardState { group: GroupId::new(1), hard_state: HardState::default() };
//! let disk = MemDisk::new();
//! let (mut wal, _) = recover(disk.clone(), options.clone(), &mut |_, _| {})?;
//! wal.prepare_segments()?;
//! wal.append(BatchSeq::new(1), &record);
//!
//! let write = wal.next_write().expect("a segment is ready");
//! let file = wal.file(write.segment).expect("it is open");
//! let result = disk.write_at(file, write.offset, &write.buffer[..write.len]);
//! disk.sync_data(file)?;
//! assert_eq!(wal.written(write.id, result, write.buffer)?, Some(BatchSeq::new(1)));
//!
//! let mut found = Vec::new();
//! recover(disk, options, &mut |_, record| found.push(record))?;
//! assert_eq!(found, [record]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! In: [`Record`](coracle_raft::Record)s, by [`Wal::append`]. Out: one [`WriteOp`] per batch, which
//! the driver writes; [`Wal::written`] takes the result and says which batch numbers are durable.
//! [`recover`] opens a log, returns its records, and distinguishes damage from a torn write.
//!
//! The log also stores the values. [`Wal::append`] returns the location of each record,
//! [`Wal::locate_value`] reads a record back, and [`Wal::locate_scan`] reads a whole segment in
//! order, so that garbage collection can relocate its live values. The *log proper*, which recovery
//! replays, begins at [`Wal::log_start`]. Older segments are kept for their values only, until
//! [`Wal::release_values_before`].
//!
//! | module | job |
//! |---|---|
//! | `format` | the bytes of segments, batches and records (`docs/internals/wal-format.md`) |
//! | `disk` | the trait [`Disk`], with files or in memory; reading around bad blocks |
//! | `log` | the open log: the writer, its groups and segments |
//! | `read` | reading entries, values and old segments of an open log |
//! | `recovery` | opening a log after a stop or a crash; reading one offline |
//! | `checkpoint` | checkpoints, in the same directory (`docs/internals/checkpoint-format.md`) |
//!
//! A module imports only those above it, except for `checkpoint`, which needs only `format` and
//! `disk`.
//!
//! Driver contract: each [`WriteOp`] becomes one durable write (`RWF_DSYNC`). Completions may come
//! in any order. After an error the driver retries nothing. It runs each [`SegmentTask`] on a
//! thread that may block. When [`Wal::take_released`] names a segment, it closes its handle of that
//! file after the reads in flight.
//!
//! Not here: rings and sockets (`ring`), the meaning of records (`raft`, `engine`). This crate
//! blocks only in [`recover`], [`inspect`], [`Examination`], [`SegmentTask::run`] and
//! [`Wal::prepare_segments`], and where checkpoints are written and read.

/// A named point where tests can kill or pause the process (tests/README.md). Expands to nothing
/// without the feature `failpoints`.
macro_rules! failpoint {
    ($name:literal) => {
        #[cfg(feature = "failpoints")]
        fail::fail_point!($name);
    };
}

mod checkpoint;
mod disk;
mod error;
mod format;
mod identity;
mod log;
mod options;
pub mod planted;
mod read;
mod recovery;

pub use checkpoint::{
    CheckpointError, CheckpointRead, CheckpointReport, CheckpointWriter, DamagedFile,
    DamagedSection, FileDamage, Finished, SECTIONS_MAX, SectionDamage, SectionRead,
    read_checkpoints,
};
pub use coracle_ring::AlignedBuf;
pub use disk::{
    Disk, DiskOp, MemDisk, MemFile, MemMap, OpenError, ReadAround, RealDisk, SECTOR_BYTES, Unsynced,
};
pub use error::{LoadError, RecoverError, WalError};
pub use format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, FORMAT_VERSION, Lsn, RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES, SegmentId,
};
pub use identity::Identity;
pub use log::{SegmentDone, SegmentTask, TRAILER_BYTES_MAX, Wal, WriteOp};
pub use options::{Options, OptionsError};
pub use read::{Decoded, ReadOp, ScanCandidate, ScanRead, Scanned, ValueRead};
pub use recovery::{
    Brief, Damage, DamageKind, Examination, Found, LostEntry, RecoveryReport, Torn, ValueError,
    Visitor, inspect, recover,
};
