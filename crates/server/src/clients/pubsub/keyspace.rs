//! Keyspace notifications (Redis, "Keyspace notifications"). Each core makes them of its own feeds,
//! for its own subscribers: the broadcast would lose them with their sender.

use std::collections::BTreeSet;
use std::io::Write;
use std::mem;

use coracle_engine::command::queue_of_holds;
use coracle_engine::{Database, EventClasses, KeyEvent, Via};
use coracle_net::resp::{self, Protocol};
use coracle_raft::GroupId;
use coracle_ring::Ring;

use super::PubSub;
use super::delivery::{EACH_STEPS, Reason, try_pattern};
use crate::clients::connection::Connection;
use crate::clients::output::pushes::Backlog;
use crate::clients::subscriptions::Space;
use crate::clients::{Clients, Context};

/// The delivery of one batch of events.
pub(in crate::clients) struct Notifier {
    classes: EventClasses,
    /// Cluster clients subscribe at every core, so they get only what this one has led.
    is_for_core_port: bool,
    channel: Vec<u8>,
    /// Consecutive messages for one slot, which become one piece.
    run: (usize, Vec<u8>),
    /// Subscribers with a pattern that takes too long to match.
    undecided: BTreeSet<usize>,
    delivered: u64,
}

impl Notifier {
    pub(in crate::clients) fn new(classes: EventClasses, is_for_core_port: bool) -> Self {
        let (channel, run, undecided) = Default::default();
        Self { classes, is_for_core_port, channel, run, undecided, delivered: 0 }
    }
}

impl PubSub {
    /// Whether any subscription may match the channel of a notification.
    pub(in crate::clients) const fn wants_events(&self) -> bool {
        self.index.wants_events()
    }
}

impl Clients {
    /// Queues the notifications of an event; holds have none. Returns the steps that it took.
    pub(in crate::clients) fn notify(
        &mut self,
        event: &KeyEvent<'_>,
        notifier: &mut Notifier,
        PubSub { index, backlog, .. }: &PubSub,
    ) -> usize {
        let ((database, key), name) = (Database::split(event.key), event.name.text().as_bytes());
        if queue_of_holds(key).is_some() {
            return 0;
        }
        let (mut channel, mut steps) = (mem::take(&mut notifier.channel), 0);
        for (class, kind, subject, message) in [
            (EventClasses::KEYSPACE, "__keyspace@", key, name),
            (EventClasses::KEYEVENT, "__keyevent@", name, key),
        ] {
            if !notifier.classes.contains(class) {
                continue;
            }
            channel.clear();
            write!(channel, "{kind}{}__:", database.get()).expect("a vector takes all bytes");
            channel.extend_from_slice(subject);
            steps += channel.len();
            if let Some(slots) = index.of(Space::Channels).get(&channel[..]) {
                steps += self.queue(&[b"message", &channel, message], slots, notifier, backlog);
            }
            for (pattern, slots) in index.of(Space::Patterns) {
                match try_pattern(pattern, &channel, &mut steps) {
                    Some(true) => {
                        let strings = [&b"pmessage"[..], pattern, &channel, message];
                        steps += self.queue(&strings, slots, notifier, backlog);
                    }
                    Some(false) => {}
                    None => notifier.undecided.extend(slots),
                }
            }
        }
        notifier.channel = channel;
        steps
    }

    pub(in crate::clients) fn finish_notifications(
        &mut self,
        mut notifier: Notifier,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        self.end_run(&mut notifier, &context.pubsub.backlog);
        context.pubsub.delivered += notifier.delivered;
        self.close_subscribers(Vec::from_iter(notifier.undecided), Reason::Pattern, ring, context);
        self.limit_backlog(ring, context);
    }

    /// Closes the subscribers that may have missed an event of a shard.
    pub(in crate::clients) fn close_for_gap(
        &mut self,
        shard: GroupId,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        let affected = self.subscribers().filter(|it| it.state.subscriptions.may_get_events());
        let slots: Vec<_> = affected.map(Connection::slot).collect();
        let (core, shard, subscribers) = (context.me.core.0, shard.get(), slots.len());
        tracing::warn!(
            target: "net", core, shard, subscribers,
            "subscribers closed: the shard no longer knows all key events since their last one"
        );
        self.close_subscribers(slots, Reason::Lost, ring, context);
    }

    fn queue(
        &mut self,
        strings: &[&[u8]],
        slots: &BTreeSet<usize>,
        notifier: &mut Notifier,
        backlog: &Backlog,
    ) -> usize {
        let encode = |protocol, out: &mut Vec<u8>| {
            resp::encode_push_head(strings.len(), protocol, out);
            strings.iter().for_each(|string| resp::encode_bulk(string, out));
        };
        if slots.len() > 1 || !slots.contains(&notifier.run.0) {
            self.end_run(notifier, backlog);
        }
        let mut shared = [None, None];
        for &index in slots {
            let connection = self.table.get_mut(index).expect("a subscriber is open");
            let (protocol, via) = (connection.state.protocol, connection.state.via);
            if connection.life.is_closing() || (via == Via::Core && !notifier.is_for_core_port) {
                continue;
            }
            notifier.delivered += 1;
            if slots.len() == 1 {
                notifier.run.0 = index;
                encode(protocol, &mut notifier.run.1);
                continue;
            }
            let piece = shared[usize::from(protocol == Protocol::Resp3)].get_or_insert_with(|| {
                let mut bytes = Vec::new();
                encode(protocol, &mut bytes);
                backlog.piece(&bytes)
            });
            connection.push_message(piece);
            self.table.touch(index);
        }
        slots.len() * EACH_STEPS + strings.iter().map(|it| it.len()).sum::<usize>()
    }

    fn end_run(&mut self, Notifier { run: (index, bytes), .. }: &mut Notifier, backlog: &Backlog) {
        if !bytes.is_empty() {
            let connection = self.table.get_mut(*index).expect("a subscriber is open");
            connection.push_message(&backlog.piece(bytes));
            bytes.clear();
            self.table.touch(*index);
        }
    }
}
