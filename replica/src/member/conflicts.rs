//! Conflicts with other members, one of which runs on an old copy of its directory.

use coracle_raft::{Conflict, ConflictKind, NodeId, Raft};

use crate::error::Failure;
use crate::store::directory::Directory;

/// The conflicts that were logged.
#[derive(Default)]
pub(super) struct Conflicts(Vec<Conflict>);

impl Conflicts {
    /// Logs new conflicts. Fails for good if this member has commands that its leader lacks.
    pub(super) fn check(&mut self, raft: &Raft, directory: &Directory) -> Result<(), Failure> {
        for new in raft.conflicts().iter().filter(|it| !self.0.contains(it)) {
            tracing::error!(member = new.node.get(), "conflict: {}", describe(new));
            if new.kind == ConflictKind::LeaderLacksEntries {
                directory.mark_forked()?;
                return directory.check_not_forked();
            }
        }
        raft.conflicts().clone_into(&mut self.0);
        Ok(())
    }
}

/// The conflict with a follower, until that has the entries of this leader again.
pub(super) fn problem(raft: &Raft, id: NodeId) -> Option<String> {
    let conflict = raft.conflicts().iter().find(|conflict| conflict.node == id)?;
    let (_, progress) = raft.progress().find(|&(node, _)| node == id)?;
    (progress.matched < conflict.index.min(raft.commit())).then(|| describe(conflict))
}

fn describe(conflict: &Conflict) -> String {
    let what = match conflict.kind {
        ConflictKind::FollowerForgot => "has lost entries that it had acknowledged",
        ConflictKind::FollowerHasMore => "has committed entries that this leader lacks",
        _ => "leads without entries that are committed here",
    };
    let index = conflict.index.get();
    format!("it {what}, up to {index}: a member has run on an old copy of its directory")
}
