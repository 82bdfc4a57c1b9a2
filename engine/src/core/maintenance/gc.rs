//! Garbage collection: empties old segments of the log, so that they can be reused.
//!
//! The driver chooses the segment, usually the oldest. It is read from start to end, what the index
//! still refers to is written once more, and the index is changed when the new location is known. A
//! value that changed meanwhile is left alone. The old location stays good until two checkpoints
//! know the new one, so nothing is lost whenever the process dies.
//!
//! Of most segments little is left when their turn comes: then the few values are looked up in the
//! index and read one by one, which spares the disk the rest.

use coracle_raft::{EntryKind, GroupId, LogLocation, Payload, Record};

use crate::ScanSegment;
use crate::command::encoding::CommandView;
use crate::core::context::Context;
use crate::core::repair::value_repair::ValueRepairs;
use crate::core::space::log_release;
use crate::core::values::value_writer;
use crate::group::turn::Waiter;
use crate::store::{Bucket, Walk};
use crate::values::bytes::checksummed;
use crate::values::located::Wanted;
use crate::values::record::ValueRecord;

/// Values that are read one by one at once.
const BY_INDEX_MAX: usize = 64;
/// Keys that are looked at for them in one turn, but for the rest of the last one's table.
const LOOKED_AT_MAX: u64 = 1 << 14;
/// Cost model: one random read of a value takes as long as reading this many bytes of a segment.
const BYTES_PER_VALUE: u64 = 32 << 10;
/// Cost model: visiting a key in the index takes as long as reading this many bytes.
const BYTES_PER_KEY: u64 = 32;

/// Ticks until a segment is looked at again in which all that is left cannot be read.
const RETRY_PENDING_TICKS: u64 = 20;

/// The state of garbage collection: the segment that is being emptied.
#[derive(Debug, Default)]
pub(in crate::core) struct Gc {
    scan: Option<ScanSegment>,
    /// The next part to read.
    next: Option<(u64, u64)>,
    /// The segment's values are read one by one: few are left in it, or it was read to its end and
    /// something in it cannot be read.
    one_by_one: Option<Search>,
    /// Nothing is to be had from it before this tick.
    rests_until: u64,
    pub(in crate::core) wanted: Option<ScanSegment>,
}

/// A search of the index for all that is left in a segment.
#[derive(Clone, Copy, Debug, Default)]
struct Search {
    segment: u64,
    /// Buckets that it is through with, over all groups.
    buckets: usize,
    /// How far it has come in the next one.
    walk: Walk,
    /// It has come by something that cannot be read.
    has_retry_pending: bool,
}

impl Search {
    fn new(segment: u64) -> Self {
        Self { segment, ..Self::default() }
    }

    /// Advances the search in one bucket, and returns whether it has finished that bucket.
    fn advance(
        &mut self,
        ctx: &Context,
        repairs: &ValueRepairs,
        (group, bucket): (GroupId, &Bucket),
        found: &mut Found,
    ) -> bool {
        if bucket.live().bytes_in(self.segment) == 0 {
            return true;
        }
        loop {
            let mut next = self.walk;
            let Some(items) = bucket.next_part(&mut next) else { return true };
            for item in items {
                found.keys_left = found.keys_left.saturating_sub(1);
                let located = item.value().located();
                let located = located.filter(|at| at.location.segment() == self.segment);
                let (Some(located), key) = (located, item.key()) else { continue };
                if repairs.unrecoverable.is_retry_pending(ctx.ticks, located.location) {
                    self.has_retry_pending = true;
                } else if !repairs.waits(group, key, Waiter::Gc) {
                    found.bytes_left = found.bytes_left.saturating_sub(located.len as usize);
                    found.values.push((group, item.wanted(located)));
                    if found.bytes_left == 0 || found.values.len() >= BY_INDEX_MAX {
                        // The rest of the table comes next time.
                        return false;
                    }
                }
            }
            self.walk = next;
            if found.keys_left == 0 {
                return false;
            }
        }
    }
}

/// The values that one step of a search has found.
struct Found {
    /// With their groups.
    values: Vec<(GroupId, Wanted)>,
    /// How many more it may have.
    bytes_left: usize,
    /// Keys it may still look at.
    keys_left: u64,
}

impl Gc {
    /// See [`crate::Core::gc_step_in`].
    pub(in crate::core) fn step(
        &mut self,
        ctx: &mut Context,
        repairs: &ValueRepairs,
        segment: u64,
        bytes: usize,
    ) -> bool {
        let is_moving = ctx.state.bytes() > 0;
        if self.scan.is_some() || is_moving || ctx.ticks < self.rests_until {
            return false;
        }
        if !log_release::has_values_in(ctx, segment) {
            return false;
        }
        let search = self.one_by_one.filter(|search| search.segment == segment);
        // What was asked for last is still in it.
        if search.is_some() && ctx.reads.waits_for(Waiter::Gc) {
            return false;
        }
        let from = match self.next.take() {
            Some((begun, from)) if begun == segment => from,
            _ if search.is_some() || has_few_values(ctx, segment) => {
                let search = search.unwrap_or(Search::new(segment));
                return self.empty_by_index(ctx, repairs, search, bytes);
            }
            _ => 0,
        };
        let scan = ScanSegment { segment, from, bytes };
        (self.scan, self.wanted) = (Some(scan), Some(scan));
        true
    }

    /// A search counts buckets over all groups, so it begins again when they change.
    pub(in crate::core) fn groups_changed(&mut self) {
        self.one_by_one = self.one_by_one.map(|search| Search::new(search.segment));
    }

    /// Moves the live values of a part of a segment that has been read.
    pub(in crate::core) fn scanned(
        &mut self,
        ctx: &mut Context,
        scan: ScanSegment,
        records: Vec<(LogLocation, Record)>,
        next: Option<u64>,
    ) {
        if self.scan.take_if(|asked| *asked == scan).is_none() {
            return;
        }
        for (location, record) in records {
            move_record(ctx, location, &record);
        }
        match next {
            Some(next) => self.next = Some((scan.segment, next)),
            // Whether it is empty shows when the last values are moved.
            None => self.one_by_one = Some(Search::new(scan.segment)),
        }
    }

    /// Goes on with a search, and asks for about `bytes` of what it finds: what can be read is
    /// moved, the rest is repaired. Returns whether it did anything.
    fn empty_by_index(
        &mut self,
        ctx: &mut Context,
        repairs: &ValueRepairs,
        mut search: Search,
        bytes: usize,
    ) -> bool {
        let keys = (bytes as u64 / BYTES_PER_KEY).min(LOOKED_AT_MAX);
        let mut found = Found { values: Vec::new(), bytes_left: bytes, keys_left: keys };
        let groups = ctx.groups.iter();
        let mut buckets = groups
            .flat_map(|group| group.store.buckets().iter().map(|bucket| (group.id, bucket)))
            .skip(search.buckets);
        let is_over = loop {
            let Some((group, bucket)) = buckets.next() else { break true };
            if !search.advance(ctx, repairs, (group, bucket), &mut found) {
                break false;
            }
            (search.buckets, search.walk) = (search.buckets + 1, Walk::default());
        };
        let any = !found.values.is_empty();
        for (group, wanted) in found.values {
            ctx.reads.want(group, wanted, Waiter::Gc);
        }
        if is_over {
            if !any {
                let ticks = if search.has_retry_pending { RETRY_PENDING_TICKS } else { 1 };
                self.rests_until = ctx.ticks + ticks;
            }
            search = Search::new(search.segment);
        }
        self.one_by_one = Some(search);
        any || !is_over
    }
}

/// Whether the values left in a segment are found and read faster by way of the index.
fn has_few_values(ctx: &Context, segment: u64) -> bool {
    let (mut keys, mut bytes) = (0, 0);
    for bucket in ctx.groups.iter().flat_map(|group| group.store.buckets()) {
        if let live @ 1.. = bucket.live().bytes_in(segment) {
            keys += bucket.totals().keys as u64;
            bytes += live;
        }
    }
    // As many as there would be of the mean length.
    let values = bytes * ctx.groups.totals().keys as u64 / log_release::live_bytes(ctx).max(1) + 1;
    values * BYTES_PER_VALUE + keys * BYTES_PER_KEY < ctx.config.segment_bytes
}

/// Writes once more what the index refers to in one record.
fn move_record(ctx: &mut Context, at: LogLocation, record: &Record) {
    // The key may be in another group since the split.
    let mut move_value = |key: &[u8], at, payload: &dyn Fn() -> Payload| {
        let map = &ctx.config.map;
        let group = map.group_of(map.bucket_of_key(record.group(), key));
        if ctx.groups.contains(group) {
            value_writer::move_value(ctx, group, key, at, payload);
        }
    };
    match record {
        Record::Entry { entry, .. } if entry.kind == EntryKind::Command => {
            let Some(view) = CommandView::parse(entry.payload.bytes()) else { return };
            view.own_keys().for_each(|key| move_value(key, at, &|| entry.payload.clone()));
            for part in view.parts() {
                let (at, payload) = (at.part(view.start_of(&part)), || checksummed(part.bytes()));
                part.keys().for_each(|key| move_value(key, at, &payload));
            }
        }
        Record::Value { payload, .. } => {
            let Some(moved) = ValueRecord::parse(payload.bytes()) else { return };
            move_value(moved.key, at, &|| payload.clone());
        }
        _ => {}
    }
}
