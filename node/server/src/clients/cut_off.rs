//! With `sentinel_port`, a node that reaches no leader closes its plain connections. Libraries ask
//! their Sentinels again only after a connection has failed, and not after an error.

use coracle_engine::{Reply, Token, Via};
use coracle_ring::Ring;
use coracle_setup::error_kind::ErrorKind;

use super::{Clients, Context, slot_of};

impl Clients {
    /// Closes a connection in place of a reply, if another node may have a better one. The tools of
    /// an operator get their errors.
    pub(crate) fn close_if_unserved(
        &mut self,
        (token, reply): &(Token, Reply),
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        let (Reply::Error(text), Some(connection)) = (reply, self.connection_of(*token)) else {
            return;
        };
        let (kind, state) = (ErrorKind::of(text), &connection.state);
        if (kind.is_retryable() || kind == ErrorKind::Uncertain)
            && state.via == Via::Plain
            && !state.last_command.starts_with("kv.")
        {
            self.close(slot_of(*token), ring, context);
        }
    }

    /// Closes the connections that wait for elements or messages.
    pub(crate) fn close_waiting(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        for index in 0..self.slots.len() {
            if let Some(state) = self.slots[index].connection.as_ref().map(|it| &it.state)
                && state.via == Via::Plain
                && (state.is_blocked || state.subscriptions.any())
            {
                self.close(index, ring, context);
            }
        }
    }
}
