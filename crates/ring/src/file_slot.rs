//! Keeps a file's descriptor open while operations on it are in flight.

use std::fs::File;
use std::sync::Arc;

/// A file of the ring. The slot lives until the file is removed and its last operation has
/// completed, so that the descriptor is not reused while a queued entry still refers to it.
pub(crate) struct FileSlot {
    file: Arc<File>,
    in_flight: usize,
    removed: bool,
}

impl FileSlot {
    pub(crate) const fn new(file: Arc<File>) -> Self {
        Self { file, in_flight: 0, removed: false }
    }

    pub(crate) const fn file(&self) -> &Arc<File> {
        &self.file
    }

    pub(crate) const fn is_removed(&self) -> bool {
        self.removed
    }

    /// Counts an operation that has begun.
    pub(crate) const fn begin(&mut self) {
        self.in_flight += 1;
    }

    /// Counts a completed operation. Returns whether the slot can be freed.
    pub(crate) const fn end(&mut self) -> bool {
        self.in_flight -= 1;
        self.is_over()
    }

    /// Refuses further operations. Returns whether the slot can be freed.
    pub(crate) const fn remove(&mut self) -> bool {
        self.removed = true;
        self.is_over()
    }

    const fn is_over(&self) -> bool {
        self.removed && self.in_flight == 0
    }
}
