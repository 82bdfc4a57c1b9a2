//! Turns events into invalidations, and sends those behind the replies that they must follow.

use coracle_engine::{Database, EventName, KeyEvent, Reply, Token};
use coracle_raft::GroupId;
use coracle_ring::Ring;

use super::commands::{self, PATIENCE_MS};
use super::options::Mode;
use crate::clients::{Clients, Context};

/// The steps that an invalidation counts for beside its key.
const EACH_STEPS: usize = 256;
/// Keys that are evicted in one turn: more than its commands usually add.
const EVICTIONS_MAX: usize = 16_384;
/// Each shard reports a flush. One invalidation follows the last report, or after this time.
const FLUSH_MS: u64 = 100;
/// Keys of one invalidation for a prefix, so that it fits into the broadcast.
const NAMES_MAX: usize = 128;

impl Clients {
    /// Takes the keys that scripts have read, ahead of their replies.
    pub(crate) fn take_script_reads(
        &mut self,
        (token, keys): (Token, Vec<Box<[u8]>>),
        context: &mut Context<'_>,
    ) {
        if let Some(connection) = self.table.of_token(token) {
            commands::take_script_reads(connection, (token, &keys), context);
        }
    }

    /// Returns the steps that it took.
    pub(in crate::clients) fn invalidate(
        &mut self,
        event: &KeyEvent<'_>,
        context: &mut Context<'_>,
    ) -> usize {
        if event.name == EventName::Flush {
            let (reports, _) = context.tracking.flush.get_or_insert((0, context.feeds.now_ms()));
            *reports += 1;
            if *reports >= context.feeds.tracked().len() {
                self.invalidate_all(context);
            }
            return 0;
        }
        let trackers = context.tracking.note_change(Database::split(event.key).1, event.writer)
            + self.invalidate_key(event.key, Some(event.writer), context);
        trackers * (EACH_STEPS + event.key.len())
    }

    /// Queues this turn's changes for the trackers of their prefixes.
    pub(in crate::clients) fn invalidate_prefixes(&mut self, context: &mut Context<'_>) {
        for (prefix, changed) in std::mem::take(&mut context.tracking.changed) {
            for &index in context.tracking.prefixes.get(&prefix).into_iter().flatten() {
                let state = &mut self.table.get_mut(index).expect("it is open").state;
                let tracker = state.tracker.as_mut().expect("it has prefixes");
                let names = changed.iter().filter(|it| !tracker.ignores(*it.1)).map(|it| &**it.0);
                // Unlike a key that it has read, the user may have no right to know the name.
                let may_read = |name: &&[u8]| state.user.user().is_some_and(|it| it.may_read(name));
                for names in Vec::from_iter(names.filter(may_read)).chunks(NAMES_MAX) {
                    tracker.invalidate(names, context.feeds.now_ms());
                }
                context.feeds.due.insert(index);
            }
        }
    }

    /// Handles a shard whose changes are unknown.
    pub(in crate::clients) fn invalidate_shard(
        &mut self,
        shard: GroupId,
        context: &mut Context<'_>,
    ) {
        if context.tracking.shards.contains(&shard) || !context.tracking.prefixes.is_empty() {
            self.invalidate_all(context);
        }
    }

    /// Keeps the table within its limits.
    pub(in crate::clients) fn evict_tracked_keys(&mut self, context: &mut Context<'_>) {
        let core_count = usize::from(context.core.config().core_count());
        let count_max = context.shared.settings.tracking_keys_max().div_ceil(core_count);
        for _ in 0..EVICTIONS_MAX {
            let Some(key) = context.tracking.excess(count_max) else { return };
            self.invalidate_key(&key, None, context);
        }
    }

    /// Goes on with what a tracker waits for. Returns whether anything is left.
    pub(in crate::clients) fn advance_tracker(
        &mut self,
        index: usize,
        context: &mut Context<'_>,
    ) -> bool {
        self.release_own_writes(index, context);
        self.send_invalidations(index, false, context);
        let Some(connection) = self.table.get_mut(index) else { return false };
        let Some(tracker) = &mut connection.state.tracker else { return false };
        while tracker
            .scripts
            .pop_front_if(|it| it.0 < connection.replies.first_sequence())
            .is_some()
        {}
        let parked =
            tracker.parked.take_if(|it| context.feeds.poll(index, &mut it.1, context.core));
        let is_waiting = tracker.is_waiting();
        // Nothing tells of the end of these two, which is near.
        let is_held_up = context.tracking.flush.is_some()
            || !context.pubsub.can_send_to(tracker.options.redirect);
        context.feeds.due.extend((is_waiting && is_held_up).then_some(index));
        if let Some((request, _)) = parked {
            match commands::is_stopped(connection, &request) {
                true => self.reply(request.token, Reply::stopped(), context),
                false => commands::begin(connection, request, context),
            }
            self.table.touch(index);
        }
        is_waiting
    }

    pub(in crate::clients) fn tick_tracking(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let Context { tracking, feeds, core, .. } = &*context;
        let is_stale = |shard| !feeds.covers(shard, core);
        let loses_prefixes = !tracking.prefixes.is_empty() && feeds.tracked().any(is_stale);
        if loses_prefixes
            || tracking.shards.iter().any(|&it| tracking.clients == 0 || is_stale(it))
            || tracking.flush.is_some_and(|(_, since_ms)| since_ms + FLUSH_MS <= feeds.now_ms())
        {
            self.invalidate_all(context);
        }
        // Their clients would fill their caches again, and no read tells this core of that.
        for index in (0..self.table.slot_count()).take_while(|_| loses_prefixes) {
            let Some(state) = self.table.get(index).map(|it| &it.state) else {
                continue;
            };
            if state.tracker.as_ref().is_some_and(|it| it.options.mode == Mode::Broadcast) {
                let (core, client) = (context.me.core.0, &state.peer);
                let why = "it tracks prefixes, and a shard does not answer";
                tracing::warn!(target: "net", core, client, why, "client closed");
                self.send_invalidations(index, true, context);
                self.close(index, ring, context);
            }
        }
    }

    /// `writer` is `None` for an eviction. Returns the number of readers.
    fn invalidate_key(
        &mut self,
        key: &[u8],
        writer: Option<u64>,
        context: &mut Context<'_>,
    ) -> usize {
        context.tracking.retain(key, |reader| {
            let Some(connection) = self.table.get_mut(reader.slot) else {
                return false;
            };
            let tracker = connection.state.tracker.as_mut();
            let Some(tracker) = tracker.filter(|it| it.id == reader.tracker) else { return false };
            if writer.is_some_and(|writer| tracker.ignores(writer)) {
                return true;
            }
            // A read under way may see this change. The client then expects to hear of the next.
            let is_reading = reader.until > connection.replies.first_sequence();
            if !(std::mem::replace(&mut reader.is_invalidated, true) && is_reading) {
                tracker.invalidate(&[Database::split(key).1], context.feeds.now_ms());
                context.feeds.due.insert(reader.slot);
            }
            is_reading && writer.is_some()
        })
    }

    fn invalidate_all(&mut self, context: &mut Context<'_>) {
        self.offload.free(context.tracking.take_keys());
        context.tracking.flush = None;
        for connection in self.table.iter_mut() {
            if let Some(tracker) = &mut connection.state.tracker {
                tracker.invalidate(&[], context.feeds.now_ms());
                context.feeds.due.insert(connection.slot());
            }
        }
    }

    /// Lets the replies to writes go whose events have come.
    fn release_own_writes(&mut self, index: usize, context: &mut Context<'_>) {
        let Some(connection) = self.table.get_mut(index) else { return };
        let Some(mut tracker) = connection.state.tracker.take() else { return };
        let (writes, Context { feeds, core, tracking, .. }) = (&mut tracker.writes, context);
        let before = writes.len();
        for write in
            writes.iter_mut().take_while(|it| !connection.replies.is_unanswered(it.sequence))
        {
            write.wait.get_or_insert_with(|| feeds.wait_for(&write.shards, PATIENCE_MS, core));
        }
        while tracking.flush.is_none()
            && writes
                .front_mut()
                .and_then(|it| it.wait.as_mut())
                .is_some_and(|it| feeds.poll(index, it, core))
        {
            writes.pop_front();
        }
        let has_released = writes.len() < before;
        connection.state.tracker = Some(tracker);
        if has_released {
            connection.encode_replies();
            self.table.touch(index);
        }
    }

    /// `is_last`: no reply will follow.
    fn send_invalidations(&mut self, index: usize, is_last: bool, context: &mut Context<'_>) {
        while let Some(connection) = self.table.get_mut(index)
            && let Some(tracker) = &mut connection.state.tracker
            && (is_last || context.pubsub.can_send_to(tracker.options.redirect))
            && let answered = if is_last { u64::MAX } else { connection.replies.first_sequence() }
            && let Some(keys) = tracker.next_due(answered, context.feeds.now_ms())
        {
            let (client, target) = ((index, connection.state.id), tracker.options.redirect);
            self.send_invalidation(client, target, &keys, context.pubsub);
        }
    }
}
