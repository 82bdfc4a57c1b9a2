//! The io_uring back end: the submission and completion queues, which are shared with the kernel.

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

use io_uring::types::{CancelBuilder, Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue};

use crate::buffers::Pool;
use crate::request::{Completion, Direction, Request};
use crate::slab::SlotId;

/// Marks the completion of a cancellation; the other bits name its target.
pub(crate) const CANCEL: u64 = 1 << 63;
/// The only group of receive buffers.
const BUFFER_GROUP: u16 = 0;
/// MSG_WAITALL lets the kernel continue a short send by itself.
const SEND_FLAGS: i32 = libc::MSG_NOSIGNAL | libc::MSG_WAITALL;
/// How long to sleep at most when the kernel lacks memory for what is to be submitted.
const RETRY_AFTER: Duration = Duration::from_millis(10);

pub(crate) struct Uring {
    uring: IoUring,
    /// Entries for which the submission queue had no room, oldest first. At most one per
    /// operation in flight and one per cancellation.
    backlog: VecDeque<squeue::Entry>,
    wait_flags: EnterFlags,
    completions_max: usize,
}

impl Uring {
    pub(crate) fn open(entries: u32) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        builder
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_submit_all()
            .setup_clamp()
            .setup_cqsize(entries.saturating_mul(4))
            .dontfork();
        // Without the indirection array submission is a little cheaper, but that needs Linux 6.6.
        let mut newer = builder.clone();
        let uring = match newer.setup_no_sqarray().build(entries) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => builder.build(entries)?,
            other => other?,
        };
        let mut wait_flags = EnterFlags::EXT_ARG | EnterFlags::GETEVENTS;
        // Waiting for the network is not waiting for a disk: keep it out of the I/O statistics.
        wait_flags.set(EnterFlags::NO_IOWAIT, uring.params().is_feature_no_iowait());
        let completions_max = entries as usize;
        let opened = Self { uring, backlog: VecDeque::new(), wait_flags, completions_max };
        // A seccomp filter may allow the setup and refuse this call.
        harmless(opened.system_call(0, 0, None)).map(|()| opened)
    }

    /// Lets the kernel pick receive buffers from `pool`.
    ///
    /// # Safety
    /// The pool lives until [`Uring::unregister_buffers`] has succeeded.
    pub(crate) unsafe fn register_buffers(&self, pool: &Pool) -> io::Result<()> {
        let (table, submitter) = (pool.table_address(), self.uring.submitter());
        // SAFETY: the table has as many entries as the pool's count, and lives as long as the pool.
        unsafe { submitter.register_buf_ring_with_flags(table, pool.count(), BUFFER_GROUP, 0) }
    }

    pub(crate) fn unregister_buffers(&self) -> io::Result<()> {
        self.uring.submitter().unregister_buf_ring(BUFFER_GROUP)
    }

    /// # Safety
    /// `fd` and all memory that `request` refers to stay valid until its last completion.
    #[inline]
    pub(crate) unsafe fn push(&mut self, op: SlotId, fd: RawFd, request: Request) {
        let fd = Fd(fd);
        let entry = match request {
            Request::Wake => opcode::PollAdd::new(fd, libc::POLLIN as u32).multi(true).build(),
            Request::Accept => opcode::AcceptMulti::new(fd).flags(libc::SOCK_CLOEXEC).build(),
            Request::Connect { addr, len } => opcode::Connect::new(fd, addr, len).build(),
            Request::Receive { limit_bytes: None } => {
                opcode::RecvMulti::new(fd, BUFFER_GROUP).build()
            }
            // The kernel takes the smaller of this length and that of the buffer.
            Request::Receive { limit_bytes: Some(bytes) } => {
                let receive = opcode::Recv::new(fd, std::ptr::null_mut(), bytes);
                receive.buf_group(BUFFER_GROUP).build().flags(squeue::Flags::BUFFER_SELECT)
            }
            Request::Send { header } => {
                // SAFETY: the caller's promise covers the header and its list of pieces.
                match unsafe { ((*header).msg_iovlen == 1).then(|| *(*header).msg_iov) } {
                    Some(only) => opcode::Send::new(fd, only.iov_base.cast(), only.iov_len as u32)
                        .flags(SEND_FLAGS)
                        .build(),
                    None => opcode::SendMsg::new(fd, header).flags(SEND_FLAGS as u32).build(),
                }
            }
        };
        // SAFETY: the caller's promise.
        unsafe { self.push_entry(entry.user_data(op.to_bits())) };
    }

    /// Queues a read into `bytes`, or a durable write of them.
    ///
    /// # Safety
    /// `fd` and `bytes` stay valid until the completion, and nothing else uses the bytes.
    pub(crate) unsafe fn push_file(
        &mut self,
        op: SlotId,
        fd: RawFd,
        direction: Direction,
        offset: u64,
        bytes: *mut [u8],
    ) {
        let (fd, start, len) = (Fd(fd), bytes.cast::<u8>(), bytes.len() as u32);
        let entry = match direction {
            Direction::Read => opcode::Read::new(fd, start, len).offset(offset).build(),
            Direction::Write => {
                opcode::Write::new(fd, start, len).offset(offset).rw_flags(libc::RWF_DSYNC).build()
            }
        };
        // SAFETY: the caller's promise.
        unsafe { self.push_entry(entry.user_data(op.to_bits())) };
    }

    /// Cancels an operation. A cancellation has a completion of its own only if it fails.
    pub(crate) fn cancel(&mut self, op: SlotId) {
        let entry = opcode::AsyncCancel::new(op.to_bits()).build().user_data(op.to_bits() | CANCEL);
        // SAFETY: a cancellation refers to no memory, only to a number.
        unsafe { self.push_entry(entry.flags(squeue::Flags::SKIP_SUCCESS)) };
    }

    pub(crate) fn cancel_all(&mut self) {
        let entry = opcode::AsyncCancel2::new(CancelBuilder::any()).build().user_data(CANCEL);
        // SAFETY: a cancellation refers to no memory.
        unsafe { self.push_entry(entry.flags(squeue::Flags::SKIP_SUCCESS)) };
    }

    /// Queues an entry for the next [`Uring::enter`]. When the queue is full it is submitted.
    ///
    /// # Safety
    /// All memory and descriptors that `entry` refers to stay valid until its last completion.
    unsafe fn push_entry(&mut self, entry: squeue::Entry) {
        if !self.backlog.is_empty() {
            self.backlog.push_back(entry);
            return;
        }
        // SAFETY: the caller's promise.
        if unsafe { self.uring.submission().push(&entry) }.is_ok() {
            return;
        }
        // A failure is no loss: what is not taken now is taken by `enter`, which reports errors.
        let _ = self.uring.submit();
        // SAFETY: the caller's promise.
        if unsafe { self.uring.submission().push(&entry) }.is_err() {
            self.backlog.push_back(entry);
        }
    }

    pub(crate) fn has_completions(&mut self) -> bool {
        !self.uring.completion().is_empty()
    }

    pub(crate) fn has_unsubmitted(&mut self) -> bool {
        !self.backlog.is_empty() || !self.uring.submission().is_empty()
    }

    /// Submits what is queued and waits for a completion, at most for `timeout`.
    ///
    /// Returning early is no error: on a signal, on the timeout, on a full completion queue.
    pub(crate) fn enter(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let has_completions = self.has_completions();
        if has_completions && !self.has_unsubmitted() {
            return Ok(());
        }
        let sleeps = self.move_backlog() && !has_completions && timeout != Some(Duration::ZERO);
        let (want, timeout) = if sleeps { (1, timeout) } else { (0, None) };
        let queued = self.uring.submission().len() as u32;
        match self.system_call(queued, want, timeout) {
            Err(error) if error.raw_os_error() == Some(libc::EAGAIN) && queued > 0 => {
                // No memory for a request. Wait for others to complete, but not for ever.
                let timeout = timeout.map_or(RETRY_AFTER, |timeout| timeout.min(RETRY_AFTER));
                harmless(self.system_call(0, want, Some(timeout)))
            }
            other => harmless(other),
        }
    }

    pub(crate) fn take_completions(&mut self, taken: &mut Vec<Completion>) {
        taken.extend(self.uring.completion().take(self.completions_max).map(|entry| Completion {
            user_data: entry.user_data(),
            result: entry.result(),
            has_more: cqueue::more(entry.flags()),
            buffer: cqueue::buffer_select(entry.flags()),
        }));
    }

    /// Moves the backlog to the submission queue. Returns false if the kernel takes no more now.
    fn move_backlog(&mut self) -> bool {
        while let Some(entry) = self.backlog.front() {
            // SAFETY: whoever called `push_entry` with this entry made the promise.
            if unsafe { self.uring.submission().push(entry) }.is_ok() {
                self.backlog.pop_front();
            } else if !matches!(self.uring.submit(), Ok(1..)) {
                return false;
            }
        }
        true
    }

    fn system_call(&self, queued: u32, want: u32, timeout: Option<Duration>) -> io::Result<usize> {
        let span = timeout.map(Timespec::from);
        let args = SubmitArgs::new();
        let args = match &span {
            Some(span) => args.timespec(span),
            None => args,
        };
        // SAFETY: EXT_ARG says that the argument is an `io_uring_getevents_arg`, which
        // `SubmitArgs` is transparently; it and its timespec outlive the call.
        unsafe { self.uring.submitter().enter(queued, want, self.wait_flags.bits(), Some(&args)) }
    }
}

fn harmless(outcome: io::Result<usize>) -> io::Result<()> {
    match outcome {
        Ok(_) => Ok(()),
        Err(error) => match error.raw_os_error() {
            Some(libc::EINTR | libc::ETIME | libc::EBUSY | libc::EAGAIN) => Ok(()),
            _ => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_submission_queue_loses_nothing_and_keeps_the_order() {
        let mut queue = Uring::open(8).expect("io_uring works here");
        for number in 0..100 {
            // SAFETY: a no-op refers to no memory.
            unsafe { queue.push_entry(opcode::Nop::new().build().user_data(number)) };
        }
        let mut taken = Vec::new();
        while taken.len() < 100 {
            queue.enter(None).expect("the ring works");
            queue.take_completions(&mut taken);
        }
        let numbers: Vec<u64> = taken.iter().map(|completion| completion.user_data).collect();
        assert_eq!(numbers, (0..100).collect::<Vec<_>>());
        assert!(!queue.has_unsubmitted() && !queue.has_completions());
    }

    #[test]
    fn the_backlog_goes_down_in_order() {
        let mut queue = Uring::open(8).expect("io_uring works here");
        for number in 0..50 {
            queue.backlog.push_back(opcode::Nop::new().build().user_data(number));
        }
        // SAFETY: a no-op refers to no memory.
        unsafe { queue.push_entry(opcode::Nop::new().build().user_data(50)) };
        let mut taken = Vec::new();
        while taken.len() < 51 {
            queue.enter(None).expect("the ring works");
            queue.take_completions(&mut taken);
        }
        assert!(taken.iter().map(|completion| completion.user_data).eq(0..51));
    }
}
