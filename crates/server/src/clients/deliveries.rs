//! Which held elements a client can have read when it sent a command. A pipelined pop or `QUIT`
//! has arrived before their replies left, and must not acknowledge them.

use std::collections::VecDeque;

/// Positions in the input of one connection, in bytes since its start.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// The end of what was received.
    pub(super) received: u64,
    /// The end of what was parsed.
    pub(super) consumed: u64,
    /// The start of the last command that was taken.
    pub(super) command: u64,
    /// The sequence number after the last reply that was handed to the kernel.
    pub(super) sent_until: u64,
    /// The sequence numbers of the unsent replies with held elements. The engine bounds the holds
    /// of a client, and so these two queues.
    unsent: VecDeque<u64>,
    /// For those before them, the end of what had arrived when they left.
    sent: VecDeque<u64>,
}

impl Deliveries {
    /// Records a send that is about to begin. `in_socket` counts the bytes that have arrived and
    /// were not received. With TLS that is too many, which only delays an acknowledgement.
    #[inline]
    pub(super) fn note_send(&mut self, in_socket: impl FnOnce() -> usize) {
        if self.unsent.front().is_some_and(|&sequence| sequence < self.sent_until) {
            let arrived = self.received + in_socket() as u64;
            while self.unsent.pop_front_if(|sequence| *sequence < self.sent_until).is_some() {
                self.sent.push_back(arrived);
            }
        }
    }

    /// Records a reply whose element is held.
    pub(super) fn add(&mut self, sequence: u64) {
        self.unsent.push_back(sequence);
    }

    /// The number of those that had not left when the last command arrived.
    pub(super) fn count_unread(&mut self) -> usize {
        while self.sent.pop_front_if(|arrived| *arrived <= self.command).is_some() {}
        self.sent.len() + self.unsent.len()
    }
}
