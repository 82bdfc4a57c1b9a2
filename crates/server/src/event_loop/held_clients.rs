//! Connections that arrive while the node waits for the newest users, or before its peers have
//! said what they know about its disk.

use std::os::fd::OwnedFd;

use coracle_net::rollback::Standing;

use crate::copies::Freshness;
use crate::ring_key::Kind;
use crate::shared::Shared;

/// Connections that one core holds; further ones are closed.
const HELD_MAX: usize = 4096;

/// What one core does about such connections.
#[derive(Default)]
pub(super) struct HeldClients {
    /// Nothing has been read from them.
    held: Vec<(Kind, OwnedFd)>,
}

impl HeldClients {
    /// Returns the connection if it may be served now. A node that is refused closes it.
    pub(super) fn admit(
        &mut self,
        kind: Kind,
        fd: OwnedFd,
        standing: Standing,
        freshness: Freshness,
        shared: &Shared,
    ) -> Option<OwnedFd> {
        let is_client = matches!(kind, Kind::PlainListener | Kind::CoreListener);
        if !is_client || (standing >= Standing::Alone && !shared.holds_logins(freshness)) {
            return Some(fd);
        }
        let room = shared.client_limit.room().div_ceil(shared.config.cores.len());
        if self.held.len() < HELD_MAX.min(room) && standing != Standing::Refused {
            self.held.push((kind, fd));
        }
        None
    }

    /// The connections that need not wait any longer.
    pub(super) fn release(
        &mut self,
        standing: Standing,
        freshness: Freshness,
        shared: &Shared,
    ) -> Vec<(Kind, OwnedFd)> {
        let waits = standing == Standing::Asking || shared.holds_logins(freshness);
        if waits { Vec::new() } else { std::mem::take(&mut self.held) }
    }
}
