//! The section "Keyspace" of `INFO` on a node that lacks some shards: each core of the cluster
//! counts the keys that it leads.

use coracle_engine::{Core, Reply, Via};
use coracle_raft::GroupId;

use super::Waiter;
use super::queries::answer_of;
use crate::broadcast::Kind;
use crate::clients::connection::Connection;
use crate::clients::context::Context;

pub(super) const QUERY: &[u8] = b"node|keys";
/// Begins the last section.
const HEADING: &str = "# Keyspace\r\n";

/// Answers an `INFO` whose text has the keys of this node. It never waits for room in the
/// broadcast, since an overloaded node must still be observable.
pub(in crate::clients) fn answer_info(
    connection: &mut Connection,
    mut text: String,
    context: &mut Context<'_>,
) {
    let (map, me, pubsub) = (&context.core.config().map, context.me.node, &mut *context.pubsub);
    let is_here = |group| map.replicas(GroupId::new(group)).any(|node| node == me);
    let asks = connection.state.via == Via::Plain
        && pubsub.sharing.is_on
        && pubsub.has_room()
        && !pubsub.is_starting()
        && !(0..map.group_count()).all(is_here);
    let Some(start) = text.rfind(HEADING).filter(|_| asks) else {
        return connection.answer(Reply::Verbatim(text));
    };
    text.truncate(start + HEADING.len());
    let waiter = Waiter::KeyCounts(connection.expect_exclusive(), text);
    pubsub.share(Kind::Query, answer_of([QUERY].iter()), waiter);
}

/// For each database its number, its keys, and those that expire.
pub(super) fn answer(core: &Core) -> Vec<u8> {
    let led = core.keys_by_database().into_iter().filter(|(_, it)| it.keys_led > 0);
    let counts =
        led.map(|(number, it)| [number.get().into(), it.keys_led, it.keys_led_with_expiry]);
    answer_of(counts.map(|it| it.map(u64::to_le_bytes).concat()))
}
