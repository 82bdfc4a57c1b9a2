//! Invariant: no entry meets a limit when it is applied. A bucket undoes nothing, and the writes
//! that were pipelined behind that entry are in the log already.

use std::collections::BTreeMap;

use coracle_engine::{Core, CoreAddr, FeatureLevel};
use coracle_raft::{GroupId, LogIndex};

use super::seen::{Rule, Violation};

const RULE: Rule =
    Rule { name: "no entry meets a limit", source: "docs/internals/decisions/limits.md" };

/// For each group, the last entry that may be from below feature level 6. There a leader has no
/// coordinator to leave a write to.
#[derive(Default)]
pub(super) struct AppliedLimits(BTreeMap<GroupId, LogIndex>);

impl AppliedLimits {
    pub(super) fn check(&mut self, at: CoreAddr, core: &Core) -> Result<(), Violation> {
        if core.config().map.level() < FeatureLevel::V6 {
            for (group, raft) in core.rafts() {
                let exempt = self.0.entry(group).or_default();
                *exempt = raft.last_index().max(*exempt);
            }
        }
        match core.entry_at_limit() {
            Some((group, index)) if self.0.get(&group) < Some(&index) => {
                Err(RULE.broken(at, group, format!("entry {index} has met a limit")))
            }
            _ => Ok(()),
        }
    }
}
