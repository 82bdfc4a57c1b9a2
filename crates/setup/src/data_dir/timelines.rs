//! The files of rollback detection (`coracle_net::rollback`): `timelines-0.json`, … with the
//! records of each core, and `old-copy.json` in a directory that a peer has proven to be one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use coracle_engine::{CoreAddr, CoreId};
use coracle_net::peers::Start;
use coracle_net::rollback::{Records, Timeline};
use coracle_raft::NodeId;
use serde::{Deserialize, Serialize};

use super::sealed::{read, reserve, write};
use super::starts::Hex;
use crate::fatal::{Exit, Fatal};

const OLD_COPY: &str = "old-copy.json";

/// The file with the records of one core.
#[derive(Debug)]
pub struct TimelinesFile {
    dir: PathBuf,
    name: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredRecords {
    ended: StoredTimeline,
    /// With node and core.
    peers: Vec<(u32, u16, StoredTimeline)>,
    forks: BTreeMap<u32, Hex>,
    is_fenced: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredTimeline {
    disk: Hex,
    starts: u64,
    ends: Vec<(Hex, Hex)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredProof {
    /// Of the start that was refused. The file does not apply to other files copied over these.
    nonce: Hex,
    cause: String,
}

impl TimelinesFile {
    pub(super) fn new(dir: &Path, core: u16) -> Self {
        Self { dir: dir.to_owned(), name: format!("timelines-{core}.json") }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.join(&self.name)
    }

    /// Reads the file; nothing is known if there is none.
    pub fn read(&self) -> Result<Records, Fatal> {
        let Some(StoredRecords { ended, peers, forks, is_fenced }) =
            read(&self.dir, &self.name, damaged)?
        else {
            return Ok(Records::default());
        };
        let peer = |(node, core, timeline)| {
            (CoreAddr { node: NodeId::new(node), core: CoreId(core) }, Timeline::from(timeline))
        };
        Ok(Records {
            ended: ended.into(),
            peers: peers.into_iter().map(peer).collect(),
            forks: forks.into_iter().map(|(node, disk)| (NodeId::new(node), disk.0)).collect(),
            is_fenced,
        })
    }

    /// Replaces the content of the file, durably, and reserves the space for the next start.
    pub fn write(&self, records: &Records) -> Result<(), Fatal> {
        let peers = records.peers.iter();
        let stored = StoredRecords {
            ended: (&records.ended).into(),
            peers: peers
                .map(|(at, timeline)| (at.node.get(), at.core.0, timeline.into()))
                .collect(),
            forks: records.forks.iter().map(|(node, &disk)| (node.get(), Hex(disk))).collect(),
            is_fenced: records.is_fenced,
        };
        write(&self.dir, &self.name, &stored)?;
        reserve(&self.dir, &self.name, &stored);
        Ok(())
    }

    /// Marks the directory as an old copy, and returns the error that ends this `start`. Without
    /// the mark, a supervisor would start it until the peer that knows is down for a moment.
    pub fn mark_old_copy(&self, start: Start, cause: String) -> Fatal {
        // Several cores may find proof at once.
        static WRITER: Mutex<()> = Mutex::new(());
        let _alone = WRITER.lock();
        let proof = StoredProof { nonce: Hex(start.nonce), cause };
        if let Err(error) = write(&self.dir, OLD_COPY, &proof) {
            tracing::warn!(target: "node", %error, "the directory is not marked as an old copy");
        }
        old_copy(&self.dir, start, proof.cause)
    }
}

/// Fails if the `last` start on the directory was found to be on an old copy.
pub(super) fn check_not_marked(dir: &Path, last: Start) -> Result<(), Fatal> {
    match read(dir, OLD_COPY, damaged)? {
        Some(StoredProof { nonce, cause }) if nonce.0 == last.nonce => {
            Err(old_copy(dir, last, format!("{cause} (recorded in {OLD_COPY})")))
        }
        _ => Ok(()),
    }
}

/// What to do about an old copy of this disk.
pub fn old_copy_advice(disk: u64) -> String {
    format!(
        "if only this volume was restored, give the node its newest data directory back, or move \
         this one away and start it on an empty one with --replaces-disk {disk:016x}; if most or \
         all were, empty none: stop all nodes, run `coracle backup create TARGET --from-data \
         DIR...` on their directories, and restore that into a new cluster, as for a rehearsal \
         (docs/operations/volume-snapshots.md)"
    )
}

fn old_copy(dir: &Path, start: Start, cause: String) -> Fatal {
    let what = format!("{} is an old copy of this node's data directory", dir.display());
    Fatal::new(Exit::WrongIdentity, what, cause, old_copy_advice(start.disk))
}

fn damaged(dir: &Path, name: &str, cause: &str) -> Fatal {
    Fatal::new(
        Exit::DataDamaged,
        format!("{} is damaged", dir.join(name).display()),
        cause,
        "delete this file if no node has been started on a restored volume; otherwise see \
         docs/operations/volume-snapshots.md",
    )
}

impl From<StoredTimeline> for Timeline {
    fn from(StoredTimeline { disk, starts, ends }: StoredTimeline) -> Self {
        let ends = ends.into_iter().map(|(nonce, end)| (nonce.0, end.0));
        Self { disk: disk.0, count: starts, ends: ends.collect() }
    }
}

impl From<&Timeline> for StoredTimeline {
    fn from(timeline: &Timeline) -> Self {
        let ends = timeline.ends.iter().map(|&(nonce, end)| (Hex(nonce), Hex(end)));
        Self { disk: Hex(timeline.disk), starts: timeline.count, ends: ends.collect() }
    }
}
