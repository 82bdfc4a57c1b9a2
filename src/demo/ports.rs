//! Free loopback ports for the nodes of a demo.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::Arc;

use coracle_setup::fatal::Fatal;

/// Ports below the range from which Linux takes the local ports of outgoing connections, so that no
/// other program's connection takes one meanwhile.
const FIRST: u16 = 18_000;
const END: u16 = 32_000;
/// The usual port of Redis Sentinel.
const FIRST_SENTINEL: u16 = 26_379;

/// The ports of one node. No other demo takes them, even while the node is down.
#[derive(Clone, Debug)]
pub(super) struct Ports {
    /// Plain client port.
    pub(super) plain: u16,
    /// Client port of core 0.
    pub(super) core: u16,
    /// Peer port of core 0.
    pub(super) peer: u16,
    /// Admin port.
    pub(super) admin: u16,
    /// Sentinel port.
    pub(super) sentinel: Option<u16>,
    /// A name for each port in the abstract namespace, which is shared by exactly the processes
    /// that share ports. The kernel takes it back from a process that ends.
    claims: Vec<Arc<UnixListener>>,
}

impl Ports {
    /// A block of free ports for a node with `cores` cores, beginning at `wanted` if possible. The
    /// search starts at a place that differs from process to process.
    pub(super) fn choose(cores: u16, wanted: Option<u16>) -> Result<Self, Fatal> {
        let width = 2 + 2 * cores;
        let blocks = (FIRST..END - width).step_by(width.into());
        let start = std::process::id() as usize % blocks.len().max(1);
        let others = blocks.clone().cycle().skip(start).take(blocks.len());
        let wanted = wanted.filter(|plain| (FIRST..END).contains(plain));
        let free = wanted.into_iter().chain(others).find_map(|plain| {
            let claims = (plain..plain + width).map(claim).collect::<Result<_, _>>().ok()?;
            let (core, peer, admin) = (plain + 1, plain + 1 + cores, plain + width - 1);
            Some(Self { plain, core, peer, admin, sentinel: None, claims })
        });
        free.ok_or_else(|| {
            Fatal::failed(
                "there are not enough free ports for the nodes",
                format!("each needs {width} ports in a row between {FIRST} and {END}"),
                "use fewer nodes or cores",
            )
        })
    }

    /// Adds a Sentinel port if it `is_wanted`. It is outside the block, so a kept demo keeps that.
    pub(super) fn with_sentinel(mut self, is_wanted: bool) -> Self {
        let free = || (FIRST_SENTINEL..END).find_map(|port| Some((port, claim(port).ok()?)));
        if let Some((port, claim)) = is_wanted.then(free).flatten() {
            self.sentinel = Some(port);
            self.claims.push(claim);
        }
        self
    }
}

fn claim(port: u16) -> io::Result<Arc<UnixListener>> {
    let name = SocketAddr::from_abstract_name(format!("coracle-demo-port-{port}"))?;
    let claim = UnixListener::bind_addr(&name)?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok(claim.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Blocks do not overlap and are free; a used port is skipped.
    #[test]
    fn blocks_are_free_and_apart() {
        let first = Ports::choose(2, None).expect("free ports");
        let plain = first.plain;
        assert_eq!((first.core, first.peer), (plain + 1, plain + 3));
        let second = Ports::choose(2, Some(plain + 4)).expect("free ports");
        assert!(second.plain.abs_diff(plain) >= 5, "{first:?} {second:?}");
        let _held = TcpListener::bind((Ipv4Addr::LOCALHOST, first.core)).expect("was free");
        drop(first);
        assert_ne!(Ports::choose(2, Some(plain)).expect("free ports").plain, plain);
    }
}
