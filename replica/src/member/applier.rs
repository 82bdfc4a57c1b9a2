//! The apply thread: applies committed entries, takes snapshots, and installs the leader's.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use coracle_raft::{Entry, GroupId, LogIndex, LogPosition, SnapshotPiece, Term};
use coracle_ring::Waker;

use super::commands::Commands;
use super::context::Context;
use crate::error::Failure;
use crate::machine::StateMachine;
use crate::store::directory::{Directory, INCOMING, SNAPSHOT};
use crate::store::file;
use crate::store::snapshot::{Header, Snapshot};
use crate::store::state::State;
use crate::worker::Worker;

const BATCH_BYTES: usize = 256 << 10;
const BATCHES_MAX: usize = 4;

enum Done<T> {
    Applied(LogPosition, Vec<(u64, T)>),
    Saved(LogIndex, io::Result<u64>),
    Received(SnapshotPiece, Receipt),
}

/// Result of storing a snapshot piece.
enum Receipt {
    Stored,
    Installed(Box<Snapshot>),
    /// The transfer must restart, for this reason.
    Discarded(String),
}

/// The snapshot on disk.
#[derive(Clone, Copy)]
pub(super) struct Newest {
    pub(super) index: LogIndex,
    pub(super) bytes: u64,
}

/// A snapshot that is arriving from the leader of `term`.
struct Incoming {
    term: Term,
    base: LogPosition,
    next_piece: u64,
}

pub(super) struct Applier<S: StateMachine> {
    state: Arc<State<S>>,
    worker: Worker<Done<S::Output>>,
    path: PathBuf,
    /// The last entry handed to the worker: the applied position once it is done.
    delivered: LogPosition,
    batches: usize,
    /// Entries that are logged and not applied, with their sizes: Raft keeps them in memory.
    backlog: VecDeque<(LogIndex, usize)>,
    backlog_bytes: usize,
    pub(super) newest: Newest,
    /// Whether the leader needs another snapshot for a follower.
    pub(super) is_snapshot_wanted: bool,
    /// Growth of the log since the last snapshot.
    pub(super) unsaved_bytes: u64,
    saved_at: Instant,
    /// When the next snapshot may be taken; `None` while one is.
    save_from: Option<Instant>,
    incoming: Option<Incoming>,
    is_storing_piece: bool,
}

impl<S: StateMachine> Applier<S> {
    pub(super) fn new(
        state: Arc<State<S>>,
        snapshot_bytes: u64,
        directory: &Directory,
        context: &Context,
        waker: Waker,
    ) -> Result<Self, Failure> {
        let base = context.raft.base();
        Ok(Self {
            state,
            worker: Worker::start("replica-apply", waker)?,
            path: directory.path(SNAPSHOT),
            delivered: base,
            batches: 0,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            newest: Newest { index: base.index, bytes: snapshot_bytes },
            is_snapshot_wanted: false,
            unsaved_bytes: 0,
            saved_at: context.now,
            save_from: Some(context.now),
            incoming: None,
            is_storing_piece: false,
        })
    }

    /// Whether the apply backlog has room for more entries. With nothing to apply it always has: a
    /// commit may need them.
    pub(super) fn has_room(&self, context: &Context) -> bool {
        self.backlog_bytes < context.options.pending_bytes_max
            || context.raft.commit() == context.raft.applied_index()
    }

    pub(super) const fn is_receiving(&self) -> bool {
        self.incoming.is_some()
    }

    pub(super) fn logged(&mut self, entry: &Entry) {
        while let Some((_, bytes)) = self.backlog.pop_back_if(|old| old.0 >= entry.index) {
            self.backlog_bytes -= bytes;
        }
        self.backlog.push_back((entry.index, entry.size_bytes()));
        self.backlog_bytes += entry.size_bytes();
    }

    /// Collects the worker's results, and gives it committed entries and a snapshot that is due.
    pub(super) fn advance(
        &mut self,
        commands: &mut Commands<S::Output>,
        context: &mut Context,
    ) -> Result<(), Failure> {
        while let Some(done) = self.worker.poll()? {
            match done {
                Done::Applied(last, outputs) => {
                    self.batches -= 1;
                    context.raft.applied(last.index);
                    commands.applied(outputs, last.term);
                }
                Done::Saved(index, result) => self.saved(index, result, context),
                Done::Received(piece, receipt) => self.received(piece, receipt, commands, context),
            }
        }
        let applied = context.raft.applied_index();
        while let Some((_, bytes)) = self.backlog.pop_front_if(|entry| entry.0 <= applied) {
            self.backlog_bytes -= bytes;
        }
        while self.batches < BATCHES_MAX {
            let entries = context.raft.next_committed(BATCH_BYTES);
            if entries.is_empty() {
                break;
            }
            self.apply(entries, context);
        }
        if !self.is_storing_piece {
            let raft = &context.raft;
            self.incoming.take_if(|it| it.term != raft.term() || !raft.takes_snapshot(it.base));
            self.save_if_due(context);
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, entries: Vec<Entry>, context: &Context) {
        let Some(last) = entries.last().map(Entry::position) else { return };
        self.delivered = self.delivered.max(last);
        self.batches += 1;
        self.unsaved_bytes += entries.iter().map(Entry::size_bytes).sum::<usize>() as u64;
        let (state, start) = (Arc::clone(&self.state), context.start);
        self.worker.run(move || Ok(Done::Applied(last, state.apply(&entries, start))));
    }

    fn save_if_due(&mut self, context: &Context) {
        let Context { options, now, .. } = context;
        let is_large = self.unsaved_bytes >= options.snapshot_log_bytes_min.max(self.newest.bytes);
        let is_old = *now - self.saved_at >= options.snapshot_period;
        let has_changed = self.delivered.index > self.newest.index;
        let is_due = (has_changed && (is_large || is_old)) || self.is_snapshot_wanted;
        if !is_due || self.save_from.take_if(|from| *from <= *now).is_none() {
            return;
        }
        self.unsaved_bytes = 0;
        let header = Header {
            group: context.group(),
            version: S::SNAPSHOT_VERSION,
            last: self.delivered,
            membership: context.raft.membership_at(self.delivered.index).clone(),
            addresses: context.network.addresses(),
        };
        let (state, path) = (Arc::clone(&self.state), self.path.clone());
        self.worker.run(move || Ok(Done::Saved(header.last.index, state.save(&path, &header))));
    }

    fn saved(&mut self, index: LogIndex, result: io::Result<u64>, context: &Context) {
        self.is_snapshot_wanted = result.is_err();
        match result {
            Ok(bytes) => {
                tracing::debug!("took a snapshot of {bytes} bytes at entry {index}");
                self.newest = Newest { index, bytes };
                (self.saved_at, self.save_from) = (context.now, Some(context.now));
            }
            Err(error) => {
                tracing::warn!("cannot take a snapshot, so the log keeps growing: {error}");
                self.save_from = Some(context.now + 5 * context.options.election_timeout);
            }
        }
    }

    pub(super) fn handle_piece(&mut self, piece: SnapshotPiece, context: &mut Context) {
        let (term, base) = (context.raft.term(), piece.base);
        let known = self.incoming.as_ref().filter(|it| (it.term, it.base) == (term, base));
        let next_piece = known.map_or(0, |incoming| incoming.next_piece);
        if self.is_storing_piece {
            // The leader repeats it if it is still needed.
        } else if piece.piece != next_piece {
            context.raft.snapshot_piece_persisted(piece.from, base, next_piece, piece.round);
        } else {
            self.incoming = Some(Incoming { term, base, next_piece: next_piece + 1 });
            self.is_storing_piece = true;
            let (state, path, group) =
                (Arc::clone(&self.state), self.path.clone(), context.group());
            self.worker.run(move || {
                let receipt = receive(&piece, &path, group, &state);
                if !matches!(receipt, Ok(Receipt::Stored)) {
                    let _ = fs::remove_file(path.with_file_name(INCOMING));
                }
                Ok(Done::Received(piece, receipt?))
            });
        }
    }

    fn received(
        &mut self,
        piece: SnapshotPiece,
        receipt: Receipt,
        commands: &mut Commands<S::Output>,
        context: &mut Context,
    ) {
        let SnapshotPiece { from, base, membership, piece, round, .. } = piece;
        self.is_storing_piece = false;
        match receipt {
            Receipt::Stored => context.raft.snapshot_piece_persisted(from, base, piece + 1, round),
            Receipt::Discarded(reason) => {
                tracing::warn!("discarded a snapshot from the leader: {reason}");
                self.incoming = None;
            }
            Receipt::Installed(snapshot) => {
                tracing::info!("installed a snapshot at entry {}", base.index);
                self.incoming = None;
                self.delivered = self.delivered.max(base);
                self.newest = Newest { index: base.index, bytes: snapshot.content.bytes };
                (self.unsaved_bytes, self.saved_at) = (0, context.now);
                context.network.learn(&snapshot.header.addresses);
                context.raft.snapshot_installed(from, base, membership, round);
                commands.skipped(base.term);
            }
        }
    }
}

/// Stores a snapshot piece. After the last one the new snapshot replaces that at `path`, once the
/// state machine accepts it.
fn receive<S: StateMachine>(
    piece: &SnapshotPiece,
    path: &Path,
    group: GroupId,
    state: &State<S>,
) -> Result<Receipt, Failure> {
    let draft = path.with_file_name(INCOMING);
    let opened = match piece.piece {
        0 => file::create(&draft),
        _ => File::options().append(true).open(&draft),
    };
    let stored = opened.and_then(|mut file| {
        file.write_all(piece.payload.bytes())?;
        file.sync_data()
    });
    if let Err(error) = stored {
        return Ok(Receipt::Discarded(error.to_string()));
    }
    if !piece.done {
        return Ok(Receipt::Stored);
    }
    let snapshot = match Snapshot::open(&draft, group) {
        Err(Failure::Damaged { reason, .. }) => return Ok(Receipt::Discarded(reason)),
        opened => opened?,
    };
    if snapshot.header.last != piece.base || !state.restore(&snapshot)? {
        return Ok(Receipt::Discarded("it is outdated".to_owned()));
    }
    file::rename(&draft, path).map_err(|error| Failure::file(path, error))?;
    Ok(Receipt::Installed(Box::new(snapshot)))
}
