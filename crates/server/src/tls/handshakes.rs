//! Handshakes. A core hands a new socket to a thread, which finds out whether the other side speaks
//! TLS, and gives the socket back ready for commands or frames. So no core computes a signature,
//! and none knows a connection that is half set up.
//!
//! Peers have their own thread, so that no storm of clients keeps a node from its cluster.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coracle_engine::Via;
use coracle_net::frame::{self, FrameBuf, RefusalKind};
use coracle_ring::{SocketId, Waker};
use coracle_setup::error_kind::TLS_REQUIRED;
use coracle_setup::security::{PeerTls, Requirement, Security};
use coracle_tls::{Acceptor, Peers, Session, explain_io, is_handshake};
use crossbeam::queue::ArrayQueue;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector, server};

use super::stats::TlsStats;
use crate::mutex::lock;
use crate::notices::Notices;

/// Handshakes that one thread has under way. Another one ends the oldest: refusing the new one
/// instead would let a few silent connections keep everybody out.
const PENDING_MAX: usize = 2048;
/// Longest handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// A TLS client speaks first. One that is silent for so long counts as a client of plain text, such
/// as a connection pool.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long the input of a refused connection is dropped. Closing with unread input would reset the
/// connection, which discards the explanation.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The kind of port that has accepted a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Clients(Via),
    Peers,
}

/// The end of a handshake. A session may hold plain text that came with its last message.
pub(crate) enum Arrival {
    /// An accepted connection, with its session unless it speaks plain text.
    Accepted(Port, OwnedFd, Option<Box<Session>>),
    /// The outbound peer link with this index and socket.
    Dialled(usize, SocketId, io::Result<Box<Session>>),
}

/// The threads of a node that make handshakes.
pub(crate) struct Handshakes {
    for_clients: Worker,
    for_peers: Worker,
    stats: TlsStats,
    notices: Mutex<Notices>,
}

struct Worker {
    runtime: Handle,
    /// The oldest first.
    pending: Mutex<VecDeque<AbortHandle>>,
}

/// A core's access to them, with the queue of its results.
#[derive(Clone)]
pub(crate) struct Handshaker(Arc<OfCore>);

struct OfCore {
    threads: Arc<Handshakes>,
    arrivals: ArrayQueue<Arrival>,
    waker: Waker,
}

impl Handshakes {
    /// Starts the threads. They are not pinned, so they can use any idle CPU.
    pub(crate) fn start(core_count: u16) -> io::Result<Arc<Self>> {
        let (for_clients, for_peers) = (Worker::start("tls-clients")?, Worker::start("tls-peers")?);
        let (stats, notices) = (TlsStats::new(core_count), Mutex::default());
        Ok(Arc::new(Self { for_clients, for_peers, stats, notices }))
    }

    pub(crate) const fn stats(&self) -> &TlsStats {
        &self.stats
    }

    /// Counts a failure, and logs each reason once a minute: anybody could fill the log.
    fn note_failure(&self, port: Port, from: &str, error: &io::Error) {
        self.stats.count(false);
        // Probes and port scanners hang up, which says nothing about the settings.
        let is_notable = error.kind() == io::ErrorKind::InvalidData;
        let who = if port == Port::Peers { "peer link" } else { "client" };
        let text = format!("{who} refused: {error}");
        let mut notices = lock(&self.notices);
        if is_notable && notices.is_due(&text, Instant::now()) {
            tracing::warn!(target: "net", from, "{text}");
        } else {
            tracing::debug!(target: "net", from, "{text}");
        }
    }
}

impl Worker {
    fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
        let worker = Self { runtime: runtime.handle().clone(), pending: Mutex::default() };
        let work = move || runtime.block_on(std::future::pending::<()>());
        std::thread::Builder::new().name(name.to_owned()).spawn(work).map(|_| worker)
    }

    /// Runs `task` as one of at most `room` at a time.
    fn spawn(&self, room: usize, task: impl Future<Output = ()> + Send + 'static) {
        let room = room.min(PENDING_MAX);
        let mut pending = lock(&self.pending);
        while pending.pop_front_if(|task| task.is_finished()).is_some() {}
        if pending.len() >= room {
            pending.retain(|task| !task.is_finished());
        }
        while pending.len() >= room.max(1) {
            pending.pop_front().inspect(AbortHandle::abort);
        }
        pending.push_back(self.runtime.spawn(task).abort_handle());
    }
}

impl Handshaker {
    /// For the core that `waker` wakes.
    pub(crate) fn new(threads: Arc<Handshakes>, waker: Waker) -> Self {
        Self(Arc::new(OfCore { threads, arrivals: ArrayQueue::new(2 * PENDING_MAX), waker }))
    }

    /// The next handshake that has ended.
    pub(crate) fn pop(&self) -> Option<Arrival> {
        self.0.arrivals.pop()
    }

    /// Sets up an accepted connection. `room` is the number of files that such connections may use.
    pub(crate) fn accept(&self, port: Port, fd: OwnedFd, security: Arc<Security>, room: usize) {
        let (this, threads) = (self.clone(), &self.0.threads);
        let worker = if port == Port::Peers { &threads.for_peers } else { &threads.for_clients };
        worker.spawn(room, async move {
            let Ok(stream) = register(fd) else { return };
            let from = stream.peer_addr().map(|it| it.to_string()).unwrap_or_default();
            match in_time(accept(port, stream, &security)).await {
                Ok((fd, session)) => {
                    session.iter().for_each(|_| this.0.threads.stats.count(true));
                    this.deliver(Arrival::Accepted(port, fd, session));
                }
                Err(error) => this.0.threads.note_failure(port, &from, &error),
            }
        });
    }

    /// Makes the handshake of an outbound peer link on `fd`, a duplicate of its socket. The core
    /// must neither send nor receive on that meanwhile.
    pub(crate) fn dial(&self, index: usize, socket: SocketId, fd: OwnedFd, peers: &Peers) {
        let (this, (config, name)) = (self.clone(), peers.dialler());
        self.0.threads.for_peers.spawn(PENDING_MAX, async move {
            let connect = async {
                let stream = TlsConnector::from(config).connect(name, register(fd)?).await?;
                Ok(Box::new(Session::new(stream.into_inner().1)))
            };
            let result = in_time(connect).await;
            this.0.threads.stats.count(result.is_ok());
            this.deliver(Arrival::Dialled(index, socket, result));
        });
    }

    /// A core that is too far behind loses the connection.
    fn deliver(&self, arrival: Arrival) {
        if self.0.arrivals.push(arrival).is_ok() {
            self.0.waker.wake();
        }
    }
}

/// Sets up a connection to the admin port. The error is the connection if it speaks plain text.
pub(crate) async fn accept_for_admin(
    stream: TcpStream,
    acceptor: &Acceptor,
) -> io::Result<Result<server::TlsStream<TcpStream>, TcpStream>> {
    if !speaks_tls(&stream).await? {
        return Ok(Err(stream));
    }
    TlsAcceptor::from(acceptor.config()).accept(stream).await.map(Ok)
}

/// Finds out whether a connection speaks TLS, and makes its handshake or refuses it.
pub(crate) async fn accept(
    port: Port,
    mut stream: TcpStream,
    security: &Security,
) -> io::Result<(OwnedFd, Option<Box<Session>>)> {
    let is_required = match port {
        Port::Clients(_) => security.clients == Requirement::Required,
        Port::Peers => security.peers == PeerTls::Required,
    };
    let is_tls = match is_required {
        true => speaks_tls(&stream).await?,
        false => timeout(SILENCE_MAX, speaks_tls(&stream)).await.unwrap_or(Ok(false))?,
    };
    if !is_tls && !is_required {
        return Ok((stream.into_std()?.into(), None));
    } else if !is_tls {
        let (answer, cause) = refusal_of_plain_text(port);
        return Err(refuse(&mut stream, &answer, cause).await);
    }
    // Under a storm, those who have given up must not keep the others waiting.
    if stream.ready(Interest::READABLE).await?.is_read_closed() {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    let mut start = LazyConfigAcceptor::new(Default::default(), stream).await?;
    // A node that joins or announces itself is a client, with the certificate of a node.
    let is_node = port == Port::Peers || Peers::is_claimed(&start.client_hello());
    let peers = security.for_peers.as_ref().filter(|_| is_node);
    let Some(acceptor) = peers.map(Peers::acceptor).or(security.for_clients.as_ref()) else {
        let (answer, cause) = (format!("-{NO_TLS}\r\n"), "it speaks TLS, and tls.clients is off");
        return Err(refuse(&mut start.io, answer.as_bytes(), cause).await);
    };
    match start.into_stream(acceptor.config()).into_fallible().await {
        Ok(stream) => {
            let (stream, connection) = stream.into_inner();
            Ok((stream.into_std()?.into(), Some(Box::new(Session::new(connection)))))
        }
        Err((error, mut stream)) => {
            drain(&mut stream).await;
            Err(error)
        }
    }
}

/// The answer to a client that speaks TLS to a node without it.
pub(crate) const NO_TLS: &str = "ERR this node has no TLS: connect without it, or set tls.clients";

/// The answer, and the cause for the log.
fn refusal_of_plain_text(port: Port) -> (Vec<u8>, &'static str) {
    if port != Port::Peers {
        let fix = "connect with it, as with --tls or a rediss:// URL";
        let answer = format!("-{TLS_REQUIRED}: {fix}\r\n").into_bytes();
        return (answer, "it speaks plain text, and tls.clients is required");
    }
    let (text, mut frame) =
        ("nodes must use TLS here: set tls.peers to dial or required", FrameBuf::new());
    frame::encode_refusal(RefusalKind::Other, text, &mut frame);
    let answer = frame.take_parts().flat_map(|part| part.bytes().to_vec()).collect();
    (answer, "it speaks plain text, and tls.peers is required")
}

async fn refuse(stream: &mut TcpStream, answer: &[u8], cause: &str) -> io::Error {
    if stream.write_all(answer).await.is_ok() {
        drain(stream).await;
    }
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

async fn drain(stream: &mut TcpStream) {
    let dropping = async {
        stream.shutdown().await?;
        while stream.read(&mut [0; 512]).await? > 0 {}
        io::Result::Ok(())
    };
    // The connection ends either way.
    let _ = timeout(DRAIN_TIME, dropping).await;
}

async fn speaks_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match stream.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(is_handshake(&first)),
    }
}

async fn in_time<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(HANDSHAKE_TIME_MAX, handshake).await?.map_err(explain_io)
}

fn register(fd: OwnedFd) -> io::Result<TcpStream> {
    let stream = std::net::TcpStream::from(fd);
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}
