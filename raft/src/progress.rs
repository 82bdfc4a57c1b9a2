//! Replication progress and flow control of one follower, as tracked by the leader.

use crate::short_list::ShortList;
use crate::{LogIndex, LogPosition};

/// The replication mode of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendState {
    /// The match index is unknown: one message at a time.
    Probe,
    /// Entries are pipelined ahead of acknowledgements.
    Replicate,
    /// The follower needs a snapshot; log replication is paused.
    Snapshot {
        /// Last entry that the snapshot covers.
        base: LogPosition,
    },
}

/// The replication progress of one follower.
#[derive(Clone, Debug)]
pub struct Progress {
    /// Match index: the last entry known to be durable on the follower and to match the leader's.
    pub matched: LogIndex,
    /// Next entry to send.
    pub next: LogIndex,
    /// The replication mode.
    pub state: SendState,
    /// The newest round that the follower has echoed.
    pub echoed: u64,
    /// A probe is in flight.
    pub(crate) paused: bool,
    /// A load of entries from this index on is pending for the follower.
    pub(crate) loading: Option<LogIndex>,
    /// The newest round at the time when the follower requested the current snapshot. Responses up
    /// to that round do not prove that the snapshot is installed.
    pub(crate) asked_in: Option<u64>,
    /// After a failed load, the tick before which none is retried.
    pub(crate) load_after: u64,
    /// Tick of the last progress; a stalled in-flight window or snapshot transfer is restarted.
    pub(crate) moved_at: u64,
    /// Responses to rounds before this one are ignored: the follower has lost its state since.
    pub(crate) since: u64,
    /// The leader's round when `matched` last rose. The follower had that entry before it got any
    /// later round, which tells a late rejection from one by a follower that has lost the entry.
    pub(crate) matched_in: u64,
    /// See [`crate::ConflictKind::FollowerHasMore`].
    pub(crate) is_forked: bool,
    /// Last index and size in bytes of each in-flight message, oldest first.
    inflight: ShortList<(LogIndex, usize), 4>,
    inflight_bytes: usize,
}

impl Progress {
    pub(crate) fn new(next: LogIndex, now: u64) -> Self {
        Self {
            matched: LogIndex::ZERO,
            next,
            state: SendState::Probe,
            echoed: 0,
            paused: false,
            loading: None,
            asked_in: None,
            load_after: 0,
            moved_at: now,
            since: 0,
            matched_in: 0,
            is_forked: false,
            inflight: ShortList::default(),
            inflight_bytes: 0,
        }
    }

    /// Progress of a follower that has lost its state; only responses from `round` on count.
    pub(crate) fn restarted(round: u64, next: LogIndex, now: u64) -> Self {
        Self { since: round, ..Self::new(next, now) }
    }

    /// Returns to probing, from `next`.
    pub(crate) fn probe(&mut self, next: LogIndex, now: u64) {
        self.state = SendState::Probe;
        self.next = next.max(self.matched.next());
        self.paused = false;
        self.loading = None;
        self.asked_in = None;
        self.moved_at = now;
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    /// Records the follower's acknowledgement of `matched` in response to `round`. Returns whether
    /// the match index advanced.
    pub(crate) fn accept(&mut self, matched: LogIndex, round: u64, now: u64) -> bool {
        self.moved_at = now;
        while let Some((_, bytes)) = self.inflight.pop_front_if(|&(last, _)| last <= matched) {
            self.inflight_bytes -= bytes;
        }
        let news = matched > self.matched;
        self.matched = self.matched.max(matched);
        self.next = self.next.max(self.matched.next());
        match self.state {
            SendState::Probe => {
                self.state = SendState::Replicate;
                self.paused = false;
                self.next = self.matched.next();
            }
            SendState::Snapshot { base }
                if self.matched >= base.index
                    && self.asked_in.is_none_or(|asked| round > asked) =>
            {
                self.probe(self.matched.next(), now);
                self.state = SendState::Replicate;
            }
            _ => {}
        }
        news
    }

    /// Records an in-flight message that ends with entry `last`.
    pub(crate) fn sent(&mut self, last: LogIndex, bytes: usize, now: u64) {
        match self.state {
            SendState::Probe => self.paused = true,
            _ => {
                if self.inflight.is_empty() {
                    self.moved_at = now;
                }
                self.inflight.push((last, bytes));
                self.inflight_bytes += bytes;
                self.next = last.next();
            }
        }
    }

    /// Whether flow control allows another message.
    pub(crate) fn has_room(&self, messages_max: usize, bytes_max: usize) -> bool {
        match self.state {
            SendState::Probe => !self.paused,
            SendState::Replicate => {
                self.inflight.len() < messages_max && self.inflight_bytes < bytes_max
            }
            SendState::Snapshot { .. } => false,
        }
    }

    /// Whether any message is unacknowledged.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.inflight.is_empty()
    }
}
