//! The feeds of one core, and a client with a cache on it.

use std::collections::BTreeMap;

use coracle_engine::{
    Barrier, ClientId, ClusterMap, Core, EventBatch, EventClasses, EventFilter, Token,
};
use coracle_raft::{GroupId, LogIndex};

use super::record::{ByKey, Delivery, Record, by_key};

/// A command under way.
pub(crate) struct Sent {
    pub(crate) token: Token,
    /// The key of a `GET` whose reply may be cached.
    pub(crate) cached: Option<&'static str>,
}

pub(crate) struct Listener {
    pub(crate) generation: u64,
    pub(crate) client: ClientId,
    /// Those of its subscribers.
    classes: EventClasses,
    /// It wants all events from this barrier on.
    pub(crate) tracks_from: Option<Barrier>,
    /// The last entry of each shard that had made events when it began to track.
    all_after: BTreeMap<GroupId, LogIndex>,
    /// The cursor of each feed's last batch.
    cursors: BTreeMap<GroupId, LogIndex>,
    pub(crate) sent: Option<Sent>,
    /// Each value, and whether a later read has returned another.
    pub(crate) cache: BTreeMap<&'static str, (String, bool)>,
}

impl Listener {
    /// Goes on in the groups that have split from those that it follows.
    pub(crate) fn regroup(&mut self, map: &ClusterMap) {
        for indexes in [&mut self.all_after, &mut self.cursors] {
            for (parent, index) in indexes.clone() {
                indexes.extend(map.children_of(parent).map(|child| (child, index)));
            }
        }
    }

    pub(crate) fn new(generation: u64, client: ClientId, classes: EventClasses) -> Self {
        let (all_after, cursors, cache) = Default::default();
        Self {
            generation,
            client,
            classes,
            tracks_from: None,
            all_after,
            cursors,
            sent: None,
            cache,
        }
    }

    pub(crate) fn set_tracking(&mut self, is_on: bool, core: &mut Core, record: &Record) {
        let filter = if is_on { EventFilter::All } else { EventFilter::Classes(self.classes) };
        shards(core).for_each(|shard| core.follow_events(shard, Some(filter)));
        self.tracks_from = is_on.then(|| core.event_barrier(shards(core)));
        self.all_after = shards(core).filter(|_| is_on).map(|it| (it, record.last(it))).collect();
        self.invalidate(|_| true);
    }

    /// Whether it gets all events of a shard that are committed from now on.
    pub(crate) fn tracks(&self, shard: GroupId, core: &Core) -> bool {
        self.tracks_from.is_some_and(|barrier| core.has_passed(shard, barrier))
    }

    /// Returns the number of events; `None` for a gap other than the first.
    pub(crate) fn take(
        &mut self,
        batch: EventBatch,
        core: &Core,
        record: &mut Record,
    ) -> Option<usize> {
        let Some(events) = batch.events.map(by_key) else {
            self.invalidate(|_| true);
            return self.cursors.insert(batch.shard, batch.cursor).is_none().then_some(0);
        };
        let count = events.values().map(Vec::len).sum();
        self.invalidate(|key| events.contains_key(key));
        self.advance((batch.shard, batch.cursor), events, core, record);
        Some(count)
    }

    /// Claims that these are all events from its cursor up to `last`.
    pub(crate) fn advance(
        &mut self,
        (shard, last): (GroupId, LogIndex),
        events: ByKey,
        core: &Core,
        record: &mut Record,
    ) {
        let (after, all_after) = (self.cursors[&shard], self.all_after.get(&shard).copied());
        let wants_all = all_after.is_some_and(|it| it <= after);
        let filter = if wants_all { EventFilter::All } else { EventFilter::Classes(self.classes) };
        let (to, last) = (core.config().addr, last.max(after));
        record.delivered.push(Delivery { to, shard, after, last, filter, all_after, events });
        self.cursors.insert(shard, last);
    }

    fn invalidate(&mut self, is_meant: impl Fn(&str) -> bool) {
        self.cache.retain(|key, _| !is_meant(key));
        if let Some(sent) = &mut self.sent {
            sent.cached.take_if(|key| is_meant(key));
        }
    }
}

pub(crate) fn shards(core: &Core) -> impl Iterator<Item = GroupId> + use<> {
    (0..core.config().map.group_count()).map(GroupId::new)
}
