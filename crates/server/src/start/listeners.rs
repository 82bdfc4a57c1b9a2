//! The listening sockets of a core, and the admin port of the node.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::time::Instant;

use coracle_engine::CoreAddr;
use coracle_ring::{ListenerId, Ring};
use coracle_setup::config::Config;
use coracle_setup::fatal::Fatal;
use coracle_setup::preflight::{PORTS_MAX, explain_bind, retry_in_use};
use socket2::SockRef;

use crate::keepalive::{CLIENT_IDLE, PEER_IDLE, set_keepalive};
use crate::ring_key::{Kind, key};
use crate::shared::Shared;

/// Connections the kernel may hold before they are accepted.
const BACKLOG: u32 = 1024;

/// Opens the ports of a core.
pub(super) fn listen(
    ring: &mut Ring,
    shared: &Shared,
    me: CoreAddr,
) -> Result<Vec<ListenerId>, Fatal> {
    let mut listeners = Vec::new();
    let deadline = Instant::now() + PORTS_MAX;
    let node = shared.config.me();
    let ports = [
        (Kind::PlainListener, "clients (plain)", node.plain_port, true),
        (Kind::CoreListener, "clients of one core", node.core_port + me.core.0, false),
        (Kind::PeerListener, "peers", node.peer_port + me.core.0, false),
    ];
    for (kind, what, port, shared_port) in ports {
        for &ip in &shared.config.bind {
            let address = SocketAddr::new(ip, port);
            let listener = retry_in_use(deadline, || open_port(kind, address, shared_port))
                .map_err(|error| explain_bind(&address.to_string(), what, &error))?;
            listeners.push(ring.listen(key(kind, 0), listener));
        }
    }
    Ok(listeners)
}

/// Opens the admin port on each address of the node, if it has one.
pub(super) fn listen_for_admin(config: &Config) -> Result<Vec<TcpListener>, Fatal> {
    let Some(port) = config.admin_port else { return Ok(Vec::new()) };
    listen_on(config, port, "/metrics and /health")
}

/// Opens a port that no core serves, on each address of the node.
pub(super) fn listen_on(config: &Config, port: u16, what: &str) -> Result<Vec<TcpListener>, Fatal> {
    let deadline = Instant::now() + PORTS_MAX;
    let open = |address: SocketAddr| {
        retry_in_use(deadline, || coracle_ring::listener(address, false, BACKLOG))
            .map(TcpListener::from)
            .map_err(|error| explain_bind(&address.to_string(), what, &error))
    };
    config.bind.iter().map(|&ip| open(SocketAddr::new(ip, port))).collect()
}

/// Opens a port. Accepted connections inherit the options that are set here. The sizes of their
/// buffers are not set: the system adapts them to the speed and the distance of each link, but
/// stops doing so once a size is set, and limits that to some 0.4 MB on most machines.
fn open_port(kind: Kind, address: SocketAddr, is_shared: bool) -> io::Result<OwnedFd> {
    let listener = coracle_ring::listener(address, is_shared, BACKLOG)?;
    let idle = if kind == Kind::PeerListener { PEER_IDLE } else { CLIENT_IDLE };
    if let Err(error) = set_keepalive(&SockRef::from(&listener), idle) {
        tracing::warn!(target: "net", %error, "cannot set up connections");
    }
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use super::*;

    /// Sizes of both buffers of a connection that a listener has accepted.
    fn buffers_of(listener: &TcpListener) -> (usize, usize) {
        let address = listener.local_addr().expect("bound");
        let _dialler = TcpStream::connect(address).expect("it listens");
        let (accepted, _) = listener.accept().expect("just dialled");
        let socket = SockRef::from(&accepted);
        let (received, sent) = (socket.recv_buffer_size(), socket.send_buffer_size());
        (received.expect("an option"), sent.expect("an option"))
    }

    /// The system does not adapt the buffers of a socket whose size was set (Linux, tcp(7)), which
    /// costs speed with every millisecond between two nodes.
    #[test]
    fn buffers_are_left_to_the_system() {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let untouched = buffers_of(&TcpListener::bind(any).expect("a port"));
        for kind in [Kind::PlainListener, Kind::CoreListener, Kind::PeerListener] {
            let listener = TcpListener::from(open_port(kind, any, false).expect("a port"));
            assert_eq!(buffers_of(&listener), untouched, "{kind:?}");
        }
    }
}
