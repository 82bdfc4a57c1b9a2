//! The storage interface of the log and its checkpoints: [`Disk`]. [`RealDisk`] implements it with
//! files, and [`MemDisk`] in memory for tests and the simulator.

mod bad_blocks;
mod error;
mod mem;
mod real;
mod removal;

use std::io;
use std::ops::Deref;

use crate::format::BLOCK_BYTES;

pub use bad_blocks::ReadAround;
pub(crate) use error::{is_full, is_out_of_descriptors};
pub use mem::{DiskOp, MemDisk, MemFile, MemMap, SECTOR_BYTES, Unsynced};
pub use real::{OpenError, RealDisk};

/// Names of temporary files end in this. Recovery removes such files.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// A directory of segments and checkpoints. All operations block; a handle is cheap to clone and
/// may be used from any thread.
///
/// Names have no directory part. The log's own batch writes and entry reads are not here: the
/// driver does them on the file itself, see [`WriteOp`](crate::WriteOp) and
/// [`ReadOp`](crate::ReadOp).
pub trait Disk: Clone + Send + 'static {
    /// An open file.
    type File: Send + 'static;
    /// A memory map of a file, aligned to 4 KiB.
    type Map: Deref<Target = [u8]> + Send + Sync + 'static;

    /// Names of all files, in any order.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file for the writes and reads of the log.
    ///
    /// # Errors
    /// Any I/O error.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Opens an existing file for reading it from start to end; alignment does not matter.
    ///
    /// # Errors
    /// Any I/O error.
    fn open_for_scan(&self, name: &str) -> io::Result<Self::File> {
        self.open(name)
    }

    /// Opens an existing file for one large sequential read, as with direct I/O: length, offset and
    /// buffer address of each read must be multiples of 4 KiB.
    ///
    /// # Errors
    /// Any I/O error.
    fn open_for_bulk(&self, name: &str) -> io::Result<Self::File> {
        self.open_for_scan(name)
    }

    /// Whether recovery should use a second thread to read the next segment while it checks the
    /// current one.
    fn reads_ahead(&self) -> bool {
        false
    }

    /// Creates an empty file, open for the writes of the log. Replaces a file of that name.
    ///
    /// # Errors
    /// Any I/O error.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Preallocates `len` bytes of an empty file (`fallocate`), which read as zeros. Returns false
    /// if the file system does not support that.
    ///
    /// # Errors
    /// Any other I/O error.
    fn allocate(&self, _file: &Self::File, _len: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// Length of a file in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self, file: &Self::File) -> io::Result<u64>;

    /// Reads at `offset` until the buffer is full or the file ends.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, file: &Self::File, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes at `offset`; may be short. Buffer address, length and offset are multiples of 4 KiB.
    /// Durable only after [`Disk::sync_data`].
    ///
    /// # Errors
    /// Any I/O error.
    fn write_at(&self, file: &Self::File, offset: u64, buffer: &[u8]) -> io::Result<usize>;

    /// Makes the file's data and length durable (`fdatasync`).
    ///
    /// # Errors
    /// Any I/O error. Never retry a failed fsync: the kernel may then report success for data that
    /// it has dropped.
    fn sync_data(&self, file: &Self::File) -> io::Result<()>;

    /// Makes sure that reads of a file show only what is durable. A process that was killed between
    /// a write and its sync leaves bytes that can be read until the power fails.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_for_recovery(&self, name: &str) -> io::Result<()> {
        self.sync_data(&self.open(name)?)
    }

    /// Memory-maps a file that is never written again.
    ///
    /// Read a range with [`Disk::read_at`] before accessing it through the map: an I/O error on a
    /// mapped page kills the process (`SIGBUS`).
    ///
    /// # Errors
    /// Any I/O error.
    fn map(&self, name: &str) -> io::Result<Self::Map>;

    /// Takes the pages of a map out of the resident memory of the process, where that is possible.
    fn release_pages(&self, _: &Self::Map) {}

    /// Truncates the file to `len` bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn truncate(&self, name: &str, len: u64) -> io::Result<()>;

    /// Renames a file. Replaces a file that has the new name.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Fsyncs the directory, which makes creations, renames and removals durable.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_dir(&self) -> io::Result<()>;

    /// Free space for new files in bytes, or `None` if it is not known. Other programs may write to
    /// the same disk, so the answer can be outdated at once.
    ///
    /// # Errors
    /// Any I/O error.
    fn available_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// The name of a file in error messages.
    fn display(&self, name: &str) -> String;
}

/// Writes the whole buffer. A disk that fills up accepts the whole blocks that still fit, and
/// reports the error with the next write; so a short write is continued, not reported.
pub(crate) fn write_all<D: Disk>(
    disk: &D,
    file: &D::File,
    offset: u64,
    buffer: &[u8],
) -> io::Result<()> {
    let mut done = 0;
    while done < buffer.len() {
        let rest = &buffer[done..];
        let written = disk.write_at(file, offset + done as u64, rest)?;
        if written == 0 || !written.is_multiple_of(BLOCK_BYTES) {
            let text = format!("short write: {written} of {} bytes", rest.len());
            return Err(io::Error::new(io::ErrorKind::WriteZero, text));
        }
        done += written;
    }
    Ok(())
}
