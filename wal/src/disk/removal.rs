//! Removes large files without stalling the log.
//!
//! A file system frees, and may discard, all blocks of a removed file at once. Other writes then
//! wait, for a large checkpoint long enough to cause an election.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Files up to this size are freed at once.
const AT_ONCE_BYTES_MAX: u64 = 64 << 20;
const STEP_BYTES: u64 = 16 << 20;
/// The types of ext4 and XFS in statfs(2). On overlayfs a lease would not notice a memory map.
const FILE_SYSTEMS: [rustix::fs::FsWord; 2] = [0xef53, 0x5846_5342];
/// From `fcntl.h`; the `libc` crate lacks it.
const F_SETSIG: libc::c_int = 10;

/// Removes a file of `dir`. Whoever has it open, mapped or linked keeps all of its bytes.
pub(super) fn remove(dir: &Path, name: &str) -> io::Result<()> {
    let path = dir.join(name);
    let is_large = fs::symlink_metadata(&path)?.len() > AT_ONCE_BYTES_MAX;
    let file = is_large.then(|| File::options().write(true).open(&path));
    fs::remove_file(path)?;
    if let Some(Ok(file)) = file {
        // Or a loss of power could leave a part of the file under its name.
        File::open(dir)?.sync_all()?;
        // If this fails, closing the file frees the rest.
        let _ = shrink(&file);
    }
    Ok(())
}

/// Frees the blocks of a removed file in steps, unless somebody can still read it.
fn shrink(file: &File) -> io::Result<()> {
    let (metadata, file_system) = (file.metadata()?, rustix::fs::fstatfs(file)?.f_type);
    if metadata.nlink() > 0 || !FILE_SYSTEMS.contains(&file_system) || !is_only_handle(file) {
        return Ok(());
    }
    (0..metadata.len() / STEP_BYTES).rev().try_for_each(|step| file.set_len(step * STEP_BYTES))
}

/// The kernel grants a write lease only on a file that has no other handle and no map.
#[expect(unsafe_code, reason = "`rustix` has no leases")]
fn is_only_handle(file: &File) -> bool {
    // SAFETY: the descriptor is open, and these commands take an integer and touch no memory.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
    // The default signal for a broken lease would end the process. This one is ignored.
    set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags};

    use super::*;
    use crate::disk::{Disk, RealDisk};

    const BYTES: u64 = AT_ONCE_BYTES_MAX + 1;

    /// Removes a large file while the result of `hold` lives. Returns the length that it then has,
    /// and whether its file system is one on which files shrink.
    fn length_after_removal<T>(hold: impl FnOnce(&Path) -> T) -> (u64, bool) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        File::create(&path).unwrap().set_len(BYTES).unwrap();
        // Such a descriptor cannot read, so it does not count as a handle.
        let inode = File::from(rustix::fs::open(&path, OFlags::PATH, Mode::empty()).unwrap());
        let _held = hold(dir.path());
        remove(dir.path(), "a").unwrap();
        assert!(!path.exists());
        let file_system = rustix::fs::statfs(dir.path()).unwrap().f_type;
        (inode.metadata().unwrap().len(), FILE_SYSTEMS.contains(&file_system))
    }

    #[test]
    fn a_large_file_shrinks_before_it_is_closed() {
        let (length, shrinks) = length_after_removal(|_| ());
        assert_eq!(length, if shrinks { 0 } else { BYTES });
    }

    #[test]
    fn a_reader_a_map_and_a_hard_link_keep_all_bytes() {
        let lengths = [
            length_after_removal(|dir| File::open(dir.join("a")).unwrap()),
            length_after_removal(|dir| RealDisk::open(dir, false).unwrap().map("a").unwrap()),
            length_after_removal(|dir| fs::hard_link(dir.join("a"), dir.join("b")).unwrap()),
        ];
        assert_eq!(lengths.map(|(length, _)| length), [BYTES; 3]);
    }
}
