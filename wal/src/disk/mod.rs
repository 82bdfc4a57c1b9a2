//! What the log and its checkpoints need of a disk: [`Disk`], which [`RealDisk`] implements with
//! files and [`MemDisk`] in memory, for tests and the simulator.

mod bad_blocks;
mod error;
mod mem;
mod real;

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
    /// The content of a file as bytes, which start at a multiple of 4 KiB in memory.
    type Map: Deref<Target = [u8]> + Send + Sync + 'static;

    /// Names of all files, in any order.
    ///
    /// # Errors
    /// Any error of the system.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file for the writes and reads of the log.
    ///
    /// # Errors
    /// Any error of the system.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Opens an existing file for reading it from start to end; alignment does not matter.
    ///
    /// # Errors
    /// Any error of the system.
    fn open_for_scan(&self, name: &str) -> io::Result<Self::File> {
        self.open(name)
    }

    /// Opens an existing file for reading much of it, once: length, offset and memory of each read
    /// are multiples of 4 KiB.
    ///
    /// # Errors
    /// Any error of the system.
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
    /// Any error of the system.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Gives an empty file space for `len` bytes that read as zeros, without writing them. Returns
    /// false if the file system cannot do that.
    ///
    /// # Errors
    /// Any other error of the system.
    fn allocate(&self, _file: &Self::File, _len: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// Length of a file in bytes.
    ///
    /// # Errors
    /// Any error of the system.
    fn len(&self, file: &Self::File) -> io::Result<u64>;

    /// Reads at `offset` until the buffer is full or the file ends.
    ///
    /// # Errors
    /// Any error of the system.
    fn read_at(&self, file: &Self::File, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes at `offset`; may be short. Start, length and offset are multiples of 4 KiB. Durable
    /// only after [`Disk::sync_data`].
    ///
    /// # Errors
    /// Any error of the system.
    fn write_at(&self, file: &Self::File, offset: u64, buffer: &[u8]) -> io::Result<usize>;

    /// Makes everything written to the file durable, and its length.
    ///
    /// # Errors
    /// Any error of the system. The call must not be repeated: after a failure the system may
    /// report success for data that it has dropped.
    fn sync_data(&self, file: &Self::File) -> io::Result<()>;

    /// The content of a file that is never written again.
    ///
    /// Read a part with [`Disk::read_at`] before touching it through the map: a read error under a
    /// map ends the process.
    ///
    /// # Errors
    /// Any error of the system.
    fn map(&self, name: &str) -> io::Result<Self::Map>;

    /// Cuts the file to `len` bytes.
    ///
    /// # Errors
    /// Any error of the system.
    fn truncate(&self, name: &str, len: u64) -> io::Result<()>;

    /// Renames a file. Replaces a file that has the new name.
    ///
    /// # Errors
    /// Any error of the system.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Any error of the system.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    /// Any error of the system.
    fn sync_dir(&self) -> io::Result<()>;

    /// Free space for new files in bytes, or `None` if it is not known. Other programs may write to
    /// the same disk, so the answer can be outdated at once.
    ///
    /// # Errors
    /// Any error of the system.
    fn available_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// The name of a file in error messages.
    fn display(&self, name: &str) -> String;
}

/// Writes the whole buffer. A disk that runs full accepts the whole blocks that still fit, and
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
