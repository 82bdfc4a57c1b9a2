//! With `sentinel_port`, a node on the wrong side of a partition closes the plain connections that
//! it cannot serve. Libraries ask their Sentinels again only after a connection has failed, and not
//! after an error.

use std::collections::BTreeSet;
use std::net::IpAddr;

use coracle_engine::{Database, Reply, Token, Via};
use coracle_ring::Ring;

use super::stopping::is_outage;
use crate::clients::connection::Connection;
use crate::clients::state::ClientState;
use crate::clients::{Clients, Context, slot_of};

impl Clients {
    /// Closes a connection in place of a reply, if another node may have a better one. The tools of
    /// an operator get their errors.
    pub(crate) fn close_if_unserved(
        &mut self,
        (token, reply): &(Token, Reply),
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        let Some(state) = self.table.of_token(*token).map(|it| &it.state) else { return };
        if is_outage(reply) && state.via == Via::Plain && !state.is_operating() {
            self.close(slot_of(*token), ring, context);
        }
    }

    /// The database of each connection. In a split, they decide which side keeps the clients.
    pub(crate) fn databases(&self) -> impl Iterator<Item = Database> {
        self.table.iter().map(|it| it.state.selection.database())
    }

    /// The hosts whose connections have been told that this node is a replica.
    pub(crate) fn replica_clients(&self) -> BTreeSet<IpAddr> {
        let told = self.table.iter().filter(|it| it.state.was_told_replica.get());
        told.map(|it| it.state.ip).collect()
    }

    /// Closes the connections that wait for elements or messages that may never come.
    pub(crate) fn close_waiting(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let is_accepted = |addr| context.peers.reaches(addr);
        let reached: Vec<_> = Database::colocated()
            .filter(|&it| context.core.reaches_database(it, is_accepted))
            .collect();
        let is_reached = |state: &ClientState| reached.contains(&state.selection.database());
        for index in 0..self.table.slot_count() {
            if let Some(Connection { state, blocking, .. }) = self.table.get(index)
                && state.via == Via::Plain
                && (state.subscriptions.any() || (blocking.is_blocked() && !is_reached(state)))
            {
                self.close(index, ring, context);
            }
        }
    }
}
