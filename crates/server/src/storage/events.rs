//! Turns the events of a core's storage driver into log lines for operators.

use coracle_driver::Event;
use coracle_engine::{Database, DiskSpace, RepairNews};

/// Logs an event.
pub(super) fn tell(event: Event) {
    match event {
        Event::NoFirstSegment(error) => {
            tracing::error!(target: "wal", %error, "no file for the log");
        }
        Event::SegmentDelayed(error) => {
            tracing::warn!(target: "wal", %error, "a segment is made later");
        }
        Event::NoSpaceForSegment(error) => tracing::error!(
            target: "wal", %error,
            "no space for a segment; it is tried again and again"
        ),
        Event::SegmentsAgain => tracing::info!(target: "wal", "segments can be made again"),
        Event::SegmentReleased { segment, left } => {
            tracing::debug!(target: "wal", segment = segment.number(), left, "segment recycled");
        }
        Event::SpaceChanged { level, before, free_bytes, reserved_bytes } => {
            tell_space(level, before, free_bytes, reserved_bytes);
        }
        Event::Rebuilding { replicas } => tracing::warn!(
            target: "wal", replicas,
            "the shards fit on this disk again; their outdated replicas are deleted and rebuilt"
        ),
        Event::SpaceUnknown(error) => {
            tracing::warn!(target: "wal", %error, "cannot ask for free space");
        }
        Event::CheckpointFinished { number, bytes, sections, seconds } => {
            tracing::info!(target: "wal", number, bytes, sections, seconds, "checkpoint finished");
        }
        Event::CheckpointGivenUp { number, error } => tracing::warn!(
            target: "wal", number, %error,
            "checkpoint given up; the next one is tried later"
        ),
        Event::FileNotRemoved { number, error } => {
            tracing::warn!(target: "wal", number, error, "a file that nobody needs stays");
        }
        Event::OlderCheckpointDamaged { number, damaged } => tracing::warn!(
            target: "wal", number, damaged,
            "the checkpoint before this one was damaged; the log is kept until the next one"
        ),
        Event::SegmentDamaged { segment } => {
            let then = "some of its values are read one by one";
            tracing::warn!(target: "wal", segment, "damaged: {then}");
        }
        Event::SegmentUnreadable { segment, error } => {
            tracing::warn!(target: "wal", segment, error, "cannot read it for moving its values");
        }
        Event::Repair(news) => tell_repair(&news),
        // The core looks again, and says what it makes of it.
        _ => {}
    }
}

fn tell_space(level: DiskSpace, before: DiskSpace, free_bytes: u64, reserved_bytes: u64) {
    let (space, was) = (level.name(), before.name());
    let text = match level {
        DiskSpace::Ample => "the disk has space again",
        DiskSpace::Low => "the disk is nearly full: writes that add data are refused",
        DiskSpace::Scarce => "the disk is full: only deletes are taken",
        DiskSpace::Out => "the disk is full: all writes are refused",
    };
    if level > before {
        tracing::error!(target: "wal", space, was, free_bytes, reserved_bytes, "{text}");
    } else {
        tracing::info!(target: "wal", space, was, free_bytes, reserved_bytes, "{text}");
    }
}

/// Logs values and entries that were found damaged, and their repair.
fn tell_repair(news: &RepairNews) {
    match news {
        RepairNews::Damaged { group, location, why } => {
            let (group, segment, offset) = (group.get(), location.segment(), location.offset());
            tracing::warn!(target: "wal", group, segment, offset, why, "a value is damaged");
        }
        RepairNews::GivenUp { group, location, key } => {
            let (group, segment, offset) = (group.get(), location.segment(), location.offset());
            let key = Database::labelled(key);
            let key = String::from_utf8_lossy(&key);
            tracing::error!(
                target: "wal", group, segment, offset, ?key,
                "a damaged value is given up, as no other replica has it: write the key anew"
            );
        }
        RepairNews::Repaired { group, location } => {
            let (group, segment, offset) = (group.get(), location.segment(), location.offset());
            tracing::info!(target: "wal", group, segment, offset, "a damaged value is repaired");
        }
        RepairNews::EntriesLost { group, first, why } => {
            let (group, first) = (group.get(), first.get());
            tracing::warn!(target: "wal", group, first, why, "entries cannot be read");
        }
        RepairNews::EntriesFetched { group, first, last } => {
            let (group, first, last) = (group.get(), first.get(), last.get());
            tracing::info!(target: "wal", group, first, last, "entries came from another replica");
        }
        RepairNews::EntriesDropped { group, first } => {
            let (group, first) = (group.get(), first.get());
            tracing::warn!(target: "wal", group, first, "lost entries were never committed");
        }
    }
}
