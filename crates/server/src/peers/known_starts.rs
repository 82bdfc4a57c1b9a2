//! The last known starts of the other nodes, how far they got, and the files that keep them. These
//! are written on a thread of their own, as the event loop must not wait for the disk.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use coracle_control::Configuration;
use coracle_engine::CoreAddr;
use coracle_net::admission::{Refused, admit};
use coracle_net::peers::{KnownPeers, Start, StartHistory, Verdict};
use coracle_net::rollback::{Position, Timeline, Witness};
use coracle_raft::NodeId;
use coracle_ring::Waker;
use coracle_setup::data_dir::{PeersFile, TimelinesFile};
use coracle_setup::fatal::Fatal;

/// Pause before the file is written again after a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A version of the known starts, and whether it is durable now.
type Saved = (u64, Result<(), Fatal>);

/// The known starts of one core.
pub(crate) struct KnownStarts {
    peers: KnownPeers,
    pub(super) witness: Witness,
    /// The positions as bytes, and whether they have changed since.
    trailer: Vec<u8>,
    has_heard: bool,
    /// A peer may have ended, and this core may not write again before it does too.
    pub(super) has_lost_link: bool,
    files: Arc<(PeersFile, TimelinesFile)>,
    waker: Waker,
    /// A version is being written; one at a time.
    is_saving: bool,
    /// The disk was full: the next attempt is due then.
    retry_at: Option<Instant>,
    results: (Sender<Saved>, Receiver<Saved>),
}

impl KnownStarts {
    /// Reads the starts. `waker` wakes the core whenever the files have been written.
    pub(crate) fn read(
        files: (PeersFile, TimelinesFile),
        witness: Witness,
        waker: Waker,
    ) -> Result<Self, Fatal> {
        Ok(Self {
            peers: files.0.read()?,
            witness,
            trailer: Vec::new(),
            has_heard: false,
            has_lost_link: false,
            files: Arc::new(files),
            waker,
            is_saving: false,
            retry_at: None,
            results: channel(),
        })
    }

    /// Checks a hello of `from`, and records its start and its timeline, see [`admit`].
    pub(super) fn check(
        &mut self,
        configuration: &Configuration,
        from: CoreAddr,
        start_history: &StartHistory,
        timeline: Option<Timeline>,
    ) -> Result<Verdict, Refused> {
        let verdict = admit(&mut self.peers, configuration, from.node, start_history)?;
        if !self.witness.meet(from, start_history.disk(), timeline) {
            return Ok(verdict);
        }
        self.peers.amend(from.node);
        Ok(Verdict::Unsaved)
    }

    /// Records a position that an admitted peer has sent.
    pub(super) fn hear(&mut self, position: Position) {
        self.has_heard |= self.witness.hear(position);
    }

    /// The positions, if they have changed or are worth a write, and whether they are.
    pub(super) fn take_trailer(&mut self) -> Option<(&[u8], bool)> {
        if !std::mem::take(&mut self.has_heard) && !self.has_lost_link {
            return None;
        }
        self.witness.trailer(&mut self.trailer);
        Some((&self.trailer, std::mem::take(&mut self.has_lost_link)))
    }

    /// Begins to save a fork that `node` has shown.
    pub(super) fn save_fork(&mut self, node: NodeId) -> Result<(), Fatal> {
        self.peers.amend(node);
        self.save()
    }

    pub(super) fn timelines_file(&self) -> &TimelinesFile {
        &self.files.1
    }

    /// The error that [`Self::check`] would return. Nothing is recorded.
    pub(super) fn refusal(
        &self,
        configuration: &Configuration,
        node: NodeId,
        start_history: &StartHistory,
    ) -> Option<Refused> {
        admit(&mut self.peers.clone(), configuration, node, start_history).err()
    }

    /// The last known start of a node.
    pub(super) fn last_start(&self, node: NodeId) -> Option<Start> {
        self.peers.last_start(node)
    }

    /// Begins to write the files if they are out of date and are not being written already.
    pub(super) fn save(&mut self) -> Result<(), Fatal> {
        let is_too_soon = self.retry_at.is_some_and(|at| Instant::now() < at);
        if self.is_saving || is_too_soon || self.peers.is_saved() {
            return Ok(());
        }
        self.retry_at = None;
        let (version, starts) = (self.peers.version(), self.peers.starts().collect::<Vec<_>>());
        let records = self.witness.records().clone();
        let (files, waker, done) =
            (Arc::clone(&self.files), self.waker.clone(), self.results.0.clone());
        let write = move || {
            let written = files.1.write(&records).and_then(|()| files.0.write(&starts));
            // The receiver is gone once the event loop has ended.
            let _ = done.send((version, written));
            waker.wake();
        };
        let thread = std::thread::Builder::new().name("peer-book".to_owned()).spawn(write);
        thread.map_err(|error| Fatal::thread("starts of peers", &error))?;
        self.is_saving = true;
        Ok(())
    }

    /// Takes the result of a write. Returns whether more starts are durable now.
    pub(super) fn take_saved(&mut self) -> Result<bool, Fatal> {
        if self.retry_at.is_some() {
            self.save()?;
        }
        if !self.is_saving {
            return Ok(false);
        }
        let Ok((version, result)) = self.results.1.try_recv() else { return Ok(false) };
        self.is_saving = false;
        if let Err(error) = &result
            && error.is_full_disk
        {
            tracing::warn!(target: "node", %error, "a peer has to wait: the disk is full");
            self.retry_at = Some(Instant::now() + RETRY_PAUSE);
            return Ok(false);
        }
        result?;
        self.peers.saved(version);
        self.save()?;
        Ok(true)
    }
}
