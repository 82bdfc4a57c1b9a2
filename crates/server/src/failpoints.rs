//! Failpoints that depend on the records in a batch.

use coracle_engine::planted::Bug;
use coracle_engine::{PeerMessage, Signal};
use coracle_raft::{BatchSeq, Body, Record};

/// The batches in flight whose records have failpoints.
#[derive(Debug, Default)]
pub(crate) struct Named {
    /// The newest batch with a term or vote.
    hard_state: Option<BatchSeq>,
}

impl Named {
    /// Called before a record is appended to the log.
    pub(crate) fn appending(&mut self, batch: BatchSeq, record: &Record) {
        match record {
            Record::HardState { .. } | Record::Reset { .. } => {
                failpoint!("hardstate_before_sync");
                self.hard_state = Some(batch);
            }
            // Part of an arriving snapshot, or before the base of a log that is cut.
            Record::State { .. } => {
                failpoint!("snap_install_before_swap");
            }
            Record::Purge { .. } => {
                failpoint!("snap_install_before_log_reset");
            }
            _ => {}
        }
    }

    /// Called when the log is durable up to this batch, before any other part of the node knows it.
    pub(crate) fn durable(&mut self, batch: BatchSeq) {
        if self.hard_state.take_if(|written| *written <= batch).is_some() {
            failpoint!("hardstate_after_sync");
        }
    }
}

/// Called before a message is sent.
pub(crate) fn sending(message: &PeerMessage) {
    if let PeerMessage::Signals(signals) = message
        && Signal::all(signals.bytes()).any(|signal| matches!(signal, Signal::Accepted(..)))
    {
        failpoint!("ack_before_send");
    }
    let PeerMessage::Raft { message, .. } = message else { return };
    match message.body {
        Body::AppendResponse { .. } => {
            failpoint!("ack_before_send");
        }
        Body::Append { .. } => {
            failpoint!("send_before_persist");
        }
        Body::Snapshot { .. } => {
            failpoint!("snap_piece_before_send");
        }
        _ => {}
    }
}

/// Whether a test wants a message to get lost, so that a leader with a majority cannot commit.
pub(crate) fn is_lost(message: &PeerMessage) -> bool {
    let PeerMessage::Raft { message, .. } = message else { return false };
    let Body::Append { entries, .. } = &message.body else { return false };
    entries.iter().any(|it| it.payload.len() > 64 << 10) && is_planted!("long-entries-are-lost")
}

/// Whether a test wants all size limits to be so small that little data reaches them.
pub(crate) fn has_tiny_limits() -> bool {
    std::env::var_os("TINY_LIMITS").is_some()
}

/// Gives the engine on this thread the limits and the planted bug that a test wants.
pub(crate) fn prepare_core() {
    coracle_engine::set_tiny_limits(has_tiny_limits());
    let name = std::env::var("PLANTED_BUG").unwrap_or_default();
    coracle_engine::planted::plant(Bug::ALL.iter().copied().find(|bug| bug.name() == name));
}
