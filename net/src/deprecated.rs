//! Deprecated names of earlier releases, kept so that programs written for them compile.

use coracle_raft::NodeId;

use crate::frame::RefusalKind;
use crate::peers::{KnownPeers, StaleDisk, Start, StartHistory, Verdict};

impl KnownPeers {
    /// The former name of [`KnownPeers::check`].
    ///
    /// # Errors
    /// See [`StaleDisk`].
    #[deprecated(note = "use `check`")]
    pub fn meet(&mut self, node: NodeId, lineage: &StartHistory) -> Result<Verdict, StaleDisk> {
        self.check(node, lineage)
    }

    /// The former name of [`KnownPeers::last_start`].
    #[deprecated(note = "use `last_start`")]
    pub fn known(&self, node: NodeId) -> Option<Start> {
        self.last_start(node)
    }
}

#[expect(non_upper_case_globals, reason = "it stands for a variant")]
impl Verdict {
    /// The former name of [`Verdict::Unsaved`].
    #[deprecated(note = "use `Verdict::Unsaved`")]
    pub const News: Self = Self::Unsaved;
}

#[expect(non_upper_case_globals, reason = "it stands for a variant")]
impl RefusalKind {
    /// The former name of [`RefusalKind::StaleDisk`].
    #[deprecated(note = "use `RefusalKind::StaleDisk`")]
    pub const Amnesia: Self = Self::StaleDisk;
}
