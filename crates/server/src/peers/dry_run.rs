//! `KV.CONFIG ADMITS`: the checks of a handshake, without a link and without recording anything.
//!
//! A link is admitted only once the configuration has the node's address. So a node asks this way
//! before it stores one (`coracle_setup::membership`).

use coracle_engine::Reply;
use coracle_net::frame::{Challenge, Decoder, Incoming};

use super::Peers;
use super::in_link::{foreign, wrong_secret};
use crate::shared::Shared;

impl Peers {
    /// Whether this core would admit a node that sent these frames and answered at its address.
    pub(crate) fn dry_run(&self, frames: &[u8], shared: &Shared) -> Reply {
        let mut decoder = Decoder::new();
        decoder.push(frames);
        let [
            Ok(Some(Incoming::Hello(mut hello))),
            Ok(Some(Incoming::Proof(proof))),
            Ok(Some(Incoming::Provenance(provenance))),
            Ok(Some(Incoming::Layout(layout))),
        ] = std::array::from_fn(|_| decoder.next())
        else {
            return Reply::error("ERR that is no handshake; only nodes send this command");
        };
        // Any core may take a client's connection.
        hello.to.core = self.me.core;
        let (me, node, own) = (self.me.node, hello.from.node, self.map.configuration());
        let check = || {
            // A node may store its address through its own port.
            if hello.incarnations == *self.start_history {
                return Ok(());
            }
            let secrets = shared.peer_secrets();
            if !secrets.accepts(&proof, &Challenge::default()) {
                return Err(wrong_secret(&secrets).to_owned());
            }
            self.check_settings(&hello, &layout, shared)?;
            provenance.check(me, &self.start_history, own).map_err(|why| foreign(me, node, why))?;
            let refusal = self.known_starts.refusal(own, node, &hello.incarnations);
            refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
        };
        check().map_or_else(|why| Reply::Error(format!("REFUSED {why}")), |()| Reply::OK)
    }
}
