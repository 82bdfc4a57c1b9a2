//! TCP keepalive: how long a connection may be silent before the system probes its other end.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// Idle time before the first probe on a link between two nodes.
pub(super) const PEER_IDLE: Duration = Duration::from_secs(5);
/// Idle time before the first probe on a client connection.
pub(super) const CLIENT_IDLE: Duration = Duration::from_secs(300);

/// Makes the system probe the other end after `idle`, and close the connection if there is no
/// answer within the same time again: a machine that loses its power or its network closes nothing.
pub(super) fn set_keepalive(socket: &SockRef<'_>, idle: Duration) -> io::Result<()> {
    let probes = TcpKeepalive::new().with_time(idle).with_interval(idle / 3).with_retries(3);
    socket.set_tcp_keepalive(&probes)
}
