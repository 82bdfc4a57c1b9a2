//! The feeds of key events that the subscribers and trackers of one core need, and waiting for
//! them (`docs/internals/key-events.md`).
//!
//! Not here: what becomes of an event (`key_events`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use coracle_engine::{Barrier, ClusterMap, Core, EventBatch, EventClasses, EventFilter};
use coracle_raft::GroupId;

/// A feed goes on for so long after its last client, as the next one often follows.
const LINGER_MS: u64 = 5000;
/// A feed that was not up to date for so long keeps no cache right.
const STALE_MS: u64 = 3000;
/// When notifications are turned on, other nodes and commands under way follow within this time.
const SWITCH_MS: u64 = 2000;

/// A wait until the events that are committed by now have been delivered.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    /// Those that have not passed their barrier.
    shards: Vec<(GroupId, Barrier)>,
    until_ms: u64,
}

#[derive(Debug)]
pub(crate) struct Feeds {
    /// The value of `notify-keyspace-events`; none if that causes no notification.
    classes: EventClasses,
    turned_on_ms: Option<u64>,
    /// Until when all shards are followed for subscribers.
    subscribed_until_ms: Option<u64>,
    /// The shards that are followed for trackers, each from its barrier on.
    tracked: BTreeMap<GroupId, Barrier>,
    tracked_until_ms: u64,
    /// The batches that are not accepted yet.
    pub(crate) arrived: VecDeque<EventBatch>,
    /// The batch that is delivered in part.
    pub(crate) batch: Option<EventBatch>,
    /// The slots of the connections that wait for feeds, or have invalidations to send. They are
    /// looked at when they get a reply, and in each tick.
    pub(crate) waiting: BTreeSet<usize>,
    /// Those to look at in this turn.
    pub(crate) due: BTreeSet<usize>,
    /// Those to look at when a shard passes a barrier.
    at_barriers: BTreeMap<GroupId, BTreeSet<(Barrier, usize)>>,
    /// Time in ticks of this core.
    now_ms: u64,
    tick_ms: u64,
}

impl Feeds {
    pub(crate) fn new(tick_ms: u32) -> Self {
        Self {
            classes: EventClasses::NONE,
            turned_on_ms: None,
            subscribed_until_ms: None,
            tracked: BTreeMap::new(),
            tracked_until_ms: 0,
            arrived: VecDeque::new(),
            batch: None,
            waiting: BTreeSet::new(),
            due: BTreeSet::new(),
            at_barriers: BTreeMap::new(),
            now_ms: 0,
            tick_ms: tick_ms.into(),
        }
    }

    /// Takes the batch to deliver next.
    #[inline]
    pub(super) fn next_batch(&mut self, core: &mut Core) -> Option<EventBatch> {
        let mut arrived = std::iter::from_fn(|| self.arrived.pop_front());
        self.batch.take().or_else(|| arrived.find(|it| core.accept_events(it)))
    }

    /// Whether the next turn has events to deliver.
    pub(crate) const fn has_work(&self) -> bool {
        self.batch.is_some()
    }

    /// Follows `notify-keyspace-events`. Called ahead of each turn's commands.
    #[inline]
    pub(crate) fn set_classes(&mut self, setting: EventClasses, core: &mut Core) {
        let is_on = setting.intersects(EventClasses::KEYSPACE | EventClasses::KEYEVENT)
            && setting.intersects(EventClasses::ALL | EventClasses::NEW);
        let classes = if is_on { setting } else { EventClasses::NONE };
        if mem::replace(&mut self.classes, classes) != classes {
            self.turned_on_ms = is_on.then(|| self.turned_on_ms.unwrap_or(self.now_ms));
            core.set_notifications(is_on);
            self.update(core);
        }
    }

    pub(crate) const fn classes(&self) -> EventClasses {
        self.classes
    }

    /// Whether all coordinators should have been logging the names of events for a while.
    pub(crate) fn expects_names(&self) -> bool {
        self.turned_on_ms.is_some_and(|since| self.now_ms >= since + SWITCH_MS)
    }

    pub(crate) const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Follows all shards for subscribers.
    pub(crate) fn subscribe(&mut self, core: &mut Core) {
        if self.subscribed_until_ms.replace(self.now_ms + LINGER_MS).is_none() {
            self.update(core);
        }
    }

    /// Follows shards for trackers. Returns the wait for those that have only just begun.
    pub(crate) fn track(
        &mut self,
        shards: impl IntoIterator<Item = GroupId>,
        patience_ms: u64,
        core: &mut Core,
    ) -> Wait {
        self.tracked_until_ms = self.now_ms + LINGER_MS;
        let begin = |shard| {
            let barrier = *self.tracked.entry(shard).or_insert_with(|| {
                core.follow_events(shard, Some(EventFilter::All));
                core.event_barrier([shard])
            });
            (!self.has_passed(shard, barrier, core)).then_some((shard, barrier))
        };
        let shards = shards.into_iter().filter_map(begin).collect();
        Wait { shards, until_ms: self.now_ms + patience_ms }
    }

    /// Takes over the feeds that the core has made for the groups of a split.
    pub(crate) fn regroup(&mut self, map: &ClusterMap) {
        for (parent, barrier) in self.tracked.clone() {
            self.tracked.extend(map.children_of(parent).map(|child| (child, barrier)));
        }
    }

    pub(crate) fn tracked(&self) -> impl ExactSizeIterator<Item = GroupId> {
        self.tracked.keys().copied()
    }

    /// Whether a later change in a shard will reach trackers soon.
    pub(crate) fn covers(&self, shard: GroupId, core: &Core) -> bool {
        self.tracked.get(&shard).is_some_and(|&barrier| core.has_passed(shard, barrier))
            && core.event_lag_ticks(shard).is_some_and(|ticks| ticks * self.tick_ms < STALE_MS)
    }

    /// Begins a wait for shards that are followed.
    pub(crate) fn wait_for(&self, shards: &[GroupId], patience_ms: u64, core: &mut Core) -> Wait {
        let barrier = core.event_barrier(shards.iter().copied());
        let shards = shards.iter().map(|&shard| (shard, barrier)).collect();
        Wait { shards, until_ms: self.now_ms + patience_ms }
    }

    /// As [`Self::is_over`]. Otherwise the connection is due when the wait makes progress.
    pub(crate) fn poll(&mut self, slot: usize, wait: &mut Wait, core: &Core) -> bool {
        let is_over = self.is_over(wait, core);
        if let Some(&(shard, barrier)) = wait.shards.last().filter(|_| !is_over) {
            self.at_barriers.entry(shard).or_default().insert((barrier, slot));
        }
        is_over
    }

    /// Takes the connections that may go on. The `touched` ones may have got replies.
    pub(crate) fn take_due(
        &mut self,
        touched: impl Iterator<Item = usize>,
        core: &Core,
    ) -> BTreeSet<usize> {
        let (mut due, mut lines) = (mem::take(&mut self.due), mem::take(&mut self.at_barriers));
        due.extend(touched.filter(|slot| self.waiting.contains(slot)));
        lines.retain(|&shard, line| {
            while line.first().is_some_and(|it| self.has_passed(shard, it.0, core)) {
                due.extend(line.pop_first().map(|it| it.1));
            }
            !line.is_empty()
        });
        self.at_barriers = lines;
        due
    }

    /// Makes all connections due, since their time may be up.
    pub(crate) fn review_all(&mut self) {
        self.at_barriers.clear();
        self.due.append(&mut self.waiting);
    }

    /// Whether the events have been delivered, or the time is up.
    pub(crate) fn is_over(&self, wait: &mut Wait, core: &Core) -> bool {
        while wait.shards.pop_if(|it| self.has_passed(it.0, it.1, core)).is_some() {}
        wait.shards.is_empty() || self.now_ms >= wait.until_ms
    }

    /// Ends the feeds that nobody has needed for a while.
    pub(crate) fn tick(&mut self, has_subscribers: bool, has_trackers: bool, core: &mut Core) {
        self.now_ms += self.tick_ms;
        if has_subscribers {
            self.subscribe(core);
        } else if self.subscribed_until_ms.take_if(|until| *until <= self.now_ms).is_some() {
            self.update(core);
        }
        if has_trackers {
            self.tracked_until_ms = self.now_ms + LINGER_MS;
        } else if self.tracked_until_ms <= self.now_ms && !self.tracked.is_empty() {
            self.tracked.clear();
            self.update(core);
        }
    }

    fn has_passed(&self, shard: GroupId, barrier: Barrier, core: &Core) -> bool {
        core.has_passed(shard, barrier) && self.batch.as_ref().is_none_or(|it| it.shard != shard)
    }

    fn update(&self, core: &mut Core) {
        let subscribed = self.subscribed_until_ms.map(|_| EventFilter::Classes(self.classes));
        for shard in all_shards(core) {
            let tracked = self.tracked.contains_key(&shard).then_some(EventFilter::All);
            core.follow_events(shard, tracked.or(subscribed));
        }
    }
}

pub(crate) fn all_shards(core: &Core) -> Vec<GroupId> {
    (0..core.config().map.group_count()).map(GroupId::new).collect()
}
