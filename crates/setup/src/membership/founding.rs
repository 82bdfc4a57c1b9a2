//! Guards the founding (bootstrap) of a cluster by a node with an empty directory.
//!
//! A founder that has lost its disk looks like one that starts for the first time. Other founders
//! refuse it, but a sole founder needs nobody's consent, and would serve as a new, empty cluster.
//! So it first listens for nodes that still dial it.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use coracle_control::{Configuration, NodeState};
use coracle_engine::ClusterMap;
use coracle_net::frame::{self, Challenge, Decoder, FrameBuf, Greeting, Incoming, PROTOCOL};
use coracle_net::peers::Start;
use coracle_raft::NodeId;
use coracle_tls::{Stream, is_handshake};
use rustix::rand::{GetRandomFlags, getrandom};

use crate::config::{Config, leads_home};
use crate::data_dir::Identity;
use crate::fatal::{Exit, Fatal};
use crate::preflight::{self, PORTS_MAX, explain_bind, retry_in_use};

/// Most ticks between two attempts to dial a node.
pub const REDIAL_TICKS_MAX: u32 = 40;
/// The same for a sole founder on the same machine, so that a first start there is quick.
const LOCAL_REDIAL_TICKS_MAX: u32 = 4;
/// Longest that a sole founder listens, however long ticks are.
const LISTEN_MAX: Duration = Duration::from_secs(5);
/// Longest handshake of one caller.
const HANDSHAKE_MAX: Duration = Duration::from_millis(500);
const ACCEPT_PAUSE: Duration = Duration::from_millis(5);

/// A node that knows this one, and the start that it knows if it tells.
type FormerPeer = (NodeId, Option<Start>);

/// Most ticks between two attempts to dial this node.
pub fn redial_ticks_max(map: &ClusterMap, node: NodeId) -> u32 {
    let is_local = map.node(node).is_some_and(|it| leads_home(&it.host));
    if is_local && map.founders().data == [node.get()] {
        LOCAL_REDIAL_TICKS_MAX
    } else {
        REDIAL_TICKS_MAX
    }
}

/// Whether `ctl init` would still add nodes: a sole founder is the only one that has ever been in
/// use. In any other cluster, an operator has decided which nodes are spares.
pub fn is_unfinished(configuration: &Configuration) -> bool {
    let is_first = |id: &u32| configuration.founders.data == [*id];
    configuration.removed.is_empty()
        && !configuration.has_manual_sets
        && configuration.nodes.iter().all(|(id, it)| is_first(id) || it.state == NodeState::Spare)
}

/// Checks the start of a node that has no configuration. `found` is the identity of its directory.
pub(super) fn check(config: &Config, found: Option<&Identity>) -> Result<(), Fatal> {
    let (is_alone, may_found) = (config.map.nodes().len() == 1, config.values().allow_founding);
    // A replacement takes part in nothing until it has heard from the cluster.
    if !config.replaces_disk.is_empty() || (may_found && !is_alone) {
        return Ok(());
    }
    if !found.map_or(Ok(true), |found| found.is_unused(&config.data_dir))? {
        return Ok(());
    }
    let (cause, start) = if may_found {
        let Some((peer, start)) = listen(config)? else { return Ok(()) };
        (format!("node {} of a cluster of this name is dialling it", peer.get()), start)
    } else {
        ("`allow_founding` is false".to_owned(), None)
    };
    let disk = start.map_or("DISK".to_owned(), |start| format!("{:016x}", start.disk));
    let anew = if may_found { "stop the old nodes" } else { "set `allow_founding`" };
    Err(Fatal::new(
        Exit::WrongIdentity,
        format!("{} holds no data, and this node founds no new cluster", config.data_dir.display()),
        cause,
        format!(
            "give it its own data directory back; if that is lost for good, start it with --join \
             HOST:PORT of a running node and --replaces-disk {disk}; for a new cluster, {anew}"
        ),
    ))
}

/// Listens on the first peer port for longer than peers wait between two attempts.
fn listen(config: &Config) -> Result<Option<FormerPeer>, Fatal> {
    preflight::ports(config, PORTS_MAX)?;
    let open = |address| {
        let listener = TcpListener::from(coracle_ring::listener(address, false, 128)?);
        listener.set_nonblocking(true).map(|()| listener)
    };
    let mut listeners = Vec::new();
    for &ip in &config.bind {
        let own = SocketAddr::new(ip, config.me().peer_port);
        let listener = retry_in_use(Instant::now() + PORTS_MAX, || open(own));
        listeners.push(listener.map_err(|error| explain_bind(&own.to_string(), "peers", &error))?);
    }
    let is_quick = leads_home(&config.me().host);
    let ticks = if is_quick { LOCAL_REDIAL_TICKS_MAX * 3 } else { REDIAL_TICKS_MAX * 3 / 2 };
    let tick = Duration::from_millis(config.values().raft_tick_ms.into());
    let end = Instant::now() + (tick * ticks).min(LISTEN_MAX);
    while Instant::now() < end {
        for (stream, _) in listeners.iter().filter_map(|listener| listener.accept().ok()) {
            // What fails in a handshake is no peer, or one that will dial again.
            if let Ok(Some(peer)) = shake_hands(stream, config) {
                return Ok(Some(peer));
            }
        }
        std::thread::sleep(ACCEPT_PAUSE);
    }
    Ok(None)
}

/// Answers a caller until it has proven that it is of a cluster with this name and secret.
fn shake_hands(socket: TcpStream, config: &Config) -> io::Result<Option<FormerPeer>> {
    let (end, security) = (Instant::now() + HANDSHAKE_MAX, config.security.current());
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(HANDSHAKE_MAX))?;
    let mut first = [0];
    socket.peek(&mut first)?;
    let mut stream = match &security.for_peers {
        Some(peers) if is_handshake(&first) => peers.accept(socket)?,
        _ => Stream::from(socket),
    };
    let (mut decoder, mut buffer) = (Decoder::new(), [0; 4096]);
    let mut next = |stream: &mut Stream| loop {
        if let Some(frame) = decoder.next().map_err(io::Error::other)? {
            return Ok(frame);
        }
        match stream.read(&mut buffer)? {
            count if count > 0 && Instant::now() < end => decoder.push(&buffer[..count]),
            _ => return Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        }
    };
    let Incoming::Hello(hello) = next(&mut stream)? else { return Ok(None) };
    // Without a table, the id that this node had is lost with its disk.
    let is_meant = hello.to.node == config.id || !config.has_table();
    if hello.cluster_id != config.cluster_id() || !is_meant {
        return Ok(None);
    }
    let (mut challenge, mut answer) = (Challenge::default(), FrameBuf::new());
    getrandom(&mut challenge, GetRandomFlags::empty())?;
    // No start is counted before the node may run.
    let start = Start { disk: 0, count: 0, nonce: 0 };
    frame::encode_greeting(&Greeting { version: PROTOCOL, from: hello.to, start }, &mut answer);
    frame::encode_challenge(&challenge, &mut answer);
    answer.take_parts().try_for_each(|part| stream.write_all(part.bytes()))?;
    let Incoming::Proof(proof) = next(&mut stream)? else { return Ok(None) };
    let start = match next(&mut stream) {
        Ok(Incoming::Provenance(provenance)) => provenance.start,
        _ => None,
    };
    Ok(security.peer_secrets.accepts(&proof, &challenge).then_some((hello.from.node, start)))
}
