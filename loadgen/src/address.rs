//! The address of a server, with the host by which TLS verifies it.

use std::fmt;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use coracle_dial::{endpoint, split_endpoint};

/// How long one of several addresses of a name may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where to connect. It is displayed as `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address {
    pub(crate) socket: SocketAddr,
    /// As the user or the cluster has named it.
    pub(crate) host: Arc<str>,
}

impl Address {
    /// Resolves `host:port`; of several addresses, the first that accepts a connection. The error
    /// names the endpoint.
    pub(crate) fn resolve(endpoint: &str) -> Result<Self, String> {
        let failed = |why: &dyn fmt::Display| format!("{endpoint}: {why}");
        let (host, port) =
            split_endpoint(endpoint).ok_or_else(|| failed(&"it is not of the form HOST:PORT"))?;
        let all: Vec<_> = (host, port).to_socket_addrs().map_err(|it| failed(&it))?.collect();
        let socket = choose(&all).ok_or_else(|| failed(&"the name has no address"))?;
        Ok(Self { socket, host: host.into() })
    }

    /// The address that this server names, unless its `host` has to be resolved. An empty or
    /// unspecified host means this server's (Redis documentation of CLUSTER SLOTS, "preferred
    /// endpoint").
    pub(crate) fn named(&self, host: &str, port: u16) -> Option<Self> {
        let ip = if host.is_empty() { None } else { Some(host.parse::<IpAddr>().ok()?) };
        Some(match ip.filter(|ip| !ip.is_unspecified()) {
            Some(ip) => SocketAddr::new(ip, port).into(),
            None => Self { socket: SocketAddr::new(self.socket.ip(), port), ..self.clone() },
        })
    }
}

impl From<SocketAddr> for Address {
    fn from(socket: SocketAddr) -> Self {
        Self { socket, host: socket.ip().to_string().into() }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&endpoint(&self.host, self.socket.port()))
    }
}

/// The first address that accepts a connection. Otherwise the first one, so that connecting to it
/// reports why.
fn choose(addrs: &[SocketAddr]) -> Option<SocketAddr> {
    let (&first, others) = addrs.split_first()?;
    let accepts = |addr: &&SocketAddr| TcpStream::connect_timeout(addr, PROBE_TIMEOUT).is_ok();
    let chosen = if others.is_empty() { None } else { addrs.iter().find(accepts) };
    Some(chosen.copied().unwrap_or(first))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Where `localhost` is `::1` as well, a server may listen only on the other address.
    #[test]
    fn the_address_that_accepts_is_chosen() {
        let listen = || TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (open, closed) = (listen(), listen());
        let [open_addr, closed_addr] = [&open, &closed].map(|l| l.local_addr().expect("bound"));
        drop(closed);
        assert_eq!(choose(&[closed_addr, open_addr]), Some(open_addr));
        assert_eq!(choose(&[closed_addr]), Some(closed_addr));
        assert_eq!(choose(&[closed_addr, closed_addr]), Some(closed_addr));
        assert_eq!(choose(&[]), None);
    }
}
