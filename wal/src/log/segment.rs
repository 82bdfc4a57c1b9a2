//! Segment files: their in-memory state, and the blocking work to create, recycle and remove them.

use std::io;

use coracle_ring::AlignedBuf;

use crate::Disk;
use crate::disk::{TEMPORARY_SUFFIX, is_full, write_all};
use crate::format::{BLOCK_BYTES, SegmentHeader, SegmentId};

/// A segment that is in use or planned.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub(crate) header: SegmentHeader,
    /// `None` until it is prepared.
    pub(crate) file: Option<F>,
    /// Length of the file.
    pub(crate) file_bytes: u64,
    /// Whether the header was readable. Without it no record in the segment can be verified.
    pub(crate) readable: bool,
    /// Number of groups that need something in it.
    pub(super) groups: usize,
    /// Where its batches end, if this process has written it and has gone on to the next one.
    pub(super) used_bytes: Option<u64>,
    /// The length to which its file is being cut, or was.
    pub(super) cut_at: Option<u64>,
}

impl<F> Segment<F> {
    /// A segment whose file does not exist yet.
    pub(super) const fn planned(header: SegmentHeader) -> Self {
        Self::new(header, None, header.segment_bytes, true)
    }

    /// A segment that no group needs yet.
    pub(crate) const fn new(
        header: SegmentHeader,
        file: Option<F>,
        file_bytes: u64,
        readable: bool,
    ) -> Self {
        Self { header, file, file_bytes, readable, groups: 0, used_bytes: None, cut_at: None }
    }

    /// Whether nothing but its header is left, or will be.
    pub(crate) fn is_released(&self) -> bool {
        self.cut_at.unwrap_or(self.file_bytes) == BLOCK_BYTES as u64
    }
}

/// A segment file that is no longer needed and waits to be recycled or removed.
///
/// A read of it may be under way. The file stays open until it is reused, and it loses its name
/// before its bytes change, so the read ends on this file. Decoding its result then fails with
/// `Recycled`, because the segment is not known any more. Even if its number were known again, the
/// bytes would fail the check against the seed, which contains the salt of the new use.
#[derive(Debug)]
pub(crate) struct Retired<F> {
    pub(crate) name: String,
    pub(crate) segment: Option<SegmentId>,
    pub(crate) _file: Option<F>,
    pub(crate) file_bytes: u64,
    /// Whether it may become a new segment of its length.
    pub(crate) reusable: bool,
}

fn spare_name(number: u64) -> String {
    format!("spare-{number}{TEMPORARY_SUFFIX}")
}

/// Size of the writes that fill a new file with zeros. Small, because a synced write of the log
/// waits for all writes that the device has queued.
const ZERO_BYTES: usize = 256 << 10;

/// Blocking file work (preparing, cutting or removing a segment), for a thread that may block.
///
/// Pass the result to [`Wal::segment_ready`](crate::Wal::segment_ready).
#[derive(Debug)]
pub struct SegmentTask {
    pub(super) job: Job,
    pub(super) is_for_bulk: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Job {
    /// Make a segment file, out of the old file `recycle` if there is one.
    Prepare { header: SegmentHeader, recycle: Option<String> },
    /// Remove a file that is not needed.
    Remove { name: String },
    /// Shorten the file of a segment to `end` bytes.
    Cut { id: SegmentId, end: u64 },
}

/// Result of a [`SegmentTask`].
#[derive(Debug)]
pub struct SegmentDone<F> {
    pub(super) job: Job,
    pub(super) result: io::Result<Option<F>>,
}

impl<F> SegmentDone<F> {
    /// Whether a new file was created instead of recycling one, which consumed file system space.
    pub const fn took_space(&self) -> bool {
        matches!(self.job, Job::Prepare { recycle: None, .. }) && self.result.is_ok()
    }
}

impl SegmentTask {
    /// Sets whether a new file is preallocated instead of filled with zeros. That halves the bytes
    /// written, but makes small writes into this segment slower.
    #[must_use]
    pub const fn for_bulk(mut self, is_for_bulk: bool) -> Self {
        self.is_for_bulk = is_for_bulk;
        self
    }

    /// Runs the task without rate limiting.
    pub fn run<D: Disk>(self, disk: &D) -> SegmentDone<D::File> {
        self.run_paced(disk, &mut |_| {})
    }

    /// Runs the task with rate limiting: before each write of zeros to a new file it calls `pace`,
    /// which may block, with the number of bytes.
    pub fn run_paced<D: Disk>(self, disk: &D, pace: &mut dyn FnMut(u64)) -> SegmentDone<D::File> {
        let result = match &self.job {
            Job::Prepare { header, recycle } => {
                let file = prepare(disk, header, recycle.as_deref(), self.is_for_bulk, pace);
                if recycle.is_none() && file.as_ref().is_err_and(is_full) {
                    // Frees the space of the incomplete file. If that fails, the next attempt
                    // replaces the file, or the next process removes it.
                    let _ = disk.remove(&spare_name(header.number));
                }
                file.map(Some)
            }
            Job::Remove { name } => remove(disk, name).map(|()| None),
            Job::Cut { id, end } => disk.truncate(&id.file_name(), *end).map(|()| None),
        };
        SegmentDone { job: self.job, result }
    }
}

/// Makes a segment file. It gets its final name only when all of it is on disk, and a recycled file
/// loses its old name before its content changes.
fn prepare<D: Disk>(
    disk: &D,
    header: &SegmentHeader,
    recycle: Option<&str>,
    is_for_bulk: bool,
    pace: &mut dyn FnMut(u64),
) -> io::Result<D::File> {
    let spare = spare_name(header.number);
    let file = match recycle {
        Some(old) => {
            failpoint!("loggc_before_recycle");
            if old != spare {
                disk.rename(old, &spare)?;
                disk.sync_dir()?;
            }
            disk.open(&spare)?
        }
        None => {
            let file = disk.create(&spare)?;
            let zeros = AlignedBuf::zeroed(ZERO_BYTES.min(header.segment_bytes as usize));
            let is_allocated = is_for_bulk && disk.allocate(&file, header.segment_bytes)?;
            let mut offset = if is_allocated { header.segment_bytes } else { 0 };
            while offset < header.segment_bytes {
                let len = (header.segment_bytes - offset).min(zeros.len() as u64) as usize;
                pace(len as u64);
                write_all(disk, &file, offset, &zeros[..len])?;
                offset += len as u64;
            }
            file
        }
    };
    let mut block = AlignedBuf::zeroed(BLOCK_BYTES);
    header.encode(&mut block);
    write_all(disk, &file, 0, &block)?;
    disk.sync_data(&file)?;
    failpoint!("wal_segment_created");
    disk.rename(&spare, &SegmentId::new(header.number).file_name())?;
    failpoint!("wal_segment_renamed");
    disk.sync_dir()?;
    failpoint!("wal_dir_synced");
    Ok(file)
}

fn remove<D: Disk>(disk: &D, name: &str) -> io::Result<()> {
    failpoint!("loggc_before_unlink");
    match disk.remove(name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.sync_dir(),
    }
}
