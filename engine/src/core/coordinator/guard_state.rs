//! What a command and its attempts keep for the guard of its listings.

use crate::command::Command;
use crate::core::guards::GuardId;

/// The guard of a script or transaction.
#[derive(Debug)]
pub(super) struct Guarded {
    pub(super) id: GuardId,
    /// The tick from which the command gets no new deadlines.
    pub(super) until: u64,
    pub(super) failed_checks: u32,
}

/// What an attempt does when its guard has reached its goal.
#[derive(Debug)]
pub(super) enum Sequel {
    List(Command),
    Begin,
    Decide,
    Succeed,
}
