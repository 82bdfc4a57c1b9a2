//! An internal crate of the `coracle` binary and `coracle-replica`: the storage driver of a core.
//!
//! It schedules log writes, reads, checkpoints and garbage collection. It does no I/O itself,
//! except for the files that [`Driver::open`] creates.
//!
//! ```
//! use std::time::Duration;
//!
//! use coracle_driver::{Config, LogDriver};
//! use coracle_raft::{BatchSeq, GroupId, HardState, Record};
//! use coracle_wal::{Disk, MemDisk, Options, recover};
//!
//! let options =
//!     Options { segment_bytes: 1 << 20, batch_bytes_max: 1 << 16, ..Options::default() };
//! let record = Record::HardState { group: GroupId::new(1), hard_state: HardState::default() };
//! let disk = MemDisk::new();
//! let (wal, _) = recover(disk.clone(), options, &mut |_, _| {})?;
//! // `LogDriver` is the part of `Driver` that works without a core.
//! let mut log = LogDriver::open(wal, &Config::default(), Duration::ZERO)?;
//! log.append(BatchSeq::new(1), &record);
//!
//! let write = log.next_write(Duration::ZERO).expect("a segment is ready");
//! let file = log.wal().file(write.segment).expect("it is open");
//! let result = disk.write_at(file, write.offset, &write.buffer[..write.len]);
//! disk.sync_data(file)?;
//! let now = Duration::from_micros(100);
//! let may_seal = |log: &LogDriver<MemDisk>| log.may_seal_at(4096).is_some_and(|at| at <= now);
//! assert!(!may_seal(&log), "a short batch gathers while a write is under way");
//! assert_eq!(log.written(write.id, result, write.buffer, now)?, Some(BatchSeq::new(1)));
//! assert!(may_seal(&log));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! In: the core's [`Effects`](coracle_engine::Effects), the time, and completions. Out: operations
//! for the host, which are durable writes ([`WriteOp`](coracle_wal::WriteOp)), reads
//! ([`BlockRead`]) and blocking file work ([`SegmentJob`], [`CheckpointJob`]). The driver turns
//! completions into inputs for the core. The host may be a node with its ring and its background
//! threads, or a simulator with its faults: the decisions are the same.
//!
//! Host contract, after each call that may have given the driver something to do:
//! - run what [`Driver::next_write`], [`Driver::next_read`], [`Driver::next_segment_job`] and
//!   [`Driver::next_checkpoint_job`] hand out, in any order, and return each result exactly once;
//! - keep a segment's file open for the reads in flight, and close its handle when
//!   [`Driver::take_released`] returns the segment;
//! - log the events that [`Driver::take_events`] returns;
//! - exit the process after an error: nothing is acknowledged any more.
//!
//! The host asks [`Driver::begin_drain`] for the mode of each drain, and wakes up at
//! [`Driver::wake_at`], so that entries share syncs.
//!
//! Times are [`Duration`](std::time::Duration)s since an origin of the host's choice.
//!
//! Not here: the format of the log and what is durable (`wal`), what a record or a checkpoint means
//! (`engine`), threads, clocks and rings (`node`).

#![forbid(unsafe_code)]

mod batching;
mod buffers;
mod checkpoint;
mod config;
mod driver;
mod event;
mod keys;
mod loads;
mod log_driver;
mod pace;
mod plan;
mod quiet;
mod reads;
mod reclaim;
mod recovery;
mod segments;
mod sharing;
mod space;
#[cfg(feature = "testing")]
pub mod testing;
mod upkeep;
mod values;

pub use checkpoint::{CheckpointDone, CheckpointJob, Newest};
pub use config::Config;
pub use driver::{DiskUse, Driver};
pub use event::Event;
pub use loads::Loaded;
pub use log_driver::LogDriver;
pub use pace::Filling;
pub use reads::BlockRead;
pub use recovery::RecoveryVisitor;
pub use segments::SegmentJob;
