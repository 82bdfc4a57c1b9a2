//! Stores a configuration beside others who do the same. A command is repeated after the cluster's
//! own bookkeeping, and refused after an operator's change.

use coracle_control::{Configuration, Node};
use coracle_setup::fatal::Fatal;

use super::Remote;
use super::change_args::ChangeFlags;

/// How often a change is computed, if the cluster keeps storing configurations by itself.
const ATTEMPTS_MAX: usize = 5;

/// The attempts of one command to store its configuration.
#[derive(Default)]
pub(super) struct Attempts {
    failed: usize,
}

/// The result of one attempt.
pub(super) enum Attempt {
    Stored,
    /// The cluster has stored this one. The change is to be checked and computed again.
    Overtaken(Box<Configuration>),
}

impl Attempts {
    /// Stores `next`, which was computed from `before`.
    pub(super) fn store(
        &mut self,
        remote: &Remote,
        before: &Configuration,
        next: &Configuration,
    ) -> Result<Attempt, Fatal> {
        if remote.store(next)? {
            return Ok(Attempt::Stored);
        }
        self.failed += 1;
        match remote.read(next.number)? {
            Some(other) if self.failed < ATTEMPTS_MAX && is_follow_up(before, &other) => {
                Ok(Attempt::Overtaken(Box::new(other)))
            }
            _ => Err(outdated(format!("somebody else has stored configuration {}", next.number))),
        }
    }
}

/// Refuses if `--expect` names another configuration than `newest`.
pub(super) fn check_expected(flags: &ChangeFlags, newest: u64) -> Result<(), Fatal> {
    match flags.expect.filter(|&expected| expected != newest) {
        Some(expected) => {
            Err(outdated(format!("the newest configuration is {newest}, not {expected}")))
        }
        None => Ok(()),
    }
}

/// Whether `after` is the cluster's own bookkeeping, such as the end of a removal or a node's new
/// address: it differs from `before` in nothing that an operator or the policy decides.
pub(super) fn is_follow_up(before: &Configuration, after: &Configuration) -> bool {
    let decided = |it: &Configuration| {
        let it = it.without_leaving();
        let of_node = |(id, node): (u32, Node)| (id, node.role, node.zone, node.state);
        let nodes = Vec::from_iter(it.nodes.into_iter().map(of_node));
        let placement = (it.sets, it.shards, it.pins, it.controllers);
        (nodes, it.removed, placement, it.has_manual_sets, it.replication_factor, it.policy)
    };
    decided(before) == decided(after)
}

fn outdated(cause: String) -> Fatal {
    Fatal::failed(
        "the configuration has changed in the meantime",
        cause,
        "look at `query`, and repeat the command if it is still right",
    )
}
