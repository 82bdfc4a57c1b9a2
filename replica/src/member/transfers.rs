//! Snapshot transfer and log compaction. The leader sends its snapshot file one piece at a time,
//! and keeps the log entries that follow it.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use coracle_raft::{LogIndex, NodeId, Payload, SnapshotAck};
use coracle_ring::Waker;

use super::applier::Newest;
use super::context::Context;
use crate::codec::payload_of;
use crate::error::Failure;
use crate::store::snapshot::Snapshot;
use crate::worker::Worker;

/// Small enough that heartbeats do not wait long behind a piece.
const PIECE_BYTES: u64 = 512 << 10;

struct Transfer {
    /// The open file, which stays readable when a newer snapshot replaces it.
    snapshot: Option<Arc<Snapshot>>,
    piece: u64,
    /// When to send the piece, or to repeat it; `None` while it is being read.
    due: Option<Instant>,
}

type Piece = Result<(Arc<Snapshot>, Payload), Failure>;

pub(super) struct Transfers {
    open: BTreeMap<NodeId, Transfer>,
    worker: Worker<(NodeId, Piece)>,
    path: PathBuf,
}

impl Transfers {
    pub(super) fn new(path: PathBuf, waker: Waker) -> Result<Self, Failure> {
        Ok(Self { open: BTreeMap::new(), worker: Worker::start("replica-send", waker)?, path })
    }

    pub(super) fn handle_ack(&mut self, ack: SnapshotAck, context: &Context) {
        let Some(transfer) = self.open.get_mut(&ack.from) else { return };
        let Some(snapshot) = &transfer.snapshot else { return };
        let is_news = snapshot.header.last == ack.base && ack.next_piece != transfer.piece;
        if is_news && transfer.due.is_some() && ack.next_piece < piece_count(snapshot) {
            (transfer.piece, transfer.due) = (ack.next_piece, Some(context.now));
        }
    }

    /// Sends the pieces that are due. Returns whether a new snapshot is needed.
    pub(super) fn advance(
        &mut self,
        newest: Newest,
        context: &mut Context,
    ) -> Result<bool, Failure> {
        let mut needs_snapshot = false;
        while let Some((to, piece)) = self.worker.poll()? {
            needs_snapshot |= !self.send(to, piece, context);
        }
        let Context { raft, network, now, .. } = &*context;
        // A transfer outlasts Raft's timeout for it, so that a slow one does not restart.
        self.open.retain(|&to, transfer| {
            let index = transfer.index().unwrap_or(newest.index);
            let is_lacked = raft.progress().any(|(id, it)| id == to && it.matched < index);
            let is_useful = is_lacked && index >= raft.base().index && network.is_connected(to);
            is_useful || transfer.due.is_none()
        });
        for (to, progress) in raft.progress() {
            if !raft.wants_snapshot(to) || !network.has_room(to) {
                continue;
            }
            if newest.index < progress.next {
                needs_snapshot = true;
                continue;
            }
            let first = Transfer { snapshot: None, piece: 0, due: Some(*now) };
            let transfer = self.open.entry(to).or_insert(first);
            if transfer.due.take_if(|due| *due <= *now).is_some() {
                // Each attempt begins with the newest file, and checks it.
                let piece = transfer.piece;
                let known = transfer.snapshot.clone().filter(|_| piece > 0);
                let (path, group) = (self.path.clone(), context.group());
                self.worker.run(move || {
                    let snapshot =
                        known.map_or_else(|| Snapshot::open(&path, group).map(Arc::new), Ok);
                    Ok((to, snapshot.and_then(|snapshot| read(snapshot, piece))))
                });
            }
        }
        Ok(needs_snapshot)
    }

    /// Compacts the log up to the snapshot. Entries that followers lack are kept, within a bound:
    /// otherwise a slow follower would need the next snapshot as soon as it has installed one.
    pub(super) fn compact(&self, newest: Newest, log_bytes: u64, context: &mut Context) {
        let Context { raft, options, .. } = context;
        let kept_bytes_max =
            4 * (options.snapshot_log_bytes_min.max(newest.bytes) + options.segment_bytes);
        let (base, mut index) = (raft.base().index, newest.index.min(raft.applied_index()));
        if log_bytes <= kept_bytes_max {
            let matched = raft.progress().map(|(_, progress)| progress.matched);
            let sent = self.open.values().map(|transfer| transfer.index().unwrap_or(base));
            index = matched.chain(sent).filter(|&held| held >= base).fold(index, LogIndex::min);
        }
        raft.compact(index);
    }

    /// Sends a piece that the worker has read. Returns whether the read succeeded.
    fn send(&mut self, to: NodeId, piece: Piece, context: &mut Context) -> bool {
        let transfer = self.open.get_mut(&to).expect("it is kept while a piece is read");
        transfer.due = Some(context.now + 2 * context.options.election_timeout);
        match piece {
            Ok((snapshot, payload)) => {
                let (base, piece) = (snapshot.header.last, transfer.piece);
                if base.index >= context.raft.base().index {
                    let is_last = piece + 1 == piece_count(&snapshot);
                    context.raft.send_snapshot_piece(to, base, piece, is_last, payload);
                }
                transfer.snapshot = Some(snapshot);
            }
            Err(error) => {
                tracing::warn!(?error, "cannot read the snapshot, so a new one is taken");
                (transfer.snapshot, transfer.piece) = (None, 0);
            }
        }
        transfer.snapshot.is_some()
    }
}

impl Transfer {
    fn index(&self) -> Option<LogIndex> {
        self.snapshot.as_ref().map(|snapshot| snapshot.header.last.index)
    }
}

const fn piece_count(snapshot: &Snapshot) -> u64 {
    snapshot.content.bytes.div_ceil(PIECE_BYTES)
}

fn read(snapshot: Arc<Snapshot>, piece: u64) -> Piece {
    let offset = piece * PIECE_BYTES;
    let mut bytes = vec![0; (snapshot.content.bytes - offset).min(PIECE_BYTES) as usize];
    let read = snapshot.content.file.read_exact_at(&mut bytes, offset);
    read.map_err(|error| Failure::system("read the snapshot", error))?;
    Ok((snapshot, payload_of(&bytes)))
}
