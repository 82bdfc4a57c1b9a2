//! Small builders for tests, of this crate and of those that use it.

use std::sync::Arc;

use coracle_raft::{BatchSeq, GroupId, LogIndex, LogLocation, LogPosition, NodeId, Record};

use crate::command::Script;
use crate::command::tiny_limits::effective;
use crate::snapshot::section::{About, SectionDraft};
use crate::store::{Collection, Item, Kind, LogClock, Pair, Value};
use crate::{
    BucketId, ClusterMap, CoreAddr, CoreId, Declined, LogWriter, NodeInfo, Reply, ShortRun,
    ShortScripts,
};

pub use crate::command::step::{StepLimits, set_step_limits};
pub use crate::core::inspect::{Content, Levels, Stored, View};
pub use crate::events::tap::tap_events;
pub use crate::store::collection::{TreeLimits, set_tree_limits};

/// Buckets of a group that may go on without a value.
pub const MISSING_MAX: usize = crate::group::blocked::missing_values::MISSING_MAX;
/// Bytes of commands of a group that may wait for values.
pub const BLOCKED_BYTES_MAX: usize = crate::group::blocked::BLOCKED_BYTES_MAX;
/// Bytes of old values that a transaction may need.
pub const OLD_BYTES_MAX: usize = crate::execute::transaction::OLD_BYTES_MAX;

/// A log that keeps nothing, and an interpreter that declines every script.
pub struct Nowhere;

impl LogWriter for Nowhere {
    fn append(&mut self, _: BatchSeq, _: &Record) -> LogLocation {
        LogLocation::NOWHERE
    }

    fn fits_in_one_write(&mut self, _: usize, _: usize) -> bool {
        true
    }

    fn begin_write(&mut self, _: usize, _: usize) {}
}

impl ShortScripts for Nowhere {
    fn run(&mut self, _: Script<'_>, _: &mut ShortRun<'_>) -> Result<Reply, Declined> {
        Err(Declined::NeedsThread)
    }

    fn is_late(&mut self) -> bool {
        false
    }

    fn users_version(&self) -> u64 {
        0
    }

    fn text(&self, _: &[u8]) -> Option<Arc<[u8]>> {
        None
    }

    fn learn(&mut self, _: &[u8]) {}
}

/// Gives the thread that calls the result the limits and the planted bug of this one.
pub fn inherit_settings() -> impl FnOnce() + Send {
    let (steps, trees) = (StepLimits::current(), TreeLimits::current());
    #[cfg(feature = "planted")]
    let bug = coracle_raft::planted_name();
    let is_tiny = effective(usize::MAX) < usize::MAX;
    move || {
        crate::set_tiny_limits(is_tiny);
        set_step_limits(Some(steps));
        set_tree_limits(Some(trees));
        #[cfg(feature = "planted")]
        coracle_raft::plant_named(bug);
    }
}

/// A section of a checkpoint with one key and a value of so many bytes.
pub fn section_of(bytes: usize) -> SectionDraft {
    let (group, bucket, at) = (GroupId::new(0), BucketId(0), LogPosition::default());
    let mut draft =
        SectionDraft::new(About { group, bucket, at, clock: LogClock::default(), values_from: 0 });
    let pair = Pair::new(b"k", Value::Memory(vec![7; bytes]));
    draft.push(&Item { pair, version: LogIndex::ZERO, expires_at: 0, checksum: 0 }, 0);
    draft
}

/// A section with one list of so many rows.
pub fn section_of_rows(count: usize, row_bytes: usize) -> SectionDraft {
    let mut draft = section_of(0);
    let rows = Collection::from_rows(Kind::List, (0..count).map(|at| vec![at as u8; row_bytes]));
    draft.push(&Item::of_collection(b"list", rows, LogIndex::ZERO), 0);
    draft
}

/// A layout with hosts `h1`, `h2`, … and plain port 7000, core ports from 7100.
pub fn map_of(nodes: u32, cores: u16, buckets: u16, groups: u32) -> ClusterMap {
    let node = |n: u32| NodeInfo {
        id: NodeId::new(n),
        host: format!("h{n}"),
        plain_port: 7000,
        core_port: 7100,
        peer_port: 7200,
    };
    ClusterMap::new((1..=nodes).map(node).collect(), cores, buckets, groups)
        .expect("tests ask for possible layouts")
}

/// Core `core` of node `node`.
pub const fn addr(node: u32, core: u16) -> CoreAddr {
    CoreAddr { node: NodeId::new(node), core: CoreId(core) }
}

/// A reply in the manner of `redis-cli`, for tables of expectations.
pub fn show(reply: &Reply) -> String {
    let text = |bytes: &[u8]| format!("${}", String::from_utf8_lossy(bytes));
    match reply {
        Reply::Status(status) => format!("+{status}"),
        Reply::OwnedStatus(status) => format!("+{status}"),
        Reply::Error(error) => format!("-{error}"),
        Reply::Integer(number) => format!(":{number}"),
        Reply::Bulk(bytes) => text(bytes),
        Reply::Value(slice) => text(slice.bytes()),
        Reply::Null => "_".to_owned(),
        Reply::Array(items) => {
            let items: Vec<_> = items.iter().map(show).collect();
            format!("[{}]", items.join(" "))
        }
        other => format!("{other:?}"),
    }
}
