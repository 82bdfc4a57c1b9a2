//! Checks leadership confirmation: no node gives a result before another one has heard from it
//! since the command arrived (thesis §6.4). A history shows a missing confirmation only if a new
//! leader has written in that moment. With leader leases, a read may instead arrive shortly after
//! the node was heard.

use coracle_engine::{PROMISE_MS, Reply};

use crate::event::Step;
use crate::host::Asker;
use crate::plan::MS;
use crate::world::World;

impl World {
    /// Checks a reply that a core sends to a client.
    pub(crate) fn check_confirmed(&self, host: usize, asker: &Asker, reply: &Reply) -> Step {
        let client = &self.clients[asker.client];
        let open = client.open.get(asker.step).filter(|_| client.serial == asker.serial);
        // A command on the keyspace may concern no group, and a sole voter asks nobody.
        let needs_quorum = open.is_some_and(|open| !open.call.key.is_empty())
            && !self.operators.has_shrunk
            && !matches!(reply, Reply::Error(_));
        let node = &self.nodes[self.node_of(host)];
        // A coordinator only reads for a transaction whose writes change nothing.
        let may_be_leased = node.leases.is_some_and(|leases| leases.is_on)
            && open.is_some_and(|open| !open.call.writes || client.as_one);
        let grace = if may_be_leased { PROMISE_MS * MS } else { 0 };
        if needs_quorum && node.last_heard + grace < client.arrived {
            let (addr, id) = (self.hosts[host].addr, client.id);
            let text =
                format!("{addr} answers client {id} before any other node has heard from it");
            return Err(self.failure("confirmation", text));
        }
        Ok(())
    }
}
