//! Scheduling of segment jobs: one at a time, with a pause between retries while the disk is full.

use coracle_wal::{Disk, SegmentDone, SegmentTask, Wal, WalError};

use crate::event::Event;
use crate::pace::{Filling, Pace};

/// Ticks between two attempts to make a segment on a full disk.
const FULL_PAUSE_TICKS: u32 = 20;

/// Blocking work that creates, recycles or removes a segment file; run it on a background thread.
pub struct SegmentJob<D: Disk> {
    task: SegmentTask,
    disk: D,
    pace: Pace,
}

impl<D: Disk> SegmentJob<D> {
    /// Runs the job. Calls `wait` before each piece of a new file is written; it should return once
    /// [`Filling::may_go_on`] allows. A host without foreground load need not wait.
    pub fn run(self, wait: &mut dyn FnMut(&Filling)) -> SegmentDone<D::File> {
        let Self { task, disk, pace } = self;
        let mut filling = pace.begin();
        task.run_paced(&disk, &mut |bytes| {
            wait(&filling);
            filling.filled(bytes);
        })
    }
}

/// The scheduler of one log's segment jobs.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    /// The last attempt to make a segment found no space.
    full: bool,
    granted: Option<bool>,
    pause_ticks: u32,
    /// Snapshots are arriving, so the next segments will get mostly large writes.
    pub(crate) is_for_bulk: bool,
    pace: Pace,
}

impl Segments {
    /// The next job, if one is needed and no retry pause is running.
    pub(crate) fn next_job<D: Disk>(&mut self, wal: &mut Wal<D>) -> Option<SegmentJob<D>> {
        self.pace.hurry(!wal.has_spare());
        if self.pause_ticks > 0 {
            return None;
        }
        let task = wal.wanted_segment()?.for_bulk(self.is_for_bulk);
        Some(SegmentJob { task, disk: wal.disk().clone(), pace: self.pace.clone() })
    }

    /// Whether the disk had space for the last new segment, if one was attempted since the last
    /// call.
    pub(crate) const fn take_granted(&mut self) -> Option<bool> {
        self.granted.take()
    }

    /// Records that the log has grown, which raises the rate limit for filling new segments.
    pub(crate) fn appended(&self, bytes: u64) {
        self.pace.appended(bytes);
    }

    /// Completes a job. Returns the event to report, if any.
    pub(crate) fn done<D: Disk>(
        &mut self,
        done: SegmentDone<D::File>,
        wal: &mut Wal<D>,
    ) -> Result<Option<Event>, WalError> {
        let took_space = done.took_space();
        let ready = wal.segment_ready(done);
        if took_space || matches!(ready, Err(WalError::NoSpace { .. })) {
            self.granted = Some(ready.is_ok());
        }
        match ready {
            // Old files can become new segments, or be removed, on a disk that stays full.
            Ok(()) if self.full && took_space => {
                self.full = false;
                Ok(Some(Event::SegmentsAgain))
            }
            Ok(()) => Ok(None),
            // Not a matter of disk space, so it must not change `full`.
            Err(error @ WalError::NoDescriptor { .. }) => {
                self.pause_ticks = FULL_PAUSE_TICKS;
                Ok(Some(Event::SegmentDelayed(error)))
            }
            Err(error @ WalError::NoSpace { .. }) => {
                self.pause_ticks = FULL_PAUSE_TICKS;
                let is_news = !std::mem::replace(&mut self.full, true);
                Ok(is_news.then_some(Event::NoSpaceForSegment(error)))
            }
            Err(error) => Err(error),
        }
    }

    /// Counts down the retry pause.
    pub(crate) const fn tick(&mut self) {
        self.pause_ticks = self.pause_ticks.saturating_sub(1);
    }
}

impl Drop for Segments {
    /// Lifts the rate limit, because the host may wait for the running job.
    fn drop(&mut self) {
        self.pace.hurry(true);
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use coracle_raft::{BatchSeq, GroupId, Payload, Record};
    use coracle_wal::{DiskOp, MemDisk, Options, recover};

    use super::*;

    fn empty_log() -> (MemDisk, Wal<MemDisk>) {
        let disk = MemDisk::new();
        let options = Options {
            segment_bytes: 64 << 10,
            batch_bytes_max: 16 << 10,
            groups_max: 16,
            ..Options::default()
        };
        let (wal, _) = recover(disk.clone(), options, &mut |_, _| {}).expect("an empty log");
        (disk, wal)
    }

    /// Does the next job; whether there was one, and what there is to tell about it.
    fn step(segments: &mut Segments, wal: &mut Wal<MemDisk>) -> (bool, Option<Event>) {
        assert_eq!(wal.has_spare(), wal.spare_count() > 0);
        let Some(job) = segments.next_job(wal) else { return (false, None) };
        assert!(segments.next_job(wal).is_none(), "one at a time");
        let done = job.run(&mut |_| {});
        (true, segments.done(done, wal).expect("nothing final"))
    }

    /// A full disk is asked again after a pause, and serves again when it has space (fault
    /// matrix, row 11).
    #[test]
    fn a_full_disk_is_asked_in_intervals() {
        let ((disk, mut wal), mut segments) = (empty_log(), Segments::default());
        for attempt in 0..3 {
            disk.fail(DiskOp::Write, 0, io::ErrorKind::StorageFull);
            let (began, event) = step(&mut segments, &mut wal);
            assert!(began && segments.full && !wal.can_seal(), "attempt {attempt}");
            let is_news = matches!(event, Some(Event::NoSpaceForSegment(_)));
            assert_eq!(is_news, attempt == 0, "it is told once");
            for tick in 0..FULL_PAUSE_TICKS {
                assert!(!step(&mut segments, &mut wal).0, "tick {tick} of the pause");
                segments.tick();
            }
        }
        let (began, event) = step(&mut segments, &mut wal);
        assert!(began && matches!(event, Some(Event::SegmentsAgain)), "{event:?}");
        assert!(!segments.full && wal.can_seal());
        assert!(step(&mut segments, &mut wal).0);
        assert!(wal.wanted_segment().is_none(), "all spares are there, without a pause");
    }

    #[test]
    fn a_log_that_fills_its_spares_gets_new_ones() {
        let ((_, mut wal), mut segments) = (empty_log(), Segments::default());
        let payload = Payload::new(vec![7; 8000], 0);
        let (record, mut batch) = (Record::Value { group: GroupId::new(0), payload }, 0);
        for round in 0..3 {
            while step(&mut segments, &mut wal).0 {}
            assert!(wal.has_spare(), "round {round}");
            while wal.has_spare() {
                batch += 1;
                wal.append(BatchSeq::new(batch), &record);
            }
            assert_eq!(wal.spare_count(), 0, "round {round}");
        }
    }
}
