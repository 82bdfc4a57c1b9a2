//! A *feed* polls the leader of one shard for the events after its *cursor*, a log index.
//!
//! A poll is no linearizable read: whatever a replica has applied is committed. A *barrier* makes
//! one, to learn how far the cursor has to get. The first cursor comes from such a read too.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use coracle_raft::{GroupId, LogIndex, Term};

use crate::command::Command;
use crate::command::events::{self, JournalEnd, Page};
use crate::core::context::Context;
use crate::core::outgoing::hand_over;
use crate::group::journal::TERMS_MAX;
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;
use crate::{ClusterMap, Effects, EventBatch, EventFilter, EventReader, Reply};

/// Polls in a tick that follow their last answer at once. Further ones wait for the next tick, so
/// that under load a poll brings many events.
const PROMPT_POLLS_PER_TICK: u32 = 64;

/// A point in feeds, see [`Core::event_barrier`](crate::Core::event_barrier). Later ones are
/// greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Barrier(u64);

#[derive(Debug)]
struct Feed {
    filter: EventFilter,
    cursor: Option<LogIndex>,
    /// The id of the poll under way. Answers to others are ignored.
    poll: Option<u64>,
    /// The id of the batch that the driver has not accepted yet.
    batch: Option<u64>,
    /// The leader had more than fitted into the last answer.
    is_behind: bool,
    /// The tick of the last answer with all that the leader had.
    current_at: Option<u64>,
    /// The newest barrier.
    wanted: Barrier,
    /// The id of the read under way, and the newest barrier when it was sent.
    read: Option<(u64, Barrier)>,
    /// The barrier that is passed when the cursor gets to this index.
    target: Option<(LogIndex, Barrier)>,
    passed: Barrier,
}

/// The feeds of one core.
#[derive(Debug, Default)]
pub(in crate::core) struct Feeds {
    feeds: BTreeMap<GroupId, Feed>,
    /// Those that may need a request.
    due: Vec<GroupId>,
    batches: Vec<EventBatch>,
    /// The last terms in which this core has led each shard.
    led: BTreeMap<GroupId, VecDeque<Term>>,
    /// Numbers requests and barriers.
    last_id: u64,
    prompt_polls: u32,
}

impl Feeds {
    pub(super) fn follow(&mut self, shard: GroupId, filter: Option<EventFilter>) {
        let Some(filter) = filter else {
            self.feeds.remove(&shard);
            return;
        };
        let feed = self.feeds.entry(shard).or_insert_with(|| Feed::new(filter));
        // Its answer would move the cursor past events that are wanted now.
        if !feed.filter.covers(filter) && !planted(Bug::NarrowAnswerMovesCursor) {
            feed.poll = None;
        }
        feed.filter = filter;
        self.due.extend(feed.poll.is_none().then_some(shard));
    }

    /// Gives the groups that have split the feeds of their whole groups, which go on too.
    pub(in crate::core) fn regroup(&mut self, map: &ClusterMap) {
        let wholes = Vec::from_iter(self.feeds.iter().map(|(&id, it)| (id, it.for_child())));
        for (parent, feed) in wholes {
            for child in map.children_of(parent) {
                self.feeds.insert(child, feed.for_child());
                self.due.push(child);
            }
        }
    }

    pub(super) fn barrier(&mut self, shards: impl IntoIterator<Item = GroupId>) -> Barrier {
        self.last_id += 1;
        for shard in shards {
            if let Some(feed) = self.feeds.get_mut(&shard) {
                self.due.extend((feed.wanted == feed.passed).then_some(shard));
                feed.wanted = Barrier(self.last_id);
            }
        }
        Barrier(self.last_id)
    }

    pub(super) fn has_passed(&self, shard: GroupId, barrier: Barrier) -> bool {
        self.feeds.get(&shard).is_some_and(|feed| feed.passed >= barrier)
    }

    pub(super) fn current_at(&self, shard: GroupId) -> Option<u64> {
        self.feeds.get(&shard)?.current_at
    }

    pub(super) fn accept(&mut self, batch: &EventBatch) -> bool {
        let awaited = self.feeds.get_mut(&batch.shard).map(|feed| &mut feed.batch);
        let is_current = awaited.and_then(|it| it.take_if(|id| *id == batch.id)).is_some();
        if is_current {
            self.go_on(batch.shard);
        }
        is_current
    }

    #[inline]
    pub(in crate::core) fn hand_out(&mut self, effects: &mut Effects) {
        hand_over(&mut self.batches, &mut effects.events);
    }

    pub(in crate::core) const fn has_pending(&self) -> bool {
        self.are_due() || !self.batches.is_empty()
    }

    pub(in crate::core) const fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn take_due(&mut self) -> Vec<GroupId> {
        mem::take(&mut self.due)
    }

    /// The poll and the read that a feed needs now, with their ids.
    pub(super) fn requests(
        &mut self,
        shard: GroupId,
        ctx: &Context,
    ) -> [Option<(u64, Command)>; 2] {
        let Some(feed) = self.feeds.get_mut(&shard) else { return [None, None] };
        let slot = ctx.config.map.first_slot(shard);
        self.last_id += 1;
        let (poll_id, read_id) = (2 * self.last_id, 2 * self.last_id + 1);
        let poll = feed.cursor.filter(|_| feed.needs_poll()).map(|cursor| {
            feed.poll = Some(poll_id);
            (poll_id, events::poll(slot, cursor, feed.filter))
        });
        let read = feed.needs_read().then(|| {
            feed.read = Some((read_id, feed.wanted));
            (read_id, events::journal_end(slot))
        });
        [poll, read]
    }

    /// A request that has failed is repeated with the next tick.
    pub(in crate::core) fn answered(
        &mut self,
        (shard, id): (GroupId, u64),
        outcome: &TaskOutcome,
        tick: u64,
    ) {
        let Some(feed) = self.feeds.get_mut(&shard) else { return };
        let (poll, read) = (feed.poll.take_if(|it| *it == id), feed.read.take_if(|it| it.0 == id));
        let TaskOutcome::Done(reply) = outcome else { return };
        let mut batch = None;
        if let Some(((_, barrier), end)) = read.zip(JournalEnd::parse(reply)) {
            feed.target = Some((end.last_event, barrier));
            if feed.cursor.is_none() {
                (feed.cursor, feed.current_at) = (Some(end.cursor), Some(tick));
                let cursor = end.cursor;
                batch = Some(EventBatch { shard, events: None, was_led_here: false, cursor, id });
            }
        } else if let Some(Page { cursor, term, has_more, events }) = poll.and(Page::parse(reply)) {
            (feed.cursor, feed.is_behind) = (Some(cursor), has_more);
            feed.current_at = if has_more { feed.current_at } else { Some(tick) };
            batch = (!events.is_empty()).then(|| {
                let was_led_here = self.led.get(&shard).is_some_and(|led| led.contains(&term));
                EventBatch {
                    shard,
                    events: Some(EventReader::new(events)),
                    was_led_here,
                    cursor,
                    id,
                }
            });
        } else if poll.is_some() && *reply == Reply::Null {
            // A read under way may be older than the cursor.
            (feed.cursor, feed.read, feed.target) = (None, None, None);
        } else {
            return;
        }
        feed.batch = batch.as_ref().map(|_| id).or(feed.batch);
        self.batches.extend(batch);
        self.go_on(shard);
    }

    pub(in crate::core) fn note_leadership(&mut self, shard: GroupId, term: Term) {
        let terms = self.led.entry(shard).or_default();
        terms.push_front(term);
        terms.truncate(TERMS_MAX + 1);
    }

    pub(in crate::core) fn tick(&mut self) {
        self.prompt_polls = 0;
        let due = self.feeds.iter().filter(|(_, feed)| feed.needs_poll() || feed.needs_read());
        self.due.extend(due.map(|(&shard, _)| shard));
    }

    /// Passes a barrier that is reached, and has the next requests sent.
    fn go_on(&mut self, shard: GroupId) {
        let Some(feed) = self.feeds.get_mut(&shard).filter(|it| it.batch.is_none()) else { return };
        if let Some((_, barrier)) = feed.target.take_if(|it| Some(it.0) <= feed.cursor) {
            feed.passed = barrier;
        }
        self.prompt_polls += u32::from(feed.needs_poll());
        let is_urgent = feed.is_behind || feed.wanted > feed.passed || feed.cursor.is_none();
        if is_urgent || self.prompt_polls <= PROMPT_POLLS_PER_TICK {
            self.due.push(shard);
        }
    }
}

impl Feed {
    const fn new(filter: EventFilter) -> Self {
        Self {
            filter,
            cursor: None,
            poll: None,
            batch: None,
            is_behind: false,
            current_at: None,
            wanted: Barrier(0),
            read: None,
            target: None,
            passed: Barrier(0),
        }
    }

    const fn for_child(&self) -> Self {
        let Self { filter, cursor, current_at, wanted, passed, .. } = *self;
        Self { cursor, current_at, wanted, passed, ..Self::new(filter) }
    }

    const fn needs_poll(&self) -> bool {
        self.cursor.is_some() && self.poll.is_none() && self.batch.is_none()
    }

    fn needs_read(&self) -> bool {
        (self.cursor.is_none() || self.wanted > self.passed)
            && self.read.is_none()
            && self.target.is_none()
    }
}
