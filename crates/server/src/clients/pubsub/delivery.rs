//! Handles what the cores have broadcast: hands messages to subscribers, answers queries, and
//! closes subscribers that are too slow or have missed a message.
//!
//! The work of a turn is limited, and a message may take several turns. It is acknowledged only
//! then, so a busy core slows the publishers down instead of delaying its other work.

use std::collections::BTreeSet;

use coracle_engine::command::matches_pattern;
use coracle_engine::{CoreAddr, Publication, Token};
use coracle_net::resp::{self, Protocol};
use coracle_ring::Ring;

use super::fragments::FRAGMENT;
use super::invalidations::{FIND, INVALIDATE};
use super::queries::{self, answer_of};
use super::script_messages::ScriptMessage;
use super::{Delivery, PubSub, dismissals, kills, pause, script_queries, sharing};
use crate::admin;
use crate::broadcast::{Event, Item, strings};
use crate::clients::connection::Connection;
use crate::clients::output::pushes::Backlog;
use crate::clients::subscriptions::{Name, Space};
use crate::clients::{Clients, Context};

/// The work of one turn, about a millisecond. A step is one of pattern matching, or a copied byte.
const TURN_STEPS: usize = 1 << 20;
/// The steps that it counts for to take an item or a pattern, or to queue a message.
pub(super) const EACH_STEPS: usize = 128;
/// Matching may take this many steps for each byte of pattern and channel. Ordinary patterns take
/// two or three, but the worst ones take the product of both lengths.
const MATCH_STEPS_PER_BYTE: usize = 64;
/// A longer message is a piece of its own, so that it is not copied for each pattern.
const JOINED_BYTES_MAX: usize = 512;

/// Why a subscriber is closed.
#[derive(Clone, Copy)]
pub(super) enum Reason {
    Slow,
    Lost,
    Pattern,
}

impl Clients {
    /// The pub/sub work of one turn.
    pub(crate) fn run_pubsub(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        script_queries::begin(context);
        if !context.pubsub.has_work() && context.pubsub.held.is_empty() {
            return;
        }
        context.pubsub.outbox.send(&mut context.pubsub.broadcast);
        let mut steps = 0;
        while steps < TURN_STEPS {
            if let Some(delivery) = context.pubsub.delivery.take() {
                self.match_patterns(delivery, &mut steps, ring, context);
                continue;
            }
            match context.pubsub.broadcast.next_event() {
                Some(Event::Item(item)) => self.take_item(item, &mut steps, ring, context),
                Some(Event::Loss(from)) => self.close_for_loss(from, ring, context),
                None => break,
            }
        }
        context.pubsub.broadcast.acknowledge();
        while let Some((waiter, answers)) = context.pubsub.broadcast.take_finished() {
            self.take_answers(waiter, &answers, context);
        }
        if context.pubsub.has_room() && !context.pubsub.is_starting() {
            std::mem::take(&mut context.pubsub.held)
                .into_iter()
                .for_each(|it| self.table.touch(it));
        }
    }

    /// Takes a script's message from the engine.
    pub(crate) fn script_published(
        &mut self,
        (token, publication): (Token, Publication),
        step: usize,
        pubsub: &mut PubSub,
    ) {
        // No reply follows for a connection that is closed.
        let Some(connection) = self.table.of_token(token) else {
            return pubsub.publish(publication);
        };
        connection.script_messages.note_sent();
        pubsub.script_messages.push_back(ScriptMessage { token, step, publication });
    }

    pub(super) fn subscribers(&self) -> impl Iterator<Item = &Connection> {
        self.table.iter().filter(|connection| connection.state.subscriptions.any())
    }

    /// Closes all subscribers, because any of them may have missed a message.
    fn close_for_loss(&mut self, from: CoreAddr, ring: &mut Ring, context: &mut Context<'_>) {
        let slots: Vec<_> = self.subscribers().map(|it| it.slot()).collect();
        if !slots.is_empty() {
            let (core, subscribers) = (context.me.core.0, slots.len());
            tracing::warn!(
                target: "net", core, %from, subscribers,
                "subscribers closed: published messages did not get here in time"
            );
        }
        self.close_subscribers(slots, Reason::Lost, ring, context);
        self.close_lost_targets(Some(from), ring, context);
    }

    /// Answers a query, or gives a message to the subscribers of its channel.
    fn take_item(
        &mut self,
        item: Item,
        steps: &mut usize,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        *steps += EACH_STEPS + item.body().len();
        let mut words = strings(item.body());
        let (name, first) = (words.next().unwrap_or_default(), words.next());
        let (space, kind) = match name {
            b"publish" => (Space::Channels, "message"),
            b"spublish" => (Space::ShardChannels, "smessage"),
            FRAGMENT => {
                context.pubsub.reassembly.add(&item);
                return context.pubsub.broadcast.answer(&item, Vec::new());
            }
            _ => {
                let args: Vec<_> = first.into_iter().chain(words).collect();
                let answer = match name {
                    pause::NAME => self.answer_pause(&args, context),
                    b"client|list" => self.list(&args, steps, context),
                    kills::NAME => {
                        *steps += self.table.slot_count();
                        kills::answer(&args, context.me.node, |it| {
                            self.execute_kill(&it, ring, context)
                        })
                    }
                    dismissals::NAME => self.dismiss(&args, context),
                    FIND | INVALIDATE => self.answer_for_target(&item, context.pubsub),
                    _ if name.starts_with(sharing::PREFIX) => sharing::answer(&item, context),
                    _ if let Some(keys) =
                        context.key_stats.answer(name, context.core, context.now) =>
                    {
                        keys
                    }
                    _ => queries::answer(name, &args, &context.pubsub.index, steps),
                };
                *steps += answer.len();
                return context.pubsub.broadcast.answer(&item, answer);
            }
        };
        let Some(fragments) = context.pubsub.reassembly.take(&item) else {
            context.pubsub.broadcast.answer(&item, Vec::new());
            return self.close_for_loss(item.sender(), ring, context);
        };
        let pubsub = &mut *context.pubsub;
        let slots = pubsub.index.of(space).get(first.unwrap_or_default());
        drop(words);
        let mut delivery =
            Delivery { item, pattern: None, fragments, long: Vec::new(), receivers: 0 };
        if let Some(slots) = slots {
            *steps += self.push(&mut delivery, &[kind.as_bytes()], slots, &pubsub.backlog);
        }
        match space {
            Space::Channels => pubsub.delivery = Some(delivery),
            _ => pubsub.finish(&delivery),
        }
        self.limit_backlog(ring, context);
    }

    /// This core's answer to `CLIENT LIST`.
    fn list(&self, options: &[&[u8]], steps: &mut usize, context: &Context<'_>) -> Vec<u8> {
        let Ok(filter) = admin::list_filter(options) else { return Vec::new() };
        *steps += self.table.slot_count();
        let selected = self.table.iter().filter(|it| filter.matches(&it.state, context.now));
        answer_of(selected.map(|it| it.line(context.now)))
    }

    /// Tries the next pattern, or ends the delivery if there is none.
    fn match_patterns(
        &mut self,
        mut delivery: Delivery,
        steps: &mut usize,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        let pubsub = &mut *context.pubsub;
        let Some((pattern, slots)) = pubsub.index.pattern_after(delivery.pattern.as_deref()) else {
            return pubsub.finish(&delivery);
        };
        let channel = strings(delivery.item.body()).nth(1).unwrap_or_default();
        let verdict = try_pattern(pattern, channel, steps);
        delivery.pattern = Some(Name::clone(pattern));
        match verdict {
            Some(true) => {
                *steps += self.push(&mut delivery, &[b"pmessage", pattern], slots, &pubsub.backlog);
                self.limit_backlog(ring, context);
            }
            Some(false) => {}
            // Whether they should get the message is not known, and none may be missed silently.
            None => {
                let slots = slots.iter().copied().collect();
                self.close_subscribers(slots, Reason::Pattern, ring, context);
            }
        }
        context.pubsub.delivery = Some(delivery);
    }

    /// Queues a message for the connections in `slots`. `prefix` are the strings before its
    /// channel. Returns the steps that it took.
    fn push(
        &mut self,
        delivery: &mut Delivery,
        prefix: &[&[u8]],
        slots: &BTreeSet<usize>,
        backlog: &Backlog,
    ) -> usize {
        let mut words = strings(delivery.item.body()).skip(1);
        let [channel, message] = [(); 2].map(|()| words.next().unwrap_or_default());
        let fragment_bytes: usize = delivery.fragments.iter().map(|it| it.bytes().len()).sum();
        let is_long = fragment_bytes + message.len() > JOINED_BYTES_MAX;
        if fragment_bytes > 0 && delivery.long.is_empty() {
            let fragments = delivery.fragments.iter().map(|it| backlog.shared_piece(it.clone()));
            delivery.long.push(backlog.piece(format!("${fragment_bytes}\r\n").as_bytes()));
            delivery.long.extend(fragments.chain([backlog.piece(b"\r\n")]));
        } else if is_long && delivery.long.is_empty() {
            let mut bytes = Vec::new();
            resp::encode_bulk(message, &mut bytes);
            delivery.long.push(backlog.piece(&bytes));
        }
        let head = |protocol| {
            let mut bytes = Vec::new();
            resp::encode_push_head(prefix.len() + 2, protocol, &mut bytes);
            let joined = prefix.iter().chain([&channel]).chain((!is_long).then_some(&message));
            joined.for_each(|string| resp::encode_bulk(string, &mut bytes));
            backlog.piece(&bytes)
        };
        let mut heads = [None, None];
        for &index in slots {
            let connection = self.table.get_mut(index).expect("a subscriber is open");
            // It would never be drained.
            if connection.life.is_closing() {
                continue;
            }
            let protocol = connection.state.protocol;
            let cached = &mut heads[usize::from(protocol == Protocol::Resp3)];
            connection.push_message(cached.get_or_insert_with(|| head(protocol)));
            delivery.long.iter().for_each(|piece| connection.push_message(piece));
            connection.output.note_long_message(fragment_bytes);
            delivery.receivers += 1;
            self.table.touch(index);
        }
        let pieces = slots.len() * delivery.long.len().max(1);
        pieces * EACH_STEPS + channel.len() + prefix.iter().map(|it| it.len()).sum::<usize>()
    }

    /// Closes the subscribers that are furthest behind while undelivered messages take too much.
    pub(in crate::clients) fn limit_backlog(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let max = context.pubsub.backlog_bytes_max;
        if context.pubsub.backlog.bytes() <= max {
            return;
        }
        let mut behind: Vec<_> =
            self.table.iter().map(|it| (it.output.message_bytes(), it.slot())).collect();
        behind.sort_unstable();
        // Well below the limit, so that the next message does not sort them again.
        while context.pubsub.backlog.bytes() > max / 4 * 3
            && let Some((1.., index)) = behind.pop()
        {
            self.close_subscribers(vec![index], Reason::Slow, ring, context);
        }
    }

    /// Closes a subscriber whose unread messages exceed the limit of one connection.
    pub(in crate::clients) fn close_slow_subscriber(
        &mut self,
        index: usize,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        self.close_subscribers(vec![index], Reason::Slow, ring, context);
    }

    pub(super) fn close_subscribers(
        &mut self,
        slots: Vec<usize>,
        reason: Reason,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        for index in slots {
            let Some(connection) = self.table.get(index) else { continue };
            let (core, client) = (context.me.core.0, &connection.state.peer);
            match reason {
                Reason::Slow => {
                    context.pubsub.closed_slow += 1;
                    let why = "it reads its messages too slowly";
                    tracing::warn!(target: "net", core, client, why, "subscriber closed");
                }
                Reason::Pattern => {
                    context.pubsub.closed_lost += 1;
                    let why = "one of its patterns takes too long to match";
                    tracing::warn!(target: "net", core, client, why, "subscriber closed");
                }
                Reason::Lost => context.pubsub.closed_lost += 1,
            }
            self.close(index, ring, context);
        }
    }
}

/// The channel of an item that is a whole message. All cores get the others, so that each which has
/// kept fragments also gets their end.
pub(super) fn channel_of(body: &[u8]) -> Option<&[u8]> {
    let mut words = strings(body);
    let (name, channel) = (words.next()?, words.next()?);
    (matches!(name, b"publish" | b"spublish") && words.count() == 1).then_some(channel)
}

/// Whether a pattern matches a channel; `None` if that takes too long to tell.
pub(super) fn try_pattern(pattern: &[u8], channel: &[u8], steps: &mut usize) -> Option<bool> {
    let allowed = MATCH_STEPS_PER_BYTE * (pattern.len() + channel.len() + 1);
    let allowed = u32::try_from(allowed).unwrap_or(u32::MAX);
    let mut fuel = allowed;
    let verdict = matches_pattern(pattern, channel, &mut fuel);
    *steps += EACH_STEPS + (allowed - fuel) as usize;
    verdict
}

impl PubSub {
    /// Tells the publisher's core how many have got a message.
    fn finish(&mut self, delivery: &Delivery) {
        self.delivered += delivery.receivers;
        let count = (delivery.receivers > 0).then(|| delivery.receivers.to_le_bytes());
        self.broadcast.answer(&delivery.item, answer_of(count.into_iter()));
    }

    /// Ends the subscriptions of a connection that is closed.
    pub(in crate::clients) fn forget(&mut self, connection: &mut Connection) {
        self.targets.remove(&connection.state.id);
        self.index.remove_all(connection.slot(), &mut connection.state.subscriptions);
    }
}
