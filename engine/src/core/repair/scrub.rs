//! Scrubbing: every value is read periodically, or one that nobody asks for could rot unseen until
//! no replica has it any more. What cannot be read is repaired, see
//! [`crate::core::repair::value_repair`].

use std::collections::VecDeque;

use coracle_raft::GroupId;

use crate::SlotId;
use crate::core::context::Context;
use crate::core::groups::Groups;
use crate::group::turn::Waiter;
use crate::store::{Bucket, Walk};

/// Keys that are looked at in one tick at most.
const KEYS_PER_TICK_MAX: u64 = 64;

/// The position of a core's scrubber.
#[derive(Debug)]
pub(in crate::core) struct Scrub {
    /// Which bucket over all groups.
    bucket: usize,
    /// How far it has come there.
    walk: Walk,
    /// Keys of the last table that are still to be looked at.
    keys: VecDeque<(GroupId, Box<[u8]>)>,
    /// Keys that are due, in parts of a key: as many as there are ticks in the interval.
    due: u64,
}

impl Scrub {
    /// Starts at any bucket, or the last ones would never be reached where nodes restart often.
    pub(in crate::core) fn new(seed: u64, groups: &Groups) -> Self {
        let buckets: usize = groups.iter().map(|group| group.store.buckets().len()).sum();
        let bucket = usize::try_from(seed % (buckets as u64).max(1)).expect("less than a usize");
        Self { bucket, walk: Walk::default(), keys: VecDeque::new(), due: 0 }
    }

    /// Reads enough values that all are read once in [`crate::CoreConfig::scrub_interval_ticks`].
    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) {
        let interval = ctx.config.scrub_interval_ticks;
        if interval == 0 {
            return;
        }
        self.due += ctx.groups.totals().keys as u64;
        // A disk that is slow with these is not given more of them, or clients would wait in line
        // behind them.
        if self.due < interval || ctx.reads.waits_for(Waiter::Check) {
            return;
        }
        let keys = (self.due / interval).min(KEYS_PER_TICK_MAX);
        self.due %= interval;
        for _ in 0..keys {
            self.scrub_key(ctx);
        }
    }

    /// Reads the value of the next key, if it stands in the log.
    fn scrub_key(&mut self, ctx: &mut Context) {
        let Some((group, key)) = self.keys.pop_front().or_else(|| self.next_keys(ctx)) else {
            return;
        };
        let slot = SlotId::of_key(&key);
        let Some(here) = ctx.groups.get(group) else { return };
        let item = here.store.bucket(slot).and_then(|bucket| bucket.peek(&key));
        if let Some(wanted) = item.and_then(|it| Some(it.wanted(it.value().located()?))) {
            ctx.reads.want(group, wanted, Waiter::Check);
            ctx.counters.values_scrubbed += 1;
        }
    }

    /// Goes on to the next table with keys, and returns the first of them; `None` if there is none.
    fn next_keys(&mut self, ctx: &Context) -> Option<(GroupId, Box<[u8]>)> {
        let buckets: Vec<(GroupId, &Bucket)> = ctx
            .groups
            .iter()
            .flat_map(|group| group.store.buckets().iter().map(|it| (group.id, it)))
            .collect();
        let Self { bucket, walk, keys, .. } = self;
        // Groups may have left since.
        *bucket = bucket.checked_rem(buckets.len())?;
        // The one that it is in counts twice: it may have begun in the middle.
        for _ in 0..=buckets.len() {
            let (group, content) = buckets[*bucket];
            while let Some(items) = content.next_part(walk) {
                keys.extend(items.map(|item| (group, Box::from(item.key()))));
                if let Some(key) = keys.pop_front() {
                    return Some(key);
                }
            }
            (*bucket, *walk) = ((*bucket + 1) % buckets.len(), Walk::default());
        }
        None
    }
}
