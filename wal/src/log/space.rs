//! Disk space management: segments are preallocated, and recycled once nothing in them is needed.

use std::io;

use coracle_raft::{BatchSeq, GroupId};

use super::batch::DurableEffect;
use super::segment::{Job, Retired, Segment, SegmentDone, SegmentTask};
use super::{Release, Wal};
use crate::disk::{is_full, is_out_of_descriptors};
use crate::format::{BLOCK_BYTES, Lsn, SegmentId};
use crate::planted::{Bug, planted};
use crate::{Disk, Options, WalError};

impl<D: Disk> Wal<D> {
    /// Blocking file work for another thread, see [`SegmentTask`]; its result goes to
    /// [`Wal::segment_ready`]. Call it in each turn of the driver's loop: only one task is handed
    /// out at a time, because the order of operations on the files matters.
    #[inline]
    pub fn wanted_segment(&mut self) -> Option<SegmentTask> {
        if self.latched || self.task_running {
            return None;
        }
        if self.is_supplied {
            debug_assert!(self.wanted_job().is_none(), "a change has left `is_supplied` set");
            return None;
        }
        self.begin_task()
    }

    #[inline(never)]
    fn begin_task(&mut self) -> Option<SegmentTask> {
        let job = self.wanted_job();
        self.is_supplied = job.is_none();
        self.task_running = job.is_some();
        if let Some(Job::Prepare { header, recycle: None }) = &job {
            self.taking_bytes = header.segment_bytes;
        }
        job.map(|job| SegmentTask { job, is_for_bulk: false })
    }

    /// Segments that are ready and not yet in use.
    pub fn spare_count(&self) -> usize {
        self.spares().count()
    }

    /// Whether [`Wal::spare_count`] is above 0.
    pub fn has_spare(&self) -> bool {
        match self.active {
            // Files are made in order.
            Some(active) => self.file(SegmentId::new(active.number() + 1)).is_some(),
            None => self.spare_count() > 0,
        }
    }

    fn spares(&self) -> impl Iterator<Item = &Segment<D::File>> {
        let is_ahead =
            |it: &&Segment<D::File>| Some(SegmentId::new(it.header.number)) > self.active;
        self.segments.iter().rev().take_while(is_ahead).filter(|segment| segment.file.is_some())
    }

    /// Lets a nearly empty log make segments of `segment_bytes`, if those of the options are
    /// longer. Once it holds a quarter of that, it prepares full-size ones, early enough for a
    /// sudden load. Call it before the first append.
    ///
    /// # Panics
    /// If the options would be invalid with this size.
    pub fn start_small(&mut self, segment_bytes: u64) {
        if segment_bytes < self.options.segment_bytes {
            let checked = Options { segment_bytes, ..self.options.clone() }.validate();
            assert!(checked.is_ok(), "short segments: {checked:?}");
            (self.short_segment_bytes, self.is_supplied) = (segment_bytes, false);
        }
    }

    /// The length of the next segment that is planned. A record that is too long for a short one
    /// skips it, which counts as content.
    pub(super) fn new_segment_bytes(&self) -> u64 {
        let (short, full) = (self.short_segment_bytes, self.options.segment_bytes);
        let in_log = self.segments.iter().rev().map(|segment| segment.file_bytes);
        let mut lengths = in_log.chain(self.retired.iter().map(|old| old.file_bytes));
        let is_small = lengths.all(|bytes| bytes <= short)
            && self.bytes_from(0).saturating_sub(self.remaining()) < short / 4;
        if is_small { short } else { full }
    }

    /// The length of a segment that is planned because a batch of `needed_bytes` has no other.
    pub(super) fn unprepared_segment_bytes(&self, needed_bytes: u64) -> u64 {
        let allowed = self.growth_bytes_max.max(self.options.least_segment_bytes());
        let is_enough = self.is_saving_space && needed_bytes <= allowed / 2;
        self.new_segment_bytes().min(if is_enough { allowed } else { u64::MAX })
    }

    fn wanted_job(&mut self) -> Option<Job> {
        // First, because a new file may need the space.
        if let Some(cut) = self.wanted_cut() {
            return Some(cut);
        }
        let new_bytes = self.new_segment_bytes();
        let wanted = self.spares().filter(|spare| spare.file_bytes >= new_bytes).count()
            < self.spares_wanted;
        // Files are made in order, so those that are missing are the last ones.
        let planned = self.segments.iter().rev().take_while(|segment| segment.file.is_none());
        let planned = planned.last().map(|segment| segment.header);
        let old = self.retired.front();
        // Without any spare a short file must do, because the disk may be full.
        let is_short = |&bytes: &u64| bytes == self.short_segment_bytes && self.spare_count() == 0;
        let makeshift = old.map(|old| old.file_bytes).filter(|&bytes| bytes > 0).filter(is_short);
        let next_bytes = planned.map(|it| it.segment_bytes).or(makeshift).unwrap_or(new_bytes);
        // Some old files are kept to become new segments. Those that cannot are removed at once.
        let files = self.segments.len() + self.retired.len();
        let many = self.retired.len() > self.options.spare_max && files > self.files_kept;
        if let Some(old) = old.filter(|old| !old.reusable || old.file_bytes != next_bytes || many) {
            return Some(Job::Remove { name: old.name.clone() });
        }
        let is_saving = self.is_saving_space && self.spare_count() > 0;
        // A planned segment may have records already. Without a spare, a shorter one must do.
        let least = if self.has_spare() { next_bytes } else { self.options.least_segment_bytes() };
        let is_at_limit = self.growth_bytes_max < least.min(next_bytes) && planned.is_none();
        if !wanted || (old.is_none() && (is_saving || is_at_limit)) {
            return None;
        }
        let recycle = old.map(|old| old.name.clone());
        let bytes = if old.is_some() { next_bytes } else { next_bytes.min(self.growth_bytes_max) };
        let header = planned.unwrap_or_else(|| self.plan_segment(bytes));
        Some(Job::Prepare { header, recycle })
    }

    /// Sets the number of segments that are prepared ahead of use, at least
    /// [`Options::spare_max`]. With enough of them, the log need not
    /// create files under load.
    pub fn keep_ready(&mut self, count: usize) {
        self.spares_wanted = count.max(self.options.spare_max);
        self.is_supplied = false;
    }

    /// Keeps unneeded files, to become new segments, as long as the log has at most `count` files
    /// in all. Without this call it keeps [`Options::spare_max`] of
    /// them.
    ///
    /// Segments are released many at a time and used up one by one, and a file that is kept need
    /// not be filled with zeros again.
    pub const fn keep_files(&mut self, count: usize) {
        (self.files_kept, self.is_supplied) = (count, false);
    }

    /// Sets whether the log minimises its disk usage: it then creates a new file only when no
    /// segment is ready. It still recycles files that it no longer needs.
    pub const fn save_space(&mut self, is_saving: bool) {
        (self.is_saving_space, self.is_supplied) = (is_saving, false);
    }

    /// Sets the most that a new file may take. If that is less than a segment, the log fills up as
    /// it does on a full disk, but its last segments are shorter, down to
    /// [`Options::least_segment_bytes`].
    pub const fn allow_growth(&mut self, bytes_max: u64) {
        self.growth_bytes_max = bytes_max - bytes_max % BLOCK_BYTES as u64;
        self.is_supplied = false;
    }

    /// Removes a file that has no records, unless it is the last one. Returns false if there is
    /// none, or while a task runs.
    pub fn remove_spare(&mut self) -> bool {
        let recyclable = self.retired.iter().filter(|old| old.reusable).count();
        if self.task_running || self.spare_count() + recyclable < 2 {
            return false;
        }
        self.is_supplied = false;
        if let Some(old) = self.retired.front_mut() {
            old.reusable = false;
        } else if let Some(Segment { header, file, file_bytes, .. }) = self.unplan_segment() {
            let id = SegmentId::new(header.number);
            let (name, segment) = (id.file_name(), Some(id));
            self.retired.push_front(Retired {
                name,
                segment,
                _file: file,
                file_bytes,
                reusable: false,
            });
        }
        true
    }

    /// Takes back the newest segment, if it has no records.
    fn unplan_segment(&mut self) -> Option<Segment<D::File>> {
        let active = self.active;
        let last =
            self.segments.pop_back_if(|it| Some(SegmentId::new(it.header.number)) > active)?;
        (self.next_number, self.next_first_lsn) = (last.header.number, last.header.first_lsn);
        Some(last)
    }

    /// Bytes that can be written without allocating disk space: into prepared segments, and into
    /// files that can be recycled.
    pub fn reserved_bytes(&self) -> u64 {
        let bytes = self.new_segment_bytes();
        let reusable = self.retired.iter().filter(|old| old.reusable && old.file_bytes == bytes);
        self.free_bytes() + reusable.count() as u64 * (bytes - BLOCK_BYTES as u64)
    }

    /// Bytes of the segments that have records already, and no file yet.
    pub fn owed_bytes(&self) -> u64 {
        let planned = self.segments.iter().rev().take_while(|segment| segment.file.is_none());
        let begun = planned.filter(|it| Some(SegmentId::new(it.header.number)) <= self.active);
        begun.map(|segment| segment.header.segment_bytes).sum()
    }

    /// The length of the new file that is being created, which gradually consumes disk space; 0 if
    /// there is none.
    pub const fn taking_bytes(&self) -> u64 {
        self.taking_bytes
    }

    /// Completes a [`SegmentTask`] with its result.
    ///
    /// # Errors
    /// After a [transient](WalError::is_passing) error the task is handed out again, and the driver
    /// chooses when to run it. Every other error is fatal.
    pub fn segment_ready(&mut self, done: SegmentDone<D::File>) -> Result<(), WalError> {
        (self.task_running, self.taking_bytes) = (false, 0);
        let (file, recycled) = match &done.job {
            Job::Prepare { header, recycle } => {
                (SegmentId::new(header.number).file_name(), recycle.is_some())
            }
            Job::Remove { name } => (name.clone(), true),
            Job::Cut { id, .. } => (id.file_name(), false),
        };
        let opened = match done.result {
            Ok(opened) => opened,
            Err(source) => return Err(self.segment_failed(file, recycled, source)),
        };
        if recycled {
            let old = self.retired.pop_front();
            self.released.extend(old.and_then(|old| old.segment));
        }
        if let Job::Prepare { header, .. } = done.job {
            let segment = self.segment_mut(SegmentId::new(header.number));
            let segment = segment.expect("a segment that is being prepared is planned");
            segment.file = opened;
        } else if let Job::Cut { id, end } = done.job {
            self.cut_done(id, end);
        }
        Ok(())
    }

    fn segment_failed(&mut self, file: String, recycled: bool, source: io::Error) -> WalError {
        let file = self.disk.display(&file);
        let error = if is_full(&source) {
            WalError::NoSpace { file, source }
        } else if is_out_of_descriptors(&source) {
            WalError::NoDescriptor { file, source }
        } else {
            self.latched = true;
            return WalError::Segment { file, source };
        };
        // The next attempt may be for a shorter one.
        if !recycled && self.segments.back().is_some_and(|last| last.file.is_none()) {
            self.unplan_segment();
        }
        if recycled {
            // The task may have renamed the old file before it failed. It is removed, not recycled.
            if let Some(old) = self.retired.front_mut() {
                old.reusable = false;
            }
        }
        error
    }

    /// Runs all segment work on this thread; for startup and for drivers that may block.
    ///
    /// # Errors
    /// As [`Wal::segment_ready`].
    pub fn prepare_segments(&mut self) -> Result<(), WalError> {
        while let Some(task) = self.wanted_segment() {
            let done = task.run(&self.disk);
            self.segment_ready(done)?;
        }
        Ok(())
    }

    /// Segments whose files were removed or recycled since the last call. The driver closes its
    /// handles of them.
    pub fn take_released(&mut self) -> Vec<SegmentId> {
        std::mem::take(&mut self.released)
    }

    /// Releases the state records of the group with batch numbers below `before`: newer ones
    /// replace them. Those of earlier processes count as older than all of this one. The release
    /// takes effect once everything appended so far is on disk, so it may be called as soon as the
    /// newer records are appended.
    pub fn release_state_before(&mut self, group: GroupId, before: BatchSeq) {
        if self.latched || !self.groups.contains_key(&group) {
            return;
        }
        self.release(Release::State(group, before));
    }

    /// Releases all values in segments before this one. The release takes effect once everything
    /// appended so far is on disk, so it may be called as soon as the values that are still needed
    /// are appended again. It never applies to records that are appended later, however large the
    /// number is.
    ///
    /// After recovery all values are needed until this is called.
    pub fn release_values_before(&mut self, segment: u64) {
        let active = self.active.map_or(0, SegmentId::number);
        let segment = SegmentId::new(segment.min(active));
        let waiting = self.releases.iter().rev().find_map(|(_, release)| match release {
            Release::ValuesBefore(from) => Some(*from),
            Release::State(..) => None,
        });
        if !self.latched && segment > waiting.unwrap_or(self.values_from) {
            self.release(Release::ValuesBefore(segment));
        }
    }

    fn release(&mut self, release: Release) {
        self.releases.push_back((self.position(), release));
        self.apply_releases();
        self.retire_segments();
    }

    /// Position of the oldest segment that the group needs, if it needs any. The group with the
    /// lowest position prevents segments from being recycled.
    pub fn oldest_needed(&self, group: GroupId) -> Option<Lsn> {
        let oldest = self.groups.get(&group)?.oldest_segment()?;
        self.segment(oldest).map(|segment| segment.header.first_lsn)
    }

    pub(super) fn apply_durable(&mut self, effect: DurableEffect) {
        let freed = match effect {
            DurableEffect::Purge(group, base) => {
                self.groups.get_mut(&group).map(|state| state.purge_durable(base))
            }
            DurableEffect::Reset(group, segment) => {
                self.groups.get_mut(&group).map(|state| state.reset_durable(segment))
            }
        };
        for segment in freed.unwrap_or_default() {
            self.release_use(segment);
        }
    }

    pub(super) fn apply_releases(&mut self) {
        // An idle log is durable up to the position of the next record.
        let idle = self.is_idle();
        while let Some(&(needed, release)) = self.releases.front() {
            if !idle && needed > self.durable {
                return;
            }
            self.releases.pop_front();
            let (group, before) = match release {
                Release::State(group, before) => (group, before),
                Release::ValuesBefore(segment) => {
                    self.values_from = self.values_from.max(segment);
                    continue;
                }
            };
            let state = self.groups.get_mut(&group);
            for segment in state.map(|state| state.state_released(before)).unwrap_or_default() {
                self.release_use(segment);
            }
        }
    }

    /// Increments the number of groups that need this segment.
    pub(super) fn add_use(&mut self, id: SegmentId) {
        self.segment_mut(id).expect("a record lies in a known segment").groups += 1;
    }

    /// Decrements the number of groups that need this segment.
    pub(super) fn release_use(&mut self, id: SegmentId) {
        let segment = self.segment_mut(id).expect("a segment in use is known");
        assert!(segment.groups > 0, "{id} is released more often than it was used");
        segment.groups -= 1;
    }

    /// Moves the start of the log proper past segments that recovery does not need any more. It
    /// never passes a segment that is needed, because that one may hold what overwrote entries in
    /// an older one.
    ///
    /// It does not stop at a segment that lost records of unknown groups: without the sequence
    /// numbers before the loss, no group could be proven to have lost nothing.
    fn advance_log_start(&mut self) {
        let spared = usize::from(planted(Bug::SegmentRecycledInUse));
        let mut id = self.log_start;
        while let Some(segment) = self.segment(id) {
            let pinned = || self.groups.values().any(|group| group.pin == Some(id));
            if segment.groups > spared || Some(id) >= self.restated || pinned() {
                return;
            }
            id = SegmentId::new(id.number() + 1);
            if !self.unattributed.contains(&id) {
                self.log_start = id;
            }
        }
    }

    /// Whether the next recovery may need the sequence numbers in this segment as proof, see
    /// [`Wal::advance_log_start`]: it starts to read where the newest segment start on disk says,
    /// or at the oldest segment.
    pub(super) fn is_needed_as_proof(&self, id: SegmentId) -> bool {
        let passed = self.recorded_log_start..self.log_start;
        self.unattributed.iter().any(|loss| id <= *loss && passed.contains(loss))
    }

    /// Retires the oldest segments: those before the log proper without a value that is needed. It
    /// never takes one from the middle, so that numbers and positions have no gaps.
    pub(super) fn retire_segments(&mut self) {
        self.advance_log_start();
        let values_from =
            if planted(Bug::ValuesRetiredTooEarly) { self.log_start } else { self.values_from };
        while let Some(segment) = self.segments.front() {
            let id = SegmentId::new(segment.header.number);
            if id >= self.log_start || id >= values_from || self.is_needed_as_proof(id) {
                return;
            }
            let Some(segment) = self.segments.pop_front() else { return };
            self.is_supplied = false;
            self.cuts.retain(|&(cut, _)| cut != id);
            self.retired.push_back(Retired {
                name: id.file_name(),
                segment: Some(id),
                reusable: segment.cut_at.is_none(),
                file_bytes: segment.file_bytes,
                _file: segment.file,
            });
        }
    }

    /// Truncates the file of a segment to `end` bytes, if it is longer.
    ///
    /// # Errors
    /// Any I/O error.
    pub(crate) fn truncate(&mut self, id: SegmentId, end: u64) -> io::Result<()> {
        let disk = self.disk.clone();
        if let Some(segment) = self.segment_mut(id)
            && end < segment.file_bytes
        {
            disk.truncate(&id.file_name(), end)?;
            failpoint!("wal_truncate_suffix");
            segment.file_bytes = end;
            self.is_supplied = false;
        }
        Ok(())
    }
}
