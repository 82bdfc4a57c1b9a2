//! The state machine trait that an application implements.

use std::io::{self, Read, Write};

/// State that all members keep equal by applying the same commands in the same order.
///
/// The methods do not run on the Raft thread, so slow ones cause no election. They must not call
/// the [`Replica`](crate::Replica). A panic stops the member, not the process.
pub trait StateMachine: Send + Sync + 'static {
    /// The result of a command. It never crosses the network.
    type Output: Send + 'static;

    /// Stored with each snapshot. Increase it when the format of snapshots changes.
    const SNAPSHOT_VERSION: u32 = 1;

    /// Executes a committed command. After a restart, the commands since the last snapshot are
    /// replayed.
    ///
    /// It must be deterministic, depending only on the state and the command: put times and random
    /// numbers into the command. Report a bad command in the output, because a panic would stop
    /// every member.
    fn apply(&mut self, command: &[u8]) -> Self::Output;

    /// Writes the whole state; `to` is buffered. No command is applied meanwhile.
    ///
    /// # Errors
    /// The log is kept, and the snapshot is tried again later.
    fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()>;

    /// Replaces the whole state, which need not be empty. The bytes have passed their checksum.
    ///
    /// # Errors
    /// The member stops, and keeps the snapshot that it had.
    fn read_snapshot(&mut self, from: &mut dyn Read) -> io::Result<()>;

    /// Like [`Self::read_snapshot`], for a snapshot of another [`Self::SNAPSHOT_VERSION`].
    ///
    /// # Errors
    /// By default [`io::ErrorKind::Unsupported`], which is reported as
    /// [`Failure::SnapshotVersion`](crate::Failure::SnapshotVersion).
    fn convert_snapshot(&mut self, version: u32, from: &mut dyn Read) -> io::Result<()> {
        let _ = (version, from);
        Err(io::ErrorKind::Unsupported.into())
    }
}
