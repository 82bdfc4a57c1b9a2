//! A proxy that records what passes it, as somebody who listens on the network would.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use super::CANARY;
use crate::common::{Cluster, Node};

/// The address at which nodes and clients look for each node. It has the node's own ports.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// What has passed on one kind of port.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    pub(super) bytes: usize,
    /// Pieces of the traffic that had [`CANARY`] in them.
    pub(super) canaries: usize,
}

pub(super) struct Recorder {
    of_clients: Arc<Mutex<Seen>>,
    of_peers: Arc<Mutex<Seen>>,
}

impl Recorder {
    /// Steps in front of all nodes of a cluster with one core each, before they are started.
    pub(super) fn before(cluster: &mut Cluster) -> Self {
        let recorder = Self { of_clients: Arc::default(), of_peers: Arc::default() };
        let count = cluster.nodes.len() as u32;
        for node in &mut cluster.nodes {
            (1..=count).for_each(|id| node.look_for(id, &HOST.to_string()));
            listen(node.ports.plain, &recorder.of_clients);
            listen(node.ports.peer, &recorder.of_peers);
        }
        recorder
    }

    /// The address at which clients reach a node through it.
    pub(super) fn address(node: &Node) -> SocketAddr {
        (HOST, node.ports.plain).into()
    }

    /// What clients and what peers have exchanged since the last call.
    pub(super) fn take(&self) -> [Seen; 2] {
        [&self.of_clients, &self.of_peers].map(|it| std::mem::take(&mut *it.lock().expect("lock")))
    }
}

fn listen(port: u16, seen: &Arc<Mutex<Seen>>) {
    let (listener, seen) = (TcpListener::bind((HOST, port)).expect("bind"), Arc::clone(seen));
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { continue };
            for (from, to) in [(&near, &far), (&far, &near)] {
                let [from, to] = [from, to].map(|it| it.try_clone().expect("a free descriptor"));
                let seen = Arc::clone(&seen);
                thread::spawn(move || relay(from, to, &seen));
            }
        }
    });
}

fn relay(mut from: TcpStream, mut to: TcpStream, seen: &Mutex<Seen>) {
    let _ = to.set_nodelay(true);
    // The end of each piece stays, because the word may lie across two.
    let (mut window, mut piece) = (Vec::new(), vec![0; 64 << 10]);
    while let Ok(count @ 1..) = from.read(&mut piece) {
        window.drain(..window.len().saturating_sub(CANARY.len() - 1));
        window.extend_from_slice(&piece[..count]);
        let has_canary = memchr::memmem::find(&window, CANARY.as_bytes()).is_some();
        let mut seen = seen.lock().expect("lock");
        (seen.bytes, seen.canaries) = (seen.bytes + count, seen.canaries + usize::from(has_canary));
        drop(seen);
        if to.write_all(&piece[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}
