//! A directory of the real file system, written with direct I/O.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coracle_ring::{AlignedBuf, FileMap};

use procfs::process::{MountInfos, Process};

use super::error::is_full;
use super::{Disk, removal, write_all};
use crate::format::BLOCK_BYTES;

/// A directory of the file system.
///
/// Files are opened with `O_DIRECT` by default: the bytes then go to the device in the size and
/// order in which they are written, and the page cache keeps no second copy.
#[derive(Clone, Debug)]
pub struct RealDisk {
    dir: Arc<PathBuf>,
    direct: bool,
    /// If set, every modifying operation fails.
    read_only: bool,
}

/// Why a directory cannot hold a log.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file system refuses `O_DIRECT`: use another one, or open without `direct`.
    #[error(
        "{} is on a {filesystem} file system, which refuses O_DIRECT ({source}); \
         put the data directory on ext4 or XFS, or switch direct I/O off",
        dir.display()
    )]
    DirectRefused {
        /// The directory.
        dir: PathBuf,
        /// Type of the file system, as in `/proc/self/mountinfo`.
        filesystem: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The directory cannot be created, read or written.
    #[error("cannot use {} for a log: {source}", dir.display())]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

const PROBE_NAME: &str = "probe.tmp";
const ASSUMED_FREE_BYTES: u64 = 1 << 40;

impl RealDisk {
    /// Opens the directory, creates it if it is missing, and probes it with a write and a read. A
    /// full disk does not fail the probe: a log on it can still be read.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(dir: &Path, direct: bool) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io { dir: dir.to_owned(), source };
        std::fs::create_dir_all(dir).map_err(io)?;
        // First without direct I/O: an error here has another cause.
        let buffered = Self { dir: Arc::new(dir.to_owned()), direct: false, read_only: false };
        buffered.probe().map_err(io)?;
        if !direct {
            return Ok(buffered);
        }
        let disk = Self { direct: true, ..buffered };
        disk.probe().map_err(|source| OpenError::DirectRefused {
            dir: dir.to_owned(),
            filesystem: filesystem_of(dir),
            source,
        })?;
        Ok(disk)
    }

    /// Opens a directory read-only, without a probe: every modifying operation fails. The directory
    /// need not exist; then every read fails.
    pub fn read_only(dir: &Path) -> Self {
        Self { dir: Arc::new(dir.to_owned()), direct: false, read_only: true }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn probe(&self) -> io::Result<()> {
        let result = self.probe_file();
        let _ = self.remove(PROBE_NAME);
        match result {
            Err(error) if is_full(&error) => Ok(()),
            result => result,
        }
    }

    fn probe_file(&self) -> io::Result<()> {
        let file = self.create(PROBE_NAME)?;
        let mut block = AlignedBuf::zeroed(BLOCK_BYTES);
        block.fill(0xa5);
        write_all(self, &file, 0, &block)?;
        self.sync_data(&file)?;
        block.fill(0);
        let read = self.read_at(&file, 0, &mut block)?;
        if read != BLOCK_BYTES || block.iter().any(|&byte| byte != 0xa5) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "read back other bytes"));
        }
        Ok(())
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.read_only {
            return Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "opened for reading"));
        }
        Ok(())
    }

    fn options(&self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(!self.read_only).mode(0o600);
        if self.direct {
            options.custom_flags(libc::O_DIRECT);
        }
        options
    }
}

impl Disk for RealDisk {
    /// Shared with the driver, which reads and writes the file directly.
    type File = Arc<File>;
    type Map = FileMap;

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for item in std::fs::read_dir(&*self.dir)? {
            // All names in a log are UTF-8: any other file is not part of it.
            if let Ok(name) = item?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<File>> {
        self.options().open(self.dir.join(name)).map(Arc::new)
    }

    fn open_for_scan(&self, name: &str) -> io::Result<Arc<File>> {
        File::open(self.dir.join(name)).map(Arc::new)
    }

    fn open_for_bulk(&self, name: &str) -> io::Result<Arc<File>> {
        let mut options = OpenOptions::new();
        options.read(true);
        if self.direct {
            // The bytes are read once. Through the page cache, pages for them would have to be
            // allocated and cleared first.
            options.custom_flags(libc::O_DIRECT);
        }
        options.open(self.dir.join(name)).map(Arc::new)
    }

    fn reads_ahead(&self) -> bool {
        true
    }

    fn allocate(&self, file: &Arc<File>, len: u64) -> io::Result<bool> {
        match rustix::fs::fallocate(&**file, rustix::fs::FallocateFlags::empty(), 0, len) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::INTR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn create(&self, name: &str) -> io::Result<Arc<File>> {
        self.check_writable()?;
        let file = self.options().create(true).truncate(true).open(self.dir.join(name))?;
        Ok(Arc::new(file))
    }

    fn len(&self, file: &Arc<File>) -> io::Result<u64> {
        Ok(file.metadata()?.len())
    }

    fn read_at(&self, file: &Arc<File>, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&self, file: &Arc<File>, offset: u64, buffer: &[u8]) -> io::Result<usize> {
        loop {
            match file.write_at(buffer, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    fn sync_data(&self, file: &Arc<File>) -> io::Result<()> {
        file.sync_data()
    }

    fn sync_for_recovery(&self, name: &str) -> io::Result<()> {
        let file = Disk::open(self, name)?;
        file.sync_data()?;
        // After a failed sync, the page cache keeps as clean what never reached the disk. A sandbox
        // may lack this call.
        let _ = rustix::fs::fadvise(&*file, 0, None, rustix::fs::Advice::DontNeed);
        Ok(())
    }

    #[expect(unsafe_code, reason = "a map is sound only while its file does not change")]
    fn map(&self, name: &str) -> io::Result<FileMap> {
        let file = File::open(self.dir.join(name))?;
        // SAFETY: `Disk::map` is for files that are not written any more. Those are checkpoints,
        // which get their name when they are complete, and the segments of a log that is examined
        // while its node is stopped.
        unsafe { FileMap::of_unchanging(&file) }
    }

    fn release_pages(&self, map: &FileMap) {
        map.release_pages();
    }

    fn truncate(&self, name: &str, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let file = OpenOptions::new().write(true).open(self.dir.join(name))?;
        file.set_len(len)?;
        file.sync_all()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_writable()?;
        std::fs::rename(self.dir.join(from), self.dir.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_writable()?;
        removal::remove(&self.dir, name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&*self.dir)?.sync_all()
    }

    fn available_bytes(&self) -> io::Result<Option<u64>> {
        let stat = rustix::fs::statvfs(&*self.dir)?;
        // ramfs and some FUSE file systems report no size at all. Only a refusal tells that they
        // are full, and with `None` nothing would ever tell that it is over.
        let free_bytes = stat.f_bavail.saturating_mul(stat.f_frsize);
        Ok(Some(if stat.f_blocks == 0 { ASSUMED_FREE_BYTES } else { free_bytes }))
    }

    fn display(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }
}

/// Type of the file system that holds a directory, or "unknown".
fn filesystem_of(dir: &Path) -> String {
    let find = || {
        let mounts = Process::myself().and_then(|it| it.mountinfo()).ok()?;
        mount_type(&mounts, &dir.canonicalize().ok()?)
    };
    find().unwrap_or_else(|| "unknown".to_owned())
}

/// Type of the longest mount point that contains `dir`; of equal ones the last, which hides others.
fn mount_type(mounts: &MountInfos, dir: &Path) -> Option<String> {
    let around = mounts.iter().filter(|mount| dir.starts_with(&mount.mount_point));
    around.max_by_key(|mount| mount.mount_point.as_os_str().len()).map(|it| it.fs_type.clone())
}

#[cfg(test)]
mod tests {
    use procfs::FromBufRead as _;

    use super::*;

    #[test]
    fn longest_mount_point_names_the_file_system() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a rw\n\
                      2 1 0:5 / /data rw shared:1 - xfs /dev/b rw\n\
                      3 1 0:6 / /database rw - tmpfs none rw\n";
        let mounts = MountInfos::from_buf_read(mounts.as_bytes()).expect("valid");
        for (dir, want) in [("/var", "ext4"), ("/data/wal", "xfs"), ("/database", "tmpfs")] {
            assert_eq!(mount_type(&mounts, Path::new(dir)).as_deref(), Some(want), "{dir}");
        }
    }
}
