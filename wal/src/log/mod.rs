//! An open write-ahead log: the writer, and its in-memory state for segments and groups.
//!
//! | file | what it does |
//! |---|---|
//! | `writer` | appends records to batches, hands out writes, takes their results |
//! | `batch` | one batch, from its first record to its write |
//! | `header_copies` | repeats the record headers of earlier batches, against damage |
//! | `part_list` | keeps those headers in the bytes that they have on disk |
//! | `groups` | per group: what is needed of the log, and where the entries are |
//! | `segment` | one segment, and the blocking work on its file |
//! | `space` | prepares segments ahead of use and releases old ones |
//! | `cuts` | frees space in the middle of the log |
//! | `trailer` | bytes of the caller in the padding of batches |
//!
//! To *restate* is to write the newest term, vote and base of every group again at the start of a
//! segment, so that older segments are not needed for them.

mod batch;
mod cuts;
mod groups;
mod header_copies;
mod part_list;
mod segment;
mod space;
mod trailer;
mod writer;

use std::collections::VecDeque;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};

use coracle_raft::{BatchSeq, GroupId};

use self::batch::{Batch, Buffer, InFlight};
use self::trailer::Trailer;
use crate::format::{BLOCK_BYTES, Lsn, SegmentId};
use crate::planted::{Bug, planted};
use crate::{Disk, Options};

pub use self::batch::WriteOp;
pub(crate) use self::groups::{Extent, Group, GroupMap, Run};
pub(crate) use self::header_copies::{HeaderCopies, Part, WINDOW_BYTES, decode, from_segment};
pub(crate) use self::segment::{Retired, Segment};
pub use self::segment::{SegmentDone, SegmentTask};
pub use self::trailer::TRAILER_BYTES_MAX;
pub(crate) use self::trailer::trailer_in;

/// One core's write-ahead log, open for writing.
///
/// It does no I/O itself: the driver gets batch writes and entry reads as [`WriteOp`] and
/// [`ReadOp`](crate::ReadOp), and blocking file work as [`SegmentTask`].
/// [`recover`](crate::recover) opens a log.
pub struct Wal<D: Disk> {
    disk: D,
    options: Options,
    groups: GroupMap<Group>,
    /// All segments from the oldest to the last one planned; their numbers have no gaps. Those
    /// before `log_start` are kept for their values only.
    segments: VecDeque<Segment<D::File>>,
    /// Number and position of the segment after the last one in `segments`.
    next_number: u64,
    next_first_lsn: Lsn,
    /// The segment that takes new batches, and the offset of the next one.
    active: Option<SegmentId>,
    next_offset: u64,
    /// Start of the newest batch handed to the driver.
    prev: Lsn,
    open: Option<Batch>,
    /// The record headers of the newest batches.
    header_copies: HeaderCopies,
    /// Full batches that wait for their write, oldest first.
    closed: VecDeque<Batch>,
    inflight: VecDeque<InFlight>,
    pool: Vec<Buffer>,
    next_id: u64,
    /// Everything before this is on disk.
    durable: Lsn,
    /// End of the last batch on disk that holds records.
    data_end: Lsn,
    /// The highest watermark recorded in a durable batch.
    recorded: Lsn,
    /// The newest segment whose start is on disk: older ones are not needed for terms, votes and
    /// bases.
    restated: Option<SegmentId>,
    /// Whether the writer is restating.
    restating: bool,
    /// The oldest segment that recovery has to read.
    log_start: SegmentId,
    /// The same, as the newest segment start on disk records it.
    recorded_log_start: SegmentId,
    /// Segments that lost records of unknown groups. The sequence numbers in the segments before
    /// them prove which groups lost nothing.
    unattributed: Vec<SegmentId>,
    /// No value is needed in segments before this one.
    values_from: SegmentId,
    /// Releases that take effect when everything before their position is on disk.
    releases: VecDeque<(Lsn, Release)>,
    /// Files to recycle or remove, oldest first.
    retired: VecDeque<Retired<D::File>>,
    released: Vec<SegmentId>,
    /// Files to shorten, with their new lengths.
    cuts: VecDeque<(SegmentId, u64)>,
    /// Number of segments to prepare ahead of use.
    spares_wanted: usize,
    /// See [`Wal::start_small`]; 0 without it.
    short_segment_bytes: u64,
    /// Retired files are kept as long as the log has at most this many files.
    files_kept: usize,
    /// Whether a new file is created only if no segment is ready.
    is_saving_space: bool,
    /// The most that a new file may take.
    growth_bytes_max: u64,
    /// No segment task is wanted, and nothing that this depends on has changed since that was
    /// found: the files, the end of the closed batches, and the settings above.
    is_supplied: bool,
    task_running: bool,
    taking_bytes: u64,
    latched: bool,
    salts: Salts,
    /// Batch number of the newest records, until a batch promises it: more records may follow.
    unpromised: Option<BatchSeq>,
    /// Number before that of the first record of a new group.
    first_seq: u64,
    payload_bytes_max: usize,
    trailer: Trailer,
    found_end: Lsn,
}

/// A release of log space that takes effect once the log is durable up to a position.
#[derive(Clone, Copy, Debug)]
enum Release {
    State(GroupId, BatchSeq),
    ValuesBefore(SegmentId),
}

/// What recovery found, for the writer to continue from.
pub(crate) struct Recovered<F> {
    /// Segments that stay, oldest first. Nothing is ever added to them.
    pub(crate) segments: VecDeque<Segment<F>>,
    /// Number and position of the next segment.
    pub(crate) next_segment: (u64, Lsn),
    /// The oldest segment that recovery had to read.
    pub(crate) log_start: SegmentId,
    /// The end of the log, and of the last batch with records.
    pub(crate) durable: Lsn,
    pub(crate) data_end: Lsn,
    /// See [`Wal::found_end`].
    pub(crate) found_end: Lsn,
    /// The highest watermark recorded in a batch.
    pub(crate) recorded: Lsn,
    /// Start of the last batch; the next one links back to it.
    pub(crate) prev: Lsn,
    pub(crate) header_copies: HeaderCopies,
    pub(crate) groups: GroupMap<Group>,
    /// The segments that groups need; a segment is listed once for each group.
    pub(crate) uses: Vec<SegmentId>,
    /// Segments that lost records of unknown groups.
    pub(crate) unattributed: Vec<SegmentId>,
    /// The sequence number before that of a new group's first record.
    pub(crate) first_seq: u64,
    /// Unused files that may become new segments.
    pub(crate) retired: VecDeque<Retired<F>>,
}

impl<D: Disk> Wal<D> {
    /// Continues a log in a new segment.
    pub(crate) fn resume(disk: D, options: Options, recovered: Recovered<D::File>) -> Self {
        let (next_number, next_first_lsn) = recovered.next_segment;
        let last = recovered.segments.back().map(|segment| segment.header);
        let mut wal = Self {
            disk,
            groups: recovered.groups,
            segments: recovered.segments,
            next_number,
            next_first_lsn,
            active: last.map(|header| SegmentId::new(header.number)),
            // Nothing is added to an old segment: it may hold remains of an interrupted write, and
            // new batches must not follow them under the same salt.
            next_offset: last.map_or(0, |header| header.segment_bytes),
            prev: recovered.prev,
            open: None,
            header_copies: recovered.header_copies,
            closed: VecDeque::new(),
            inflight: VecDeque::new(),
            pool: Vec::new(),
            next_id: 0,
            durable: recovered.durable,
            data_end: recovered.data_end,
            recorded: recovered.recorded,
            restated: None,
            restating: false,
            log_start: recovered.log_start,
            recorded_log_start: recovered.log_start,
            unattributed: recovered.unattributed,
            values_from: SegmentId::default(),
            releases: VecDeque::new(),
            retired: recovered.retired,
            released: Vec::new(),
            cuts: VecDeque::new(),
            spares_wanted: options.spare_max,
            short_segment_bytes: 0,
            files_kept: 0,
            is_saving_space: false,
            growth_bytes_max: u64::MAX,
            is_supplied: false,
            task_running: false,
            taking_bytes: 0,
            latched: false,
            salts: Salts::new(options.salt_seed),
            unpromised: None,
            first_seq: recovered.first_seq,
            payload_bytes_max: options.payload_bytes_max(),
            trailer: Trailer::default(),
            found_end: recovered.found_end,
            options,
        };
        for segment in recovered.uses {
            wal.add_use(segment);
        }
        wal
    }

    /// The disk given at recovery.
    pub const fn disk(&self) -> &D {
        &self.disk
    }

    /// The options given at recovery.
    pub const fn options(&self) -> &Options {
        &self.options
    }

    /// The segment files that it keeps open.
    pub fn file_count(&self) -> usize {
        self.segments.len() + self.retired.len()
    }

    /// The open file of a segment that a write or read names; `None` once it is recycled.
    pub fn file(&self, segment: SegmentId) -> Option<&D::File> {
        self.segment(segment)?.file.as_ref()
    }

    /// Whether a fatal error has occurred, after which nothing is acknowledged any more.
    pub const fn is_latched(&self) -> bool {
        self.latched
    }

    /// Everything before this position is on disk.
    pub const fn durable(&self) -> Lsn {
        self.durable
    }

    /// The end of the durable records. Unlike [`Wal::durable`], it does not move with a write that
    /// only persists the watermark or the trailer, and is 0 until a group has a record.
    pub fn records_end(&self) -> Lsn {
        if self.groups.is_empty() {
            Lsn::ZERO
        } else if planted(Bug::PositionBeforeDurable) {
            self.position()
        } else {
            self.data_end
        }
    }

    /// Where the log ended when it was opened, including a torn write that was cut off: that may
    /// have been a complete one with bit rot.
    pub const fn found_end(&self) -> Lsn {
        self.found_end
    }

    /// A lower bound for the position of the next record, exact or slightly before it.
    pub fn position(&self) -> Lsn {
        match (&self.open, self.active.and_then(|id| self.segment(id))) {
            (Some(batch), _) => batch.position(),
            (None, Some(active)) => active.header.first_lsn.plus(self.next_offset),
            (None, None) => self.next_first_lsn,
        }
    }

    /// Number of writes in flight.
    pub fn inflight(&self) -> usize {
        self.inflight.len()
    }

    /// Whether nothing waits to be written, and nothing is being written.
    fn is_idle(&self) -> bool {
        self.open.is_none() && self.closed.is_empty() && self.inflight.is_empty()
    }

    /// Bytes appended that [`Wal::next_write`] has not handed out yet.
    pub fn pending_bytes(&self) -> usize {
        self.closed.iter().chain(&self.open).map(Batch::used).sum()
    }

    /// Whether [`Wal::next_write`] would hand out a batch now if there were something to write:
    /// fewer writes are in flight than allowed, no full batch waits and a segment is ready.
    pub fn can_seal(&self) -> bool {
        if self.latched || self.inflight.len() >= self.options.inflight_max {
            return false;
        }
        if !self.closed.is_empty() {
            return false;
        }
        let Some(id) = self.open.as_ref().map(Batch::segment).or(self.active) else {
            return self.segments.front().is_some_and(|segment| segment.file.is_some());
        };
        let has_room = |segment: &&Segment<D::File>| {
            self.open.is_some()
                || segment.header.segment_bytes.saturating_sub(self.next_offset)
                    >= BLOCK_BYTES as u64
        };
        // A batch that does not fit goes to the next one.
        let next = || self.segment(SegmentId::new(id.number() + 1));
        self.segment(id).filter(has_room).or_else(next).is_some_and(|it| it.file.is_some())
    }

    /// Bytes on disk, including files that are prepared ahead or not removed yet.
    pub fn disk_bytes(&self) -> u64 {
        let prepared = self.segments.iter().filter(|segment| segment.file.is_some());
        prepared.map(|segment| segment.file_bytes).sum::<u64>()
            + self.retired.iter().map(|retired| retired.file_bytes).sum::<u64>()
    }

    /// Total file size of the segments with content whose number is at least `first`.
    pub fn bytes_from(&self, first: u64) -> u64 {
        let numbers = first..=self.active.map_or(0, SegmentId::number);
        let live = self.segments.iter().filter(|segment| numbers.contains(&segment.header.number));
        live.map(|segment| segment.file_bytes).sum()
    }

    /// Bytes that can still be written into the segments that are ready.
    pub fn free_bytes(&self) -> u64 {
        let active = self.active.map_or(0, |_| self.remaining());
        let ahead = self.segments.iter().filter(|segment| {
            segment.file.is_some() && Some(SegmentId::new(segment.header.number)) > self.active
        });
        active + ahead.map(|segment| segment.header.segment_bytes - BLOCK_BYTES as u64).sum::<u64>()
    }

    /// The oldest segment of the log proper, where recovery starts to replay. Any older segments
    /// are kept for their values only.
    pub const fn log_start(&self) -> SegmentId {
        self.log_start
    }

    /// Segments with content, oldest first: those kept for their values only, then the log proper.
    pub fn live_segments(&self) -> impl Iterator<Item = SegmentId> {
        let active = self.active;
        let ids = self.segments.iter().map(|segment| SegmentId::new(segment.header.number));
        ids.filter(move |&id| Some(id) <= active)
    }

    /// The log's state for a group.
    pub(crate) fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(&id)
    }

    pub(crate) fn segment(&self, id: SegmentId) -> Option<&Segment<D::File>> {
        let first = self.segments.front()?.header.number;
        self.segments.get(usize::try_from(id.number().checked_sub(first)?).ok()?)
    }

    fn segment_mut(&mut self, id: SegmentId) -> Option<&mut Segment<D::File>> {
        let first = self.segments.front()?.header.number;
        self.segments.get_mut(usize::try_from(id.number().checked_sub(first)?).ok()?)
    }

    /// Whether no segment of this number has existed yet.
    pub(crate) const fn is_future(&self, id: SegmentId) -> bool {
        id.number() >= self.next_number
    }

    /// Whether all writes to this segment have completed and no more will follow.
    pub(crate) fn is_complete(&self, id: SegmentId) -> bool {
        let is_waiting = self.closed.iter().chain(&self.open).any(|batch| batch.segment() == id);
        Some(id) < self.active
            && !is_waiting
            && self.inflight.iter().all(|flight| flight.segment != id)
    }

    /// Bytes left in the active segment.
    fn remaining(&self) -> u64 {
        let active = self.active.and_then(|id| self.segment(id));
        active.map_or(0, |segment| segment.header.segment_bytes.saturating_sub(self.next_offset))
    }

    /// The name of a segment in error messages.
    pub(crate) fn file_name(&self, segment: SegmentId) -> String {
        self.disk.display(&segment.file_name())
    }
}

/// Generates salts of segments: no two uses of one file get the same.
#[derive(Debug)]
struct Salts(u64);

impl Salts {
    fn new(seed: u64) -> Self {
        if seed != 0 {
            return Self(seed);
        }
        // The standard library's hash keys are random numbers of the operating system.
        Self(RandomState::new().build_hasher().finish())
    }

    fn next(&mut self) -> u64 {
        // SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
