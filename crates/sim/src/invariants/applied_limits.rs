//! Invariant: no entry meets a limit when it is applied. A bucket undoes nothing, and the writes
//! that were pipelined behind that entry are in the log already.

use coracle_engine::{Core, CoreAddr};

use super::seen::{Rule, Violation};

const RULE: Rule =
    Rule { name: "no entry meets a limit", source: "docs/internals/decisions/limits.md" };

pub(super) fn check(at: CoreAddr, core: &Core) -> Result<(), Violation> {
    core.entry_at_limit().map_or(Ok(()), |(group, index)| {
        Err(RULE.broken(at, group, format!("entry {index} has met a limit")))
    })
}
