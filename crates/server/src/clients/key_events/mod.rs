//! Hands the events of a core's feeds to its subscribers and trackers, a limited number in each
//! turn, and lets the connections go on that have waited for them.

pub(super) mod feeds;
pub(super) mod preparation;

use coracle_engine::{EventBatch, EventClasses, EventName};
use coracle_ring::Ring;

use super::pubsub::keyspace::Notifier;
use super::{Clients, Context};

/// The work of one turn, about a millisecond. A step is one of pattern matching, or a copied byte.
const TURN_STEPS: usize = 1 << 20;
/// The steps that an event counts for by itself.
const EVENT_STEPS: usize = 128;

impl Clients {
    /// The work of one turn, behind its replies.
    pub(crate) fn run_key_events(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let mut steps = 0;
        while let Some(mut batch) = context.feeds.next_batch(context.core) {
            if !self.deliver(&mut batch, &mut steps, ring, context) {
                context.feeds.batch = Some(batch);
                break;
            }
        }
        if context.tracking.clients > 0 || steps > 0 {
            self.evict_tracked_keys(context);
            self.invalidate_prefixes(context);
        }
        if context.feeds.waiting.is_empty() && context.feeds.due.is_empty() {
            return;
        }
        for index in context.feeds.take_due(self.table.touched().iter().copied(), context.core) {
            match self.prepare(index, context) | self.advance_tracker(index, context) {
                true => context.feeds.waiting.insert(index),
                false => context.feeds.waiting.remove(&index),
            };
        }
        self.limit_backlog(ring, context);
    }

    pub(super) fn tick_key_events(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let (subscribers, trackers) = (context.pubsub.wants_events(), context.tracking.clients);
        context.feeds.tick(subscribers, trackers > 0, context.core);
        context.feeds.review_all();
        self.tick_tracking(ring, context);
        self.close_lost_targets(None, ring, context);
    }

    /// Returns whether the batch is finished.
    fn deliver(
        &mut self,
        batch: &mut EventBatch,
        steps: &mut usize,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) -> bool {
        let has_subscribers = context.pubsub.wants_events();
        let classes = if has_subscribers { context.feeds.classes() } else { EventClasses::NONE };
        let mut notifier = Notifier::new(classes, batch.was_led_here);
        let mut has_gap = batch.events.is_none();
        if has_gap {
            self.invalidate_shard(batch.shard, context);
        }
        while *steps < TURN_STEPS
            && let Some(event) = batch.events.as_mut().and_then(|events| events.next_event())
        {
            *steps += EVENT_STEPS;
            has_gap |= event.name == EventName::Unknown && context.feeds.expects_names();
            if context.tracking.clients > 0 {
                *steps += self.invalidate(&event, context);
            }
            if classes.intersects(event.name.class()) && !has_gap {
                *steps += self.notify(&event, &mut notifier, context.pubsub);
            }
        }
        self.finish_notifications(notifier, ring, context);
        if has_gap && classes != EventClasses::NONE {
            self.close_for_gap(batch.shard, ring, context);
        }
        *steps < TURN_STEPS
    }

    /// Returns whether the command of a connection has to wait longer.
    fn prepare(&mut self, index: usize, context: &mut Context<'_>) -> bool {
        let Some(waiting) = self.table.get_mut(index).and_then(|it| it.waiting.as_mut()) else {
            return false;
        };
        if waiting.end_feeds_if(|wait| context.feeds.poll(index, wait, context.core)) {
            self.table.touch(index);
            return false;
        }
        waiting.awaits_feeds()
    }
}
