//! Where the clients of a whole cluster are, so that its leaders can go there.
//!
//! Each core counts the writes of its own clients, so the counts do not depend on who leads. Reads
//! do not count: one takes a round trip at the leader too.

use coracle_raft::{GroupId, NodeId};

use crate::api::peer::PeerMessage;
use crate::core::context::Context;
use crate::core::control::message::Control;
use crate::sorted::SortedMap;

/// The recent writes of the cluster. Each interval takes a quarter off them.
#[derive(Debug, Default)]
pub(in crate::core) struct Demand {
    /// Those on the plain port of each node. Clients of the other ports follow the leaders.
    plain: SortedMap<NodeId, u64>,
    all: u64,
}

impl Demand {
    pub(in crate::core) fn add(&mut self, node: NodeId, [plain, all]: [u64; 2]) {
        let known = self.plain.get_or_default(node);
        (*known, self.all) = (known.saturating_add(plain), self.all.saturating_add(all));
    }

    /// Once per tick.
    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) {
        if !ctx.ticks.is_multiple_of(ctx.config.leads_interval_ticks.into()) {
            return;
        }
        let fade = |count: &mut u64| {
            *count -= count.div_ceil(4);
            *count > 0
        };
        self.plain.retain(|_, count| fade(count));
        fade(&mut self.all);
        let (counts, me) = (std::mem::take(&mut ctx.writes), ctx.config.addr);
        if ctx.config.map.is_whole() && counts != [0; 2] {
            self.add(me.node, counts);
            let message = PeerMessage::Control(Control::Writes(counts).encode());
            ctx.outgoing.broadcast(ctx.config.map.cores().filter(|&to| to != me), &message);
        }
    }

    /// The node that should lead a group, if its leader should not just stay.
    pub(super) fn wanted_leader(&self, ctx: &Context, id: GroupId) -> Option<NodeId> {
        let map = &ctx.config.map;
        if !map.follows_clients(id) {
            return Some(map.preferred_leader(id));
        }
        let (&node, &most) = self.plain.iter().max_by_key(|(_, count)| **count)?;
        let (most, all) = (u128::from(most), u128::from(self.all));
        // The gap between both shares keeps leaders from going to and fro.
        if most > 0 && 3 * most >= 2 * all {
            Some(node)
        } else {
            (2 * most < all && map.group_count() > 1).then(|| map.preferred_leader(id))
        }
    }
}
