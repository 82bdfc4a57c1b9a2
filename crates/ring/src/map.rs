//! Read-only memory maps of files.

use std::fmt;
use std::fs::File;
use std::io;
use std::ops::Deref;

use memmap2::{Mmap, UncheckedAdvice};

/// The bytes of a file, mapped into memory for reading. Starts at a page, so offsets in the file
/// keep their alignment up to 4 KiB.
///
/// For files that are complete: what is appended later is not seen.
///
/// Not for bytes that may be unreadable on the medium: accessing those kills the process with
/// SIGBUS. Read the file through once, with read calls, and leave alone what cannot be read.
pub struct FileMap {
    map: Mmap,
}

impl FileMap {
    /// Maps the file at its current length.
    ///
    /// # Safety
    /// While the map exists, no process may overwrite or truncate the mapped bytes. The file may be
    /// appended to, renamed and removed.
    ///
    /// # Errors
    /// Those of `mmap`: not a regular file, out of memory, or no support in the file system.
    pub unsafe fn of_unchanging(file: &File) -> io::Result<Self> {
        // SAFETY: the map is read-only, and the caller keeps the file's bytes as they are.
        let map = unsafe { Mmap::map(file)? };
        Ok(Self { map })
    }

    /// Takes the pages that were read out of the resident memory of the process. The bytes stay
    /// readable.
    pub fn release_pages(&self) {
        // SAFETY: the map is shared and read-only, and its file does not change, so the next access
        // finds the same bytes. If the call fails, the pages only stay resident.
        let _ = unsafe { self.map.unchecked_advise(UncheckedAdvice::DontNeed) };
    }
}

impl Deref for FileMap {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.map
    }
}

impl fmt::Debug for FileMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileMap").field("len", &self.map.len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn a_map_holds_the_bytes_of_its_file_and_outlives_its_name() {
        let dir = tempfile::tempdir().expect("a directory for the test");
        let path = dir.path().join("a");
        let bytes: Vec<u8> = (0..10_000u32).map(|at| (at * 7 % 251) as u8).collect();
        std::fs::write(&path, &bytes).expect("written");
        let file = File::open(&path).expect("it opens");
        // SAFETY: the file is removed, and never written again.
        let map = unsafe { FileMap::of_unchanging(&file) }.expect("it can be mapped");
        drop(file);
        assert_eq!(*map, *bytes);
        assert!(map.as_ptr().addr().is_multiple_of(4096));
        std::fs::remove_file(&path).expect("removed");
        std::fs::write(&path, b"another file of this name").expect("written");
        let moved = std::thread::spawn(move || map.to_vec()).join();
        assert_eq!(moved.expect("the thread does not panic"), bytes);
    }

    #[test]
    fn what_is_appended_later_is_not_seen() {
        let file = tempfile::tempfile().expect("a file for the test");
        // SAFETY: the file is only appended to.
        let map_now = || unsafe { FileMap::of_unchanging(&file) };
        assert!(map_now().expect("an empty file is no error").is_empty());
        file.write_all_at(b"whole", 0).expect("written");
        let map = map_now().expect("it can be mapped");
        file.write_all_at(b"more", 5).expect("written");
        assert_eq!(&*map, b"whole");
    }
}
