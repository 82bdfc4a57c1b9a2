//! The visitor interface through which recovery replays records.

use coracle_raft::{GroupId, Incarnation, LogLocation, LogPosition, Record};

/// The metadata of a verified command or value, without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Brief {
    /// The record's location.
    pub location: LogLocation,
    /// The group that the record belongs to.
    pub group: GroupId,
    /// Position of the command's entry; `None` for a value.
    pub position: Option<LogPosition>,
    /// Length of the payload in bytes.
    pub payload_len: usize,
    /// Bytes from the record to the end of the log, as a measure of its age.
    pub bytes_behind: u64,
}

/// Receives the records that [`recover`](super::recover) finds, in the order described at
/// [`recover`](super::recover).
pub trait Visitor {
    /// Receives a record of the log proper.
    fn record(&mut self, location: LogLocation, record: Record);

    /// Offers a command or value without its payload. Returns whether that is enough. If not, the
    /// visitor gets the whole record too, which usually costs a second read of its segment.
    fn brief(&mut self, _: &Brief) -> bool {
        false
    }

    /// Reports the incarnation of a group, before its records.
    fn incarnation(&mut self, _: GroupId, _: Incarnation) {}

    /// Reports an entry of the log proper whose payload is lost. Like any entry, it replaces all
    /// entries of the group from its index on. `location` is approximate.
    fn lost(&mut self, location: LogLocation, group: GroupId, position: LogPosition);
}

impl<F: FnMut(LogLocation, Record)> Visitor for F {
    fn record(&mut self, location: LogLocation, record: Record) {
        self(location, record);
    }

    fn lost(&mut self, _: LogLocation, _: GroupId, _: LogPosition) {}
}
