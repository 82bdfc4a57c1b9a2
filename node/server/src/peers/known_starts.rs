//! The last known starts of the other nodes, and the file that keeps them. The file
//! is written on a thread of its own, as the event loop must not wait for the disk.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use coracle_control::Configuration;
use coracle_net::admission::{Refused, admit};
use coracle_net::peers::{KnownPeers, Start, StartHistory, Verdict};
use coracle_raft::NodeId;
use coracle_ring::Waker;
use coracle_setup::data_dir::PeersFile;
use coracle_setup::fatal::Fatal;

/// Pause before the file is written again after a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A version of the known starts, and whether it is durable now.
type Saved = (u64, Result<(), Fatal>);

/// The known starts of one core.
pub(super) struct KnownStarts {
    peers: KnownPeers,
    file: Arc<PeersFile>,
    waker: Waker,
    /// A version is being written; one at a time.
    is_saving: bool,
    /// The disk was full: the next attempt is due then.
    retry_at: Option<Instant>,
    results: (Sender<Saved>, Receiver<Saved>),
}

impl KnownStarts {
    /// Reads the file. `waker` wakes the core whenever it has been written.
    pub(super) fn read(file: PeersFile, waker: Waker) -> Result<Self, Fatal> {
        Ok(Self {
            peers: file.read()?,
            file: Arc::new(file),
            waker,
            is_saving: false,
            retry_at: None,
            results: channel(),
        })
    }

    /// Checks a hello of `node` and records its start, see [`admit`].
    pub(super) fn check(
        &mut self,
        configuration: &Configuration,
        node: NodeId,
        start_history: &StartHistory,
    ) -> Result<Verdict, Refused> {
        admit(&mut self.peers, configuration, node, start_history)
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

    /// Begins to write the file if it is out of date and is not being written already.
    pub(super) fn save(&mut self) -> Result<(), Fatal> {
        let is_too_soon = self.retry_at.is_some_and(|at| Instant::now() < at);
        if self.is_saving || is_too_soon || self.peers.is_saved() {
            return Ok(());
        }
        self.retry_at = None;
        let (version, starts) = (self.peers.version(), self.peers.starts().collect::<Vec<_>>());
        let (file, waker, done) =
            (Arc::clone(&self.file), self.waker.clone(), self.results.0.clone());
        let write = move || {
            // The receiver is gone once the event loop has ended.
            let _ = done.send((version, file.write(&starts)));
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
