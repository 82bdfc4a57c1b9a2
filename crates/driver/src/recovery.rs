//! Connects the recovery of a log to that of the engine.

use coracle_engine::Recovery;
use coracle_raft::{GroupId, Incarnation, LogLocation, LogPosition, Record};
use coracle_wal::{Brief, Visitor};

/// Gives the records of a log to the engine's recovery, most commands without their payloads.
pub struct RecoveryVisitor<'a>(pub &'a mut Recovery);

impl Visitor for RecoveryVisitor<'_> {
    fn record(&mut self, location: LogLocation, record: Record) {
        self.0.record(location, record);
    }

    fn brief(&mut self, brief: &Brief) -> bool {
        self.0.brief(brief.location, brief.group, brief.position, brief.bytes_behind)
    }

    fn incarnation(&mut self, group: GroupId, incarnation: Incarnation) {
        self.0.incarnation(group, incarnation);
    }

    fn lost(&mut self, location: LogLocation, group: GroupId, position: LogPosition) {
        self.0.lost(location, group, position);
    }
}
