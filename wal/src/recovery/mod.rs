//! Crash recovery: reads a log, cuts off a torn write, detects corruption, and opens it for
//! writing.
//!
//! | step | files | what it does |
//! |---|---|---|
//! | 1 | `scan`, `log_start` | finds the segments and batches, checks every byte, finds the end |
//! | 2 | `restore`, `evidence` | restores damaged batches, finds out which groups lost something |
//! | 3 | `deliver` | passes the records to the visitor |
//! | 4 | `repair` | cleans up the files and opens the log for writing |
//!
//! `survey` holds the result of step 1. Recovery reads the log proper once, and only the headers of
//! older segments, which are kept for their values. Steps 2 and 3 use the record headers that step
//! 1 has cached (`header_cache`). They read a segment again only if it is damaged, if its headers
//! did not fit into the cache, or if the visitor wants the content of a record.
//!
//! `examine` reads a log offline.

mod deliver;
mod evidence;
mod examine;
mod header_cache;
mod log_start;
mod reader;
mod repair;
mod report;
mod restore;
mod scan;
mod survey;
mod visitor;

pub use examine::{Examination, Found, ValueError};
pub use report::{Damage, DamageKind, LostEntry, RecoveryReport, Torn};
pub use visitor::{Brief, Visitor};

use crate::options::RECOVERY_HEADERS_MAX;
use crate::{Disk, Identity, Options, RecoverError, Wal};

/// Opens the log in a directory, which may be empty, and gives `visitor` the records of the log
/// proper, see [`Wal::log_start`], and their locations.
///
/// For each group, it sees first a purge, if the group's log does not start at 1; then its
/// hard states, entries after the base, state records and values, in the order in which they were
/// appended. For a damaged group it sees only the records before the damage, and all later hard
/// states. The location of that first purge has no meaning, because it may stand for several
/// records.
///
/// Values before the log proper may still be needed. No segment is released before
/// [`Wal::release_values_before`] says which values are not.
///
/// The log continues in a new segment: run [`Wal::wanted_segment`] or [`Wal::prepare_segments`].
///
/// # Errors
/// See [`RecoverError`]. Damage is not an error: see [`RecoveryReport::is_damaged`].
pub fn recover<D: Disk>(
    disk: D,
    options: Options,
    visitor: &mut dyn Visitor,
) -> Result<(Wal<D>, RecoveryReport), RecoverError> {
    options.validate()?;
    repair::sync_segments(&disk)?;
    let mut report = RecoveryReport::default();
    let mut reader = reader::Reader::new(&disk, options.recovery_headers_max);
    let mut survey = log_start::survey(&mut reader, Some(options.identity), &mut report)?;
    let restored = restore::restore(&mut reader, &mut survey)?;
    let evidence = evidence::gather(&mut reader, &survey, restored, &mut report)?;
    if evidence.groups.len() > options.groups_max {
        let (found, limit) = (evidence.groups.len(), options.groups_max);
        return Err(RecoverError::TooManyGroups { found, limit });
    }
    let groups = deliver::deliver(&mut reader, &survey, &evidence, visitor)?;
    report.unreadable_blocks = reader.unreadable_blocks();
    report.bytes_read = reader.bytes_read();
    let copies = restore::last_batch(&mut reader, &survey, options.copied_parts_max())?;
    let disk = disk.clone();
    let mut wal = repair::open(disk, options, &survey, groups, &evidence, copies, &mut report)?;
    wal.restore_trailer(std::mem::take(&mut reader.trailer.1));
    repair::cut_tail(&mut wal, &survey)?;
    Ok((wal, report))
}

/// Reads a log without changing anything, for offline checks and dumps. Returns what [`recover`]
/// would report. If `identity` is given, the log must have it.
///
/// # Errors
/// See [`RecoverError`].
pub fn inspect<D: Disk>(
    disk: &D,
    identity: Option<Identity>,
    visitor: &mut dyn Visitor,
) -> Result<RecoveryReport, RecoverError> {
    let mut report = RecoveryReport::default();
    let mut reader = reader::Reader::new(disk, RECOVERY_HEADERS_MAX);
    let mut survey = log_start::survey(&mut reader, identity, &mut report)?;
    let restored = restore::restore(&mut reader, &mut survey)?;
    let evidence = evidence::gather(&mut reader, &survey, restored, &mut report)?;
    deliver::deliver(&mut reader, &survey, &evidence, visitor)?;
    report.unreadable_blocks = reader.unreadable_blocks();
    report.bytes_read = reader.bytes_read();
    Ok(report)
}
