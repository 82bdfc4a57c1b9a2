//! Scripts that run on the core's own thread (`docs/internals/leader-execution.md`).

use std::fmt;
use std::sync::Arc;

use crate::command::Script;
use crate::execute::workspace::KeySource;
use crate::{Reply, Workspace};

/// The driver's interpreter on the thread of a core, for
/// [`Core::drain`](crate::Core::drain).
///
/// A script that it declines has had no effect. It comes again in a [`Job`](crate::Job), on the
/// core of its client. So it is to decline whatever is unusual: a run of more than about a
/// millisecond, a limit, a denied call, a line for the log.
pub trait ShortScripts {
    /// Runs a script. An error that the script raises is a reply like any other.
    fn run(&mut self, script: Script<'_>, keys: &mut ShortRun<'_>) -> Result<Reply, Declined>;

    /// Whether this drain has spent enough time on scripts. The others wait for the next one.
    fn is_late(&mut self) -> bool;

    /// The time since the first script of this drain began, in microseconds, at the last call of
    /// [`ShortScripts::is_late`]. It is only reported. Default: 0.
    fn spent_us(&self) -> u64 {
        0
    }

    /// The version of the users by which calls are authorized. It never falls. A leader runs no
    /// script of a core that has a later one.
    fn users_version(&self) -> u64;

    /// The source for a [`Script::body`] of this node, which a leader has not compiled. `None` if
    /// it is not to be sent.
    fn text(&self, body: &[u8]) -> Option<Arc<[u8]>>;

    /// Takes the result of another core's [`ShortScripts::text`], to be compiled soon.
    fn learn(&mut self, text: &[u8]);
}

/// Why a script was not run on a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declined {
    /// It needs a thread. So do its next calls, for a moment.
    NeedsThread,
    /// It is not compiled for this core yet.
    NotCompiled,
}

/// The keys of a script that runs on a core. Those of the core's replicas are read when they are
/// first used.
pub struct ShortRun<'a> {
    pub(crate) workspace: &'a mut Workspace,
    pub(crate) source: &'a mut KeySource<'a>,
}

impl ShortRun<'_> {
    /// As [`Workspace::call`]. A command that is too slow for a core is
    /// [refused](Workspace::is_refused).
    pub fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.workspace.call_with(args, Some(self.source))
    }

    /// What else the script may ask.
    pub const fn workspace(&self) -> &Workspace {
        self.workspace
    }

    /// See [`Workspace::trace`].
    pub fn trace(&mut self, bytes: Vec<u8>) {
        self.workspace.trace(bytes);
    }

    /// See [`Workspace::allow_node_queries`].
    pub fn allow_node_queries(&mut self, counts_receivers: bool) {
        self.workspace.allow_node_queries(counts_receivers);
    }

    /// See [`Workspace::declare_allow_oom`].
    pub const fn declare_allow_oom(&mut self, is_allowed: bool) {
        self.workspace.declare_allow_oom(is_allowed);
    }
}

impl fmt::Debug for ShortRun<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.workspace.fmt(f)
    }
}
