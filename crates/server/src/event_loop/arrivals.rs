//! New connections: from the listeners, through the threads for TLS if the node has any, to the
//! clients or the peers of the core.

use std::os::fd::OwnedFd;

use coracle_engine::{Via, WallMillis};
use coracle_setup::fatal::Fatal;
use coracle_tls::Session;

use super::EventLoop;
use super::mailbox::Mail;
use crate::clients::Clients;
use crate::clock::Reading;
use crate::ring_key::Kind;
use crate::shared::{Phase, Shared};
use crate::tls::{Arrival, Port};

/// Ended handshakes that are taken in one turn.
const ARRIVALS_TURN_MAX: usize = 64;
/// Handshakes that may be under way at `maxclients`, so that those clients can read the refusal.
const EXCESS_CLIENTS: usize = 32;
/// Clients beyond the limit of open files that are left alone: the reserve has that much to spare.
const SPARED_CLIENTS: usize = 16;

impl EventLoop {
    /// Gives a connection from a listener of this kind to the core whose turn it is.
    pub(super) fn deal(&mut self, kind: Kind, fd: OwnedFd, now: WallMillis) -> Result<(), Fatal> {
        let Shared { dealer, config, client_limit, .. } = &*self.shared;
        let room = || client_limit.room().saturating_sub(self.shared.clients());
        let is_dealt = matches!(kind, Kind::PlainListener) && config.cores.len() > 1;
        match is_dealt.then(|| dealer.next(config.cores.len(), room())).flatten() {
            Some(core) if core != self.me.core => {
                self.mailboxes.push_mail(self.me, core, Mail::Connection(dealer.hand_over(fd)));
                Ok(())
            }
            _ => self.accepted(kind, fd, now),
        }
    }

    /// Takes such a connection.
    pub(super) fn accepted(
        &mut self,
        kind: Kind,
        fd: OwnedFd,
        now: WallMillis,
    ) -> Result<(), Fatal> {
        let (standing, freshness) = (self.peers.standing(), self.lease.freshness);
        let Some(fd) = self.held_clients.admit(kind, fd, standing, freshness, &self.shared) else {
            return Ok(());
        };
        let config = &self.shared.config;
        let security = config.security.current();
        let port = match kind {
            Kind::PlainListener => Port::Clients(Via::Plain),
            Kind::CoreListener => Port::Clients(Via::Core),
            _ => Port::Peers,
        };
        let room = match port {
            Port::Clients(_) if security.has_tls() => {
                self.shared.client_limit.get().saturating_sub(self.shared.clients())
                    + EXCESS_CLIENTS
            }
            Port::Peers if security.for_peers.is_some() => {
                self.peers.in_links_max() * config.cores.len()
            }
            _ => return self.add(port, fd, None, now),
        };
        self.handshaker.accept(port, fd, security, room);
        Ok(())
    }

    /// Reserves files for this core's log and links, and takes them from clients if it has to.
    pub(super) fn reserve_files(&mut self, now: WallMillis) {
        let limit = &self.shared.client_limit;
        limit.reserve(
            self.me.core,
            self.storage.driver.wal().file_count(),
            self.peers.link_count(),
        );
        if self.shared.clients().saturating_sub(SPARED_CLIENTS) > limit.room() {
            self.with_clients(now, Clients::close_newest);
        }
    }

    /// Takes the connections whose handshakes have ended.
    pub(super) fn take_arrivals(&mut self, now: WallMillis) -> Result<(), Fatal> {
        for _ in 0..ARRIVALS_TURN_MAX {
            match self.handshaker.pop() {
                Some(Arrival::Accepted(port, fd, session)) => {
                    // Commands may have come with the last message of its handshake.
                    self.check_lease(&Reading::now());
                    self.add(port, fd, session.map(|it| *it), now)?;
                }
                Some(Arrival::Dialled(index, socket, result)) => {
                    self.with_peers(|peers, context| {
                        peers.secured(index, socket, result.map(|it| *it), context);
                    });
                }
                None => return Ok(()),
            }
        }
        self.again = true;
        Ok(())
    }

    fn add(
        &mut self,
        port: Port,
        fd: OwnedFd,
        session: Option<Session>,
        now: WallMillis,
    ) -> Result<(), Fatal> {
        match port {
            _ if self.shared.stop.phase() == Phase::Stopping => {}
            Port::Clients(via) => self.with_clients(now, |clients, ring, context| {
                clients.accepted(via, fd, session, ring, context);
            }),
            Port::Peers => {
                self.with_peers(|peers, context| peers.accepted(fd, session, context))?;
            }
        }
        Ok(())
    }
}
