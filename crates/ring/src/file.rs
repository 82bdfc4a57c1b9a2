//! File I/O: durable writes and reads at given offsets. The ring owns each buffer while in flight.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use crate::aligned::AlignedBuf;
use crate::event::{FileId, Key};
use crate::file_slot::FileSlot;
use crate::file_threads::Job;
use crate::queue::Queue;
use crate::request::Direction;
use crate::ring::{Op, Ring};
use crate::slab::SlotId;

impl Ring {
    /// Adds an owned or shared file, for [`Ring::write_dsync`] and [`Ring::read`].
    ///
    /// If it was opened with O_DIRECT, offsets and lengths must be multiples of the device's
    /// block size; multiples of [`crate::ALIGNMENT_BYTES`] always are. With epoll it must not be
    /// a pipe.
    pub fn add_file(&mut self, file: impl Into<Arc<File>>) -> FileId {
        FileId(self.files.insert(FileSlot::new(file.into())))
    }

    /// Removes a file, and closes it after the operations in flight, which still report events.
    pub fn remove_file(&mut self, file: FileId) {
        if self.files.get_mut(file.0).is_some_and(FileSlot::remove) {
            self.files.remove(file.0);
        }
    }

    /// Writes the first `len` bytes of `buf` at `offset`; [`crate::Event::Written`] says that they,
    /// and what is needed to read them back, are on stable storage.
    ///
    /// # Panics
    /// If `len` exceeds `buf` or 2^31 - 1.
    pub fn write_dsync(
        &mut self,
        file: FileId,
        key: Key,
        offset: u64,
        buf: AlignedBuf,
        len: usize,
    ) {
        self.start(file, Job { direction: Direction::Write, key, offset, buf, len });
    }

    /// Reads up to `len` bytes at `offset` into the start of `buf`; reports [`crate::Event::Read`].
    ///
    /// # Panics
    /// If `len` exceeds `buf` or 2^31 - 1.
    pub fn read(&mut self, file: FileId, key: Key, offset: u64, buf: AlignedBuf, len: usize) {
        self.start(file, Job { direction: Direction::Read, key, offset, buf, len });
    }

    fn start(&mut self, FileId(file): FileId, job: Job) {
        assert!(job.len <= job.buf.len(), "{} bytes of a buffer of {}", job.len, job.buf.len());
        assert!(i32::try_from(job.len).is_ok(), "a file operation is smaller than 2 GiB");
        let Some(slot) = self.files.get_mut(file).filter(|slot| !slot.is_removed()) else {
            return self.ready.push(job.into_event(Err(io::Error::from_raw_os_error(libc::EBADF))));
        };
        let uring = match &mut self.queue {
            Queue::Uring(uring) => uring,
            Queue::Epoll(epoll) => return epoll.files.submit(Arc::clone(slot.file()), job),
        };
        slot.begin();
        let Job { direction, key, offset, mut buf, len } = job;
        let bytes = &raw mut buf[..len];
        let op = self.ops.insert(Op::File { file, direction, key, buf });
        // SAFETY: until the completion, the operation alone owns the buffer, whose bytes do not
        // move, and its file slot keeps the descriptor open.
        unsafe { uring.push_file(op, slot.file().as_raw_fd(), direction, offset, bytes) };
    }

    pub(crate) fn file_done(&mut self, file: SlotId) {
        let slot = self.files.get_mut(file).expect("an operation keeps its file's slot");
        if slot.end() {
            self.files.remove(file);
        }
    }
}
