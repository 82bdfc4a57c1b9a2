//! Errors that end the process: what happened, why, what to do; and the exit codes.
//!
//! In: anything that makes going on impossible. Out: three lines on stderr and a status that
//! scripts and service managers can tell apart.

mod storage;

use std::cell::Cell;
use std::fmt;
use std::io::Write;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use coracle_text::{one_line, printable};

/// The exit status of a process that ended for a known reason. The numbers never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Something in the environment is missing or in use, or a command was answered by an error.
    Failed,
    /// Wrong flags, environment or configuration file.
    Usage,
    /// The data directory holds damaged data that cannot be repaired from peers.
    DataDamaged,
    /// A read, write or sync failed; nothing more may be acknowledged.
    DiskError,
    /// The data directory belongs to another node, cluster or layout, or is in use.
    WrongIdentity,
    /// The data directory was written by a version this one does not know.
    UnknownFormat,
    /// The node was removed from its cluster, and never starts again.
    Removed,
    /// A client command could not reach any node.
    Unreachable,
    /// A violated invariant: a bug in the program.
    Bug,
}

impl Exit {
    /// The numeric exit status.
    pub const fn code(self) -> u8 {
        match self {
            Self::Failed => 1,
            Self::Usage => 2,
            // Servers and clients are told apart by the subcommand, as the tables in the
            // reference pages do.
            Self::DataDamaged | Self::Unreachable => 3,
            Self::DiskError => 4,
            Self::WrongIdentity => 5,
            Self::UnknownFormat => 6,
            Self::Removed => 7,
            Self::Bug => 70,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// An error that ends the process, and that an operator has to act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fatal {
    /// The exit status.
    pub exit: Exit,
    /// The operation that failed.
    pub what: String,
    /// The reason for the failure.
    pub cause: String,
    /// Advice; empty if there is none.
    pub fix: String,
    /// The cause is a full disk, so a retry may succeed.
    pub is_full_disk: bool,
}

impl From<coracle_dial::FileError> for Fatal {
    fn from(coracle_dial::FileError { what, cause, fix }: coracle_dial::FileError) -> Self {
        Self::usage(what, cause, fix)
    }
}

impl Fatal {
    /// An error from its three lines. `fix` may be empty.
    pub fn new(
        exit: Exit,
        what: impl Into<String>,
        cause: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        let (what, cause, fix) = (what.into(), cause.into(), fix.into());
        Self { exit, what, cause, fix, is_full_disk: false }
    }

    /// A mistake in flags, environment or configuration.
    pub fn usage(
        what: impl Into<String>,
        cause: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self::new(Exit::Usage, what, cause, fix)
    }

    /// A failure of the environment, such as a port in use.
    pub fn failed(
        what: impl Into<String>,
        cause: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self::new(Exit::Failed, what, cause, fix)
    }

    /// The endpoints of a tool lead to two clusters. `cause` names a node of each.
    pub fn two_clusters(cause: String) -> Self {
        let fix = "name only nodes of one cluster with --endpoints";
        Self::failed("nodes of two clusters answer", cause, fix)
    }

    /// The node with this id has been removed from its cluster.
    pub fn removed(node: u32) -> Self {
        Self::new(
            Exit::Removed,
            format!("node {node} was removed from the cluster"),
            "other nodes hold its data now, and an id is never used again",
            "to use this machine again, start it with a new `id`, an empty directory and `join`",
        )
    }

    /// A thread could not be started.
    pub fn thread(name: &str, error: &std::io::Error) -> Self {
        Self::failed(
            format!("cannot start a thread ({name})"),
            error.to_string(),
            "raise the limit of processes (`ulimit -u`, TasksMax=, --pids-limit), or correct the \
             seccomp profile: it must allow clone, and allow clone3 or refuse it with ENOSYS",
        )
    }

    /// io_uring is not available, although the settings require it.
    pub fn setup(error: &coracle_ring::SetupError) -> Self {
        Self::failed(
            "cannot create an io_uring",
            error.to_string(),
            "allow it, or set `io` (--io) to auto",
        )
    }

    /// A ring has failed while the node was running.
    pub fn ring(error: std::io::Error) -> Self {
        Self::failed(
            "the I/O of a core failed",
            error.to_string(),
            "restart the node; if it comes back, look at the kernel log (dmesg)",
        )
    }

    /// An operation on the disk failed.
    pub fn disk(what: &str, error: &std::io::Error) -> Self {
        Self::new(Exit::DiskError, what, error.to_string(), "")
    }

    /// Writes the error to stderr and returns the exit status.
    pub fn report(&self) -> ExitCode {
        // A closed stderr must not turn one error into another.
        let _ = writeln!(std::io::stderr(), "{self}");
        self.exit.into()
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // All three may quote settings, paths, and what other nodes have said.
        write!(f, "error: {}", one_line(self.what.as_bytes()))?;
        if !self.cause.is_empty() {
            write!(f, "\ncause: {}", printable(self.cause.as_bytes()))?;
        }
        if !self.fix.is_empty() {
            write!(f, "\nfix: {}", printable(self.fix.as_bytes()))?;
        }
        Ok(())
    }
}

impl std::error::Error for Fatal {}

/// Makes a panic on any thread end the whole process with status 70: a node of which one core is
/// gone is worse than no node. The message names the thread, and so the core.
pub fn install_panic_hook() {
    static FIRST: AtomicBool = AtomicBool::new(true);
    std::panic::set_hook(Box::new(|info| {
        if IS_CONTAINED.get() {
            tracing::error!(target: "node", "bug in coracle, the node goes on: {info}");
            return;
        }
        if !FIRST.swap(false, Ordering::SeqCst) {
            // Another thread is already ending the process; two exits at once are not defined.
            loop {
                std::thread::park();
            }
        }
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed").to_owned();
        let origin = info.location().map_or_else(String::new, |at| format!(" at {at}"));
        let text = info.payload_as_str().unwrap_or("no message");
        let backtrace = std::backtrace::Backtrace::capture();
        let fatal = Fatal::new(
            Exit::Bug,
            format!("bug in coracle {}", env!("CARGO_PKG_VERSION")),
            format!("thread {name} panicked{origin}: {text}"),
            "restart the node (what it acknowledged is on disk) and report these lines",
        );
        let _ = writeln!(std::io::stderr(), "{fatal}");
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            let _ = writeln!(std::io::stderr(), "{backtrace}");
        }
        std::process::exit(i32::from(Exit::Bug.code()));
    }));
}

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Runs code whose state the node can do without, and catches its panic: that is logged, the result
/// is `None`, and the process goes on.
pub fn contain_panic<T>(run: impl FnOnce() -> T) -> Option<T> {
    let before = IS_CONTAINED.replace(true);
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run));
    IS_CONTAINED.set(before);
    result.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The three lines keep their order, and empty ones are left out.
    #[test]
    fn shows_what_cause_and_fix() {
        let full = Fatal::usage("a", "b", "c");
        assert_eq!(full.to_string(), "error: a\ncause: b\nfix: c");
        assert_eq!(Fatal::failed("a", "b", "").to_string(), "error: a\ncause: b");
    }

    /// Scripts depend on these numbers.
    #[test]
    fn exit_codes_are_fixed() {
        let cases = [
            (Exit::Failed, 1),
            (Exit::Usage, 2),
            (Exit::DataDamaged, 3),
            (Exit::Unreachable, 3),
            (Exit::DiskError, 4),
            (Exit::WrongIdentity, 5),
            (Exit::UnknownFormat, 6),
            (Exit::Removed, 7),
            (Exit::Bug, 70),
        ];
        for (exit, code) in cases {
            assert_eq!(exit.code(), code, "{exit:?}");
        }
    }
}
