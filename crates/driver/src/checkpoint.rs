//! Writing of checkpoint files by background jobs, in order and one job at a time.
//!
//! No error here is fatal: the file is abandoned, the log keeps what the checkpoint would have
//! replaced, and another checkpoint is tried later.
//!
//! A section with collections is written piece by piece, by as many jobs as that takes. They follow
//! each other without a pause, because until the section is written its clones keep the old version
//! of every row that changes. The pause that the pace asks for comes afterwards.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;

use coracle_engine::{CheckpointWork, Input, SectionDraft};
use coracle_raft::GroupId;
use coracle_wal::{CheckpointError, CheckpointWriter, Disk, Finished, Identity};

use crate::event::Event;

/// Bytes of sections per job; equal to the size of one write to the file.
const JOB_BYTES: usize = 256 << 10;
/// A job ends after this many times [`JOB_BYTES`] of pieces: measurements of the free space and a
/// shutdown wait for it.
const PIECES_PER_JOB: usize = 16;

/// Blocking work on checkpoint files, to be run on a background thread.
pub struct CheckpointJob<D: Disk> {
    disk: D,
    identity: Identity,
    /// It comes before `work`.
    section: Option<OpenSection>,
    work: VecDeque<CheckpointWork>,
    /// Bytes of pieces that this job may still write.
    pieces_left_bytes: usize,
    writer: Option<CheckpointWriter<D>>,
    outcomes: Vec<(u64, Result<Finished, CheckpointError>)>,
}

/// A section that is being written piece by piece.
struct OpenSection {
    number: u64,
    group: GroupId,
    bucket: u16,
    pieces: Box<dyn Iterator<Item = Vec<u8>> + Send>,
}

/// The result of a [`CheckpointJob`].
pub struct CheckpointDone<D: Disk> {
    /// The section in which the job has ended, and the work behind it.
    section: Option<OpenSection>,
    work: VecDeque<CheckpointWork>,
    writer: Option<CheckpointWriter<D>>,
    outcomes: Vec<(u64, Result<Finished, CheckpointError>)>,
    /// Free disk space in bytes after the job.
    available: io::Result<Option<u64>>,
}

/// The newest checkpoint file that can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest {
    /// The checkpoint's number.
    pub number: u64,
    /// Length of the file in bytes.
    pub bytes: u64,
}

/// The checkpoint files of one core.
pub(crate) struct CheckpointFiles<D: Disk> {
    /// Bytes of sections that make a job.
    job_bytes: usize,
    /// Work that waits for the running job, or until there is enough for a job.
    queue: VecDeque<CheckpointWork>,
    /// Bytes of the sections in `queue`.
    queued_bytes: usize,
    /// The file that is being written, unless a job has it.
    writer: Option<CheckpointWriter<D>>,
    /// Its length after the last job.
    written_bytes: u64,
    /// The section that the next job goes on with.
    section: Option<OpenSection>,
    /// The last job has ended inside a section.
    is_behind: bool,
    is_running: bool,
    /// A job must measure the free disk space even if there is no other work.
    is_measuring: bool,
    available: Option<u64>,
    newest: Option<Newest>,
    /// Length of the file before it. After a start it counts as equally long.
    older_bytes: u64,
    /// The last file that has ended was abandoned.
    is_failing: bool,
}

impl<D: Disk> CheckpointFiles<D> {
    pub(crate) fn new(newest: Option<Newest>, scale_down: u64) -> Self {
        Self {
            job_bytes: JOB_BYTES / usize::try_from(scale_down).unwrap_or(usize::MAX),
            queue: VecDeque::new(),
            queued_bytes: 0,
            writer: None,
            written_bytes: 0,
            section: None,
            is_behind: false,
            is_running: false,
            is_measuring: false,
            available: None,
            newest,
            is_failing: false,
            older_bytes: newest.map_or(0, |newest| newest.bytes),
        }
    }

    /// Requests a measurement of the free disk space with the next job.
    pub(crate) const fn measure(&mut self) {
        self.is_measuring = true;
    }

    /// The free disk space in bytes, if it was measured since the last call.
    pub(crate) const fn take_available(&mut self) -> Option<u64> {
        self.available.take()
    }

    /// Whether the queue has room for more sections.
    pub(crate) const fn has_room(&self) -> bool {
        !self.is_behind && self.queued_bytes < self.job_bytes
    }

    /// Length of the file that is being written, 0 if there is none.
    pub(crate) const fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Length of the newest file, 0 if there is none.
    pub(crate) fn newest_bytes(&self) -> u64 {
        self.newest.map_or(0, |newest| newest.bytes)
    }

    /// Length of the two files that are kept.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.newest_bytes() + self.older_bytes
    }

    /// Whether the last checkpoint could not be written.
    pub(crate) const fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Queues checkpoint work.
    pub(crate) fn push(&mut self, work: impl Iterator<Item = CheckpointWork>) {
        for work in work {
            if let CheckpointWork::Section { draft, .. } | CheckpointWork::Discard(draft) = &work {
                self.queued_bytes += draft.bytes() + draft.collection_bytes();
            }
            self.queue.push_back(work);
        }
    }

    /// Whether the queued work is worth a job: handing one over costs more than a section.
    fn has_job(&self) -> bool {
        let is_end = matches!(self.queue.back(), Some(CheckpointWork::Finish { .. }));
        is_end || self.is_behind || self.queued_bytes >= self.job_bytes || self.is_measuring
    }

    /// The next job, if enough work is queued and no job is running.
    pub(crate) fn next_job(&mut self, disk: &D, identity: Identity) -> Option<CheckpointJob<D>> {
        if self.is_running || !self.has_job() {
            return None;
        }
        (self.is_running, self.is_measuring, self.queued_bytes) = (true, false, 0);
        Some(CheckpointJob {
            disk: disk.clone(),
            identity,
            section: self.section.take(),
            work: std::mem::take(&mut self.queue),
            pieces_left_bytes: (PIECES_PER_JOB * self.job_bytes).max(1),
            writer: self.writer.take(),
            outcomes: Vec::new(),
        })
    }

    /// Completes a job, `seconds` after the newest checkpoint began. Returns the inputs for the
    /// core.
    pub(crate) fn done(
        &mut self,
        done: CheckpointDone<D>,
        seconds: f64,
        events: &mut Vec<Event>,
    ) -> Vec<Input> {
        self.is_running = false;
        self.written_bytes = done.writer.as_ref().map_or(0, CheckpointWriter::bytes);
        self.is_behind = done.section.is_some();
        (self.writer, self.section) = (done.writer, done.section);
        let later = std::mem::replace(&mut self.queue, done.work);
        self.queue.extend(later);
        match done.available {
            Ok(available) => self.available = available.or(self.available),
            Err(error) => events.push(Event::SpaceUnknown(error)),
        }
        let mut answer = |(number, outcome)| {
            let result = self.ended(number, outcome, seconds, events);
            Input::Checkpointed { number, result }
        };
        done.outcomes.into_iter().map(&mut answer).collect()
    }

    /// Handles a file that is complete or was abandoned. The core relies on two files: this one and
    /// the previous one. If the previous one turned out to be damaged and is gone, the core is told
    /// that this checkpoint failed; the next one then has this one as its fallback.
    fn ended(
        &mut self,
        number: u64,
        outcome: Result<Finished, CheckpointError>,
        seconds: f64,
        events: &mut Vec<Event>,
    ) -> Result<(), String> {
        self.is_failing = outcome.is_err();
        let finished = match outcome {
            Ok(finished) => finished,
            Err(error) => {
                let error = error.to_string();
                events.push(Event::CheckpointGivenUp { number, error: error.clone() });
                return Err(error);
            }
        };
        let Finished { bytes, sections, older, unremoved, .. } = finished;
        events.push(Event::CheckpointFinished { number, bytes, sections, seconds });
        if let Some(error) = unremoved {
            events.push(Event::FileNotRemoved { number, error });
        }
        self.older_bytes = self.newest_bytes();
        let expected = self.newest.replace(Newest { number, bytes }).map(|newest| newest.number);
        if older >= expected {
            return Ok(());
        }
        let damaged = expected.unwrap_or_default();
        events.push(Event::OlderCheckpointDamaged { number, damaged });
        Err(format!("checkpoint {damaged} was damaged"))
    }
}

impl<D: Disk> CheckpointJob<D> {
    /// Whether the job completes a file, unless it fails or ends inside a section.
    pub fn ends_file(&self) -> bool {
        self.work.iter().any(|work| matches!(work, CheckpointWork::Finish { .. }))
    }

    /// Whether the next [`Self::step`] waits for the disk, for example until a file is durable.
    pub fn waits_for_disk(&self) -> bool {
        self.section.is_none() && matches!(self.work.front(), Some(CheckpointWork::Finish { .. }))
    }

    /// Runs the whole job.
    pub fn run(mut self) -> CheckpointDone<D> {
        loop {
            match self.step() {
                ControlFlow::Continue(rest) => self = rest,
                ControlFlow::Break(done) => return done,
            }
        }
    }

    /// Runs the next step: one section or a piece of one, or one or two operations on the file. The
    /// host may do more urgent work between steps. After a failure the rest of that file is
    /// skipped. The last step measures the free disk space.
    pub fn step(mut self) -> ControlFlow<CheckpointDone<D>, Self> {
        if let Some(section) = self.section.take_if(|_| self.pieces_left_bytes > 0) {
            self.write_piece(section);
        } else if let Some(work) = self.work.pop_front_if(|_| self.section.is_none()) {
            self.execute(work);
        } else {
            let Self { disk, section, work, writer, outcomes, .. } = self;
            let available = disk.available_bytes();
            let done = CheckpointDone { section, work, writer, outcomes, available };
            return ControlFlow::Break(done);
        }
        ControlFlow::Continue(self)
    }

    fn execute(&mut self, work: CheckpointWork) {
        match work {
            CheckpointWork::Begin { number } => {
                // The previous writer must remove its temporary file first.
                drop(self.writer.take());
                match CheckpointWriter::create(self.disk.clone(), self.identity, number) {
                    Ok(created) => self.writer = Some(created),
                    Err(error) => self.outcomes.push((number, Err(error))),
                }
            }
            CheckpointWork::Section { number, group, bucket, draft } => {
                self.begin_section(number, group, bucket, draft);
            }
            CheckpointWork::Discard(draft) => drop(draft),
            CheckpointWork::Finish { number } => {
                match self.writer_of(number).map(CheckpointWriter::finish_step) {
                    None => {}
                    Some(Ok(None)) => self.work.push_front(work),
                    Some(Ok(Some(finished))) => self.end_file(number, Ok(finished)),
                    Some(Err(error)) => self.end_file(number, Err(error)),
                }
            }
        }
    }

    /// Writes a section at once unless its collections are large: the rest is in memory anyway, and
    /// to join the checksums of pieces takes as long as to copy a megabyte.
    fn begin_section(&mut self, number: u64, group: GroupId, bucket: u16, draft: SectionDraft) {
        let Some(writer) = self.writer_of(number) else { return };
        if draft.collection_bytes() > JOB_BYTES {
            let pieces = Box::new(draft.pieces());
            self.section = Some(OpenSection { number, group, bucket, pieces });
        } else if let Err(error) = writer.add(group, bucket, &draft.encode()) {
            self.end_file(number, Err(error));
        }
    }

    /// Writes the next piece of a section, or ends it. Its clones are dropped here, off the core's
    /// thread, when it has ended or failed.
    fn write_piece(&mut self, mut section: OpenSection) {
        let OpenSection { number, group, bucket, .. } = section;
        let Some(writer) = self.writer_of(number) else { return };
        let written = match section.pieces.next() {
            Some(piece) => writer.add_piece(&piece).map(|()| {
                self.pieces_left_bytes = self.pieces_left_bytes.saturating_sub(piece.len());
                self.section = Some(section);
            }),
            None => writer.add(group, bucket, &[]),
        };
        if let Err(error) = written {
            self.end_file(number, Err(error));
        }
    }

    /// The writer, if the file of this number is still being written.
    fn writer_of(&mut self, number: u64) -> Option<&mut CheckpointWriter<D>> {
        self.writer.as_mut().filter(|open| open.number() == number)
    }

    fn end_file(&mut self, number: u64, outcome: Result<Finished, CheckpointError>) {
        drop(self.writer.take());
        self.outcomes.push((number, outcome));
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use coracle_engine::testing::{section_of, section_of_rows};
    use coracle_wal::{DiskOp, MemDisk};

    use super::*;

    struct Rig {
        disk: MemDisk,
        files: CheckpointFiles<MemDisk>,
        events: Vec<Event>,
    }

    impl Rig {
        fn new() -> Self {
            let files = CheckpointFiles::new(None, 1);
            Self { disk: MemDisk::new(), files, events: Vec::new() }
        }

        /// Hands work over and does it; the answers.
        fn run(&mut self, work: Vec<CheckpointWork>) -> Vec<(u64, Result<(), String>)> {
            let mut answers = Vec::new();
            self.files.push(work.into_iter());
            while let Some(job) = self.files.next_job(&self.disk, Identity::default()) {
                assert!(self.files.next_job(&self.disk, Identity::default()).is_none());
                for input in self.files.done(job.run(), 1.0, &mut self.events) {
                    match input {
                        Input::Checkpointed { number, result } => answers.push((number, result)),
                        other => panic!("{other:?}"),
                    }
                }
            }
            answers
        }

        /// Writes a whole file, in two parts.
        fn write(&mut self, number: u64) -> Vec<(u64, Result<(), String>)> {
            let mut answers = self.run(vec![begin(number), section(number, 0)]);
            answers.extend(self.run(vec![section(number, 1), CheckpointWork::Finish { number }]));
            answers
        }
    }

    fn begin(number: u64) -> CheckpointWork {
        CheckpointWork::Begin { number }
    }

    fn section(number: u64, bucket: u16) -> CheckpointWork {
        let (group, draft) = (GroupId::new(1), section_of(300_000));
        CheckpointWork::Section { number, group, bucket, draft }
    }

    /// A full disk ends this file only; what was handed out for it after that is skipped.
    #[test]
    fn a_failed_checkpoint_is_told_once_and_the_next_one_counts() {
        let mut rig = Rig::new();
        assert_eq!(rig.write(1), [(1, Ok(()))]);
        rig.disk.fail(DiskOp::Write, 0, io::ErrorKind::StorageFull);
        let answers = rig.write(2);
        assert!(matches!(&answers[..], [(2, Err(why))] if why.contains("no space")), "{answers:?}");
        assert!(matches!(rig.events[..], [.., Event::CheckpointGivenUp { number: 2, .. }]));
        assert_eq!(rig.write(3), [(3, Ok(()))]);
        assert_eq!(rig.files.newest.map(|newest| newest.number), Some(3));
        let mut names = rig.disk.list().expect("names");
        names.sort();
        assert_eq!(names, ["0000000001.ckp", "0000000003.ckp"]);
    }

    /// 10 MB of rows, a short section, and the end of the file.
    fn long_file(number: u64) -> Vec<CheckpointWork> {
        let (group, draft) = (GroupId::new(1), section_of_rows(1000, 10_000));
        let long = CheckpointWork::Section { number, group, bucket: 0, draft };
        vec![begin(number), long, section(number, 1), CheckpointWork::Finish { number }]
    }

    /// No job is long, the core hands over nothing more meanwhile, and the order of the work stays.
    #[test]
    fn a_section_with_collections_is_written_by_several_jobs() {
        let mut rig = Rig::new();
        let mut work = long_file(1);
        let finish = work.split_off(3);
        rig.files.push(work.into_iter());
        let job = rig.files.next_job(&rig.disk, Identity::default()).expect("enough for a job");
        rig.files.push(finish.into_iter());
        assert!(rig.files.done(job.run(), 1.0, &mut rig.events).is_empty());
        assert!((4 << 20..5 << 20).contains(&rig.files.written_bytes()));
        assert!(!rig.files.has_room());
        assert_eq!(rig.run(Vec::new()), [(1, Ok(()))]);
        assert!(rig.files.has_room() && rig.files.written_bytes() == 0);
        let mut found = Vec::new();
        coracle_wal::read_checkpoints(&rig.disk, Identity::default(), &mut |section| {
            found.push(section.bytes.to_vec());
        })
        .expect("readable");
        assert!(found == [section_of_rows(1000, 10_000).encode(), section_of(300_000).encode()]);
    }

    /// The rest of the section is dropped with the file.
    #[test]
    fn a_checkpoint_may_fail_inside_a_section() {
        let mut rig = Rig::new();
        rig.disk.fail(DiskOp::Write, 20, io::ErrorKind::StorageFull);
        assert!(matches!(rig.run(long_file(1))[..], [(1, Err(_))]));
        assert!(rig.files.has_room() && rig.disk.list().expect("names").is_empty());
        assert_eq!(rig.run(long_file(2)), [(2, Ok(()))]);
    }

    /// A file that was not finished gives way to the next one.
    #[test]
    fn an_unfinished_checkpoint_is_given_up_for_the_next() {
        let mut rig = Rig::new();
        assert_eq!(rig.run(vec![begin(1), section(1, 0)]), []);
        assert_eq!(rig.write(2), [(2, Ok(()))]);
        assert_eq!(rig.run(vec![section(1, 1), CheckpointWork::Finish { number: 1 }]), []);
        assert_eq!(rig.disk.list().expect("names"), ["0000000002.ckp"]);
    }

    /// The core must not count on a file that was removed because it was damaged.
    #[test]
    fn a_checkpoint_whose_predecessor_is_damaged_does_not_count() {
        let mut rig = Rig::new();
        assert_eq!((rig.write(1), rig.write(2)), (vec![(1, Ok(()))], vec![(2, Ok(()))]));
        rig.disk.truncate("0000000002.ckp", 4096).expect("cut");
        let answers = rig.write(3);
        assert!(matches!(&answers[..], [(3, Err(why))] if why.contains('2')), "{answers:?}");
        let told = rig.events.last();
        assert!(matches!(told, Some(Event::OlderCheckpointDamaged { number: 3, damaged: 2 })));
        assert_eq!(rig.write(4), [(4, Ok(()))]);
    }
}
