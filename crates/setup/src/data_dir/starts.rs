//! The files in which a node keeps its own starts and the last known starts of the other nodes.
//! With them the cluster detects a node whose disk was wiped or replaced by an old copy
//! (`coracle_net::peers`).

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use coracle_net::peers::{KnownPeers, Start, StartHistory};
use coracle_raft::NodeId;
use serde::{Deserialize, Serialize};

use super::sealed::{read, reserve, write};
use crate::fatal::{Exit, Fatal};

/// The file with this node's starts.
pub(super) const STARTS: &str = "starts.json";

/// Records this process as a start of its node. Each start reserves the disk space for the next
/// one, so that a node also starts on a full disk.
#[derive(Debug)]
pub struct Starts {
    dir: PathBuf,
    before: Option<StartHistory>,
    /// Numbers of the lost disks that this one replaces.
    replaces: Vec<u64>,
    counted: OnceLock<Result<Arc<StartHistory>, Fatal>>,
}

impl Starts {
    /// Reads the starts recorded in the directory. A new directory replaces the lost disks
    /// `replaces`, if there are any.
    pub(super) fn open(dir: &Path, replaces: &[u64]) -> Result<Self, Fatal> {
        let stored: Option<StoredStarts> = read(dir, STARTS, damaged)?;
        let before = match stored {
            None => None,
            Some(StoredStarts { disk, replaces, starts, nonces }) => {
                let replaces = numbers(replaces);
                let start_history =
                    StartHistory::from_parts(disk.0, replaces, starts, numbers(nonces));
                let start_history =
                    start_history.ok_or_else(|| damaged(dir, STARTS, "wrong counts"))?;
                Some(start_history)
            }
        };
        let stored = before.as_ref().map(StartHistory::replaces);
        if !replaces.is_empty() && stored.is_some_and(|stored| stored != replaces) {
            return Err(Self::not_new(dir));
        }
        let replaces = stored.unwrap_or(replaces).to_vec();
        Ok(Self { dir: dir.to_owned(), before, replaces, counted: OnceLock::new() })
    }

    /// Whether the directory replaces a lost one.
    pub const fn is_replacement(&self) -> bool {
        !self.replaces.is_empty()
    }

    /// Checks the log of a core, which holds `records`. A replacement whose first start is not
    /// counted yet has none: records would come from a node that did not know that it had forgotten
    /// something.
    pub fn check_log(&self, records: u64) -> Result<(), Fatal> {
        let is_new = self.is_replacement() && self.before.is_none();
        if is_new && records > 0 { Err(Self::not_new(&self.dir)) } else { Ok(()) }
    }

    fn not_new(dir: &Path) -> Fatal {
        Fatal::new(
            Exit::WrongIdentity,
            format!("{} cannot take the place of a lost disk", dir.display()),
            "it is not new: a node has run on it, without this setting or with another number",
            "take `replaces_disk` (--replaces-disk) away if this node has not lost its disk; only \
             if it has, remove the directory",
        )
    }

    /// Whether a node has already run on the directory.
    pub(super) const fn are_any(&self) -> bool {
        self.before.is_some()
    }

    /// The starts before this process.
    pub const fn before(&self) -> Option<&StartHistory> {
        self.before.as_ref()
    }

    /// Records this start durably, once per process; every call returns the same. To be called when
    /// nothing can prevent the start any more, and before anything is sent: peers that miss many
    /// starts in a row refuse the node.
    pub fn count(&self) -> Result<Arc<StartHistory>, Fatal> {
        self.counted.get_or_init(|| self.write()).clone()
    }

    /// The result of [`Self::count`], once that has been called.
    pub fn counted(&self) -> Option<&StartHistory> {
        self.counted.get()?.as_deref().ok()
    }

    fn write(&self) -> Result<Arc<StartHistory>, Fatal> {
        let start_history = match self.before.clone() {
            Some(mut start_history) => {
                start_history.start(random());
                start_history
            }
            None => StartHistory::new(random(), self.replaces.clone(), random()),
        };
        let stored = StoredStarts {
            disk: Hex(start_history.disk()),
            replaces: start_history.replaces().iter().copied().map(Hex).collect(),
            starts: start_history.count(),
            nonces: start_history.nonces().iter().copied().map(Hex).collect(),
        };
        write(&self.dir, STARTS, &stored)?;
        reserve(&self.dir, STARTS, &stored);
        tracing::info!(
            target: "node",
            disk = format!("{:016x}", start_history.disk()),
            start = start_history.count(),
            "start counted"
        );
        Ok(Arc::new(start_history))
    }
}

/// The file in which a core keeps the last known starts of the other nodes.
#[derive(Debug)]
pub struct PeersFile {
    dir: PathBuf,
    name: String,
}

impl PeersFile {
    pub(super) fn new(dir: &Path, core: u16) -> Self {
        Self { dir: dir.to_owned(), name: format!("peers-{core}.json") }
    }

    /// The path of the file.
    pub(super) fn path(&self) -> PathBuf {
        self.dir.join(&self.name)
    }

    /// Reads the file; nothing is known if there is none.
    pub fn read(&self) -> Result<KnownPeers, Fatal> {
        let stored: BTreeMap<u32, StoredStart> =
            read(&self.dir, &self.name, damaged)?.unwrap_or_default();
        Ok(KnownPeers::new(stored.into_iter().map(|(node, start)| {
            let StoredStart { disk: Hex(disk), start: count, nonce: Hex(nonce) } = start;
            (NodeId::new(node), Start { disk, count, nonce })
        })))
    }

    /// Replaces the content of the file, durably.
    pub fn write(&self, starts: &[(NodeId, Start)]) -> Result<(), Fatal> {
        let stored = |&(node, start): &(NodeId, Start)| {
            let Start { disk, count, nonce } = start;
            (node.get(), StoredStart { disk: Hex(disk), start: count, nonce: Hex(nonce) })
        };
        let stored: BTreeMap<u32, StoredStart> = starts.iter().map(stored).collect();
        write(&self.dir, &self.name, &stored)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredStarts {
    disk: Hex,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaces: Vec<Hex>,
    starts: u64,
    nonces: Vec<Hex>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredStart {
    disk: Hex,
    start: u64,
    nonce: Hex,
}

/// A random id in hexadecimal, as logs and refusals show it; not every JSON tool keeps 64 bits.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hex(pub(crate) u64);

impl FromStr for Hex {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = u64::from_str_radix(text.trim(), 16).map(Self);
        number.map_err(|_| format!("'{text}' is not a number of up to 16 digits from 0 to f"))
    }
}

impl TryFrom<String> for Hex {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<Hex> for String {
    fn from(number: Hex) -> Self {
        number.to_string()
    }
}

fn numbers(stored: Vec<Hex>) -> Vec<u64> {
    stored.into_iter().map(|Hex(number)| number).collect()
}

/// A random number, from keys that the operating system provides.
fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

fn damaged(dir: &Path, name: &str, cause: &str) -> Fatal {
    Fatal::new(
        Exit::DataDamaged,
        format!("{} is damaged", dir.join(name).display()),
        cause,
        "restore this file as it was last; without it a wiped disk cannot be told from a whole one",
    )
}
