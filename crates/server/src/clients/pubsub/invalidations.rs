//! Sends invalidations to their tracker, or to the *target* of its `REDIRECT`. A target on another
//! core gets them through the broadcast.

use coracle_engine::{CoreAddr, Reply};
use coracle_net::resp::{self, Protocol};
use coracle_ring::Ring;

use super::delivery::Reason;
use super::queries::answer_of;
use super::{PubSub, Waiter};
use crate::broadcast::{Item, Kind, strings};
use crate::clients::{Clients, Context};

/// Asks for the connection with an id, and makes it a target.
pub(super) const FIND: &[u8] = b"client|target";
/// An id, and an invalidation for that target.
pub(super) const INVALIDATE: &[u8] = b"client|invalidate";

impl PubSub {
    /// Searches the target for the held command of the client with this slot and id.
    pub(in crate::clients) fn find_target(&mut self, target: u64, client: (usize, u64)) {
        let body = answer_of([FIND, &target.to_le_bytes()].into_iter());
        self.share(Kind::Query, body, Waiter::TargetSearch(client));
    }

    /// Whether there is room for an invalidation to this target.
    pub(in crate::clients) fn can_send_to(&self, target: Option<u64>) -> bool {
        target.is_none_or(|id| self.targets.contains_key(&id) || self.has_room())
    }
}

impl Clients {
    /// Sends an encoded list of keys, or none for all, for the tracker with this slot and id.
    pub(in crate::clients) fn send_invalidation(
        &mut self,
        client: (usize, u64),
        target: Option<u64>,
        keys: &[u8],
        pubsub: &mut PubSub,
    ) {
        match target.map(|id| (id, pubsub.targets.get(&id))) {
            None => self.push_invalidation(client.0, keys, false, pubsub),
            Some((_, Some(&(slot, _)))) => self.push_invalidation(slot, keys, true, pubsub),
            Some((target, None)) => {
                let body = answer_of([INVALIDATE, &target.to_le_bytes(), keys].into_iter());
                pubsub.share(Kind::Message, body, Waiter::Redirect(client, target));
            }
        }
    }

    /// Executes one of the two items. The answer is empty unless the target is on this core.
    pub(super) fn answer_for_target(&mut self, item: &Item, pubsub: &mut PubSub) -> Vec<u8> {
        let mut words = strings(item.body()).skip(1);
        let id = words.next().and_then(|it| it.try_into().ok()).map_or(0, u64::from_le_bytes);
        if let Some(keys) = words.next() {
            let Some(&(slot, _)) = pubsub.targets.get(&id) else { return Vec::new() };
            self.push_invalidation(slot, keys, true, pubsub);
        } else {
            let Some(target) = self.table.iter().find(|it| it.state.id == id) else {
                return Vec::new();
            };
            let (slot, senders) = pubsub.targets.entry(id).or_default();
            *slot = target.slot();
            senders.insert(item.sender());
        }
        vec![1]
    }

    /// Tells a tracker that an invalidation has not reached its target.
    pub(super) fn report_broken(
        &mut self,
        (index, id): (usize, u64),
        target: u64,
        pubsub: &PubSub,
    ) {
        let Some(connection) = self.table.get_mut(index).filter(|it| it.state.id == id) else {
            return;
        };
        let tracker = connection.state.tracker.as_mut();
        let Some(tracker) = tracker.filter(|it| it.options.redirect == Some(target)) else {
            return;
        };
        tracker.is_redirect_broken = true;
        if connection.state.protocol == Protocol::Resp3 && !connection.life.is_closing() {
            let name = Reply::Bulk(b"tracking-redir-broken".to_vec());
            let push = Reply::Array(vec![name, Reply::Integer(target.cast_signed())]);
            connection.push_confirmations(&[push], &pubsub.backlog);
            self.table.touch(index);
        }
    }

    /// Closes the targets of trackers on a core that is silent, or whose items were `lost`. Their
    /// clients then drop their caches.
    pub(in crate::clients) fn close_lost_targets(
        &mut self,
        lost: Option<CoreAddr>,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        let is_lost = |&core: &CoreAddr| lost == Some(core) || !context.core.is_reachable(core);
        let targets = context.pubsub.targets.values().filter(|it| it.1.iter().any(is_lost));
        let slots = targets.map(|&(slot, _)| slot).collect();
        self.close_subscribers(slots, Reason::Lost, ring, context);
    }

    fn push_invalidation(&mut self, index: usize, keys: &[u8], is_target: bool, pubsub: &PubSub) {
        let connection = self.table.get_mut(index).expect("a target is open");
        let (protocol, is_subscriber) =
            (connection.state.protocol, connection.state.subscriptions.any());
        let head: &[&[u8]] = match protocol {
            _ if connection.life.is_closing() => return,
            Protocol::Resp3 => &[b"invalidate"],
            Protocol::Resp2 if is_target && is_subscriber => &[b"message", b"__redis__:invalidate"],
            // It could not tell a message from a reply.
            Protocol::Resp2 => return,
        };
        let mut bytes = Vec::with_capacity(keys.len() + 64);
        resp::encode_push_head(head.len() + 1, protocol, &mut bytes);
        head.iter().for_each(|string| resp::encode_bulk(string, &mut bytes));
        match keys {
            [] => resp::encode_reply(&Reply::Null, protocol, &mut bytes),
            _ => bytes.extend_from_slice(keys),
        }
        connection.push_message(&pubsub.backlog.piece(&bytes));
        self.table.touch(index);
    }
}
