//! The sockets of the Sentinel port, with their limits.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use coracle_net::resp::Limits;
use futures_lite::future::or;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::broadcast;
use tokio::task::{self, JoinHandle, LocalSet};
use tokio::time::{sleep, timeout};

use super::commands::Conversation;
use super::monitor::{Monitor, Notice};
use super::waits;
use crate::keepalive::{CLIENT_IDLE, set_keepalive};
use crate::shared::Shared;
use crate::side_connection::SideConnection;

/// Anybody may connect, so commands are short.
const LIMITS: Limits = Limits {
    args_max: 65,
    bulk_bytes_max: 4 << 10,
    inline_bytes_max: 4 << 10,
    command_bytes_max: 8 << 10,
    ..Limits::DEFAULT
};
/// Time for a handshake, and for a client to take a reply.
const STEP_TIME_MAX: Duration = Duration::from_secs(5);
/// Pause after a failed accept: without free files, the next one fails at once.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
/// How long a stop waits for a successor, and for the last messages to be sent.
const WITHDRAWAL_MAX: Duration = Duration::from_secs(1);

/// The Sentinel port of a node, open but not served yet.
pub(crate) struct SentinelPort {
    runtime: Runtime,
    listeners: Vec<TcpListener>,
    shared: Arc<Shared>,
    /// Dropped when the service has ended.
    serving: mpsc::Sender<()>,
}

/// Ends the service of the port.
pub(crate) struct Withdrawal(mpsc::Receiver<()>);

struct Port {
    monitor: Monitor,
    last_id: Cell<u64>,
    /// The open connections, in the order in which they make room: subscribers last, and each kind
    /// by its ids.
    tasks: RefCell<BTreeMap<(bool, u64), JoinHandle<()>>>,
}

impl SentinelPort {
    /// Does all setup that can fail, so that a failure ends the start of the node.
    pub(crate) fn new(
        listeners: Vec<std::net::TcpListener>,
        shared: Arc<Shared>,
    ) -> io::Result<(Self, Withdrawal)> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
        let register = |listener: std::net::TcpListener| {
            let _context = runtime.enter();
            set_keepalive(&SockRef::from(&listener), CLIENT_IDLE)?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listeners = listeners.into_iter().map(register).collect::<io::Result<_>>()?;
        let (serving, ended) = mpsc::channel();
        Ok((Self { runtime, listeners, shared, serving }, Withdrawal(ended)))
    }

    /// Serves on the calling thread until the node has withdrawn.
    pub(crate) fn serve(self) {
        let Self { runtime, listeners, shared, serving } = self;
        let (monitor, (last_id, tasks)) = (Monitor::new(shared), Default::default());
        let (port, set) = (Rc::new(Port { monitor, last_id, tasks }), LocalSet::new());
        for listener in listeners {
            set.spawn_local(Rc::clone(&port).accept(listener));
        }
        set.block_on(&runtime, async {
            port.monitor.run().await;
            for task in port.tasks.take().into_values() {
                _ = task.await;
            }
        });
        drop(serving);
    }
}

impl Withdrawal {
    /// Sends subscribers to another node, and closes all connections.
    pub(crate) fn finish(self, shared: &Shared) {
        shared.failover.withdraw();
        _ = self.0.recv_timeout(WITHDRAWAL_MAX);
    }
}

impl Port {
    async fn accept(self: Rc<Self>, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => self.admit(stream),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(target: "net", %error, "accept failed on the Sentinel port");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
            task::yield_now().await;
        }
    }

    /// A closed port gives no error: after one, some clients try no other Sentinel.
    fn admit(self: &Rc<Self>, stream: TcpStream) {
        let Some(notices) = self.monitor.subscribe() else { return };
        // To refuse the new one would let silent clients keep all others from failing over.
        let tasks = &mut self.tasks.borrow_mut();
        if tasks.len() >= self.monitor.shared.client_limit.get() {
            tasks.pop_first().inspect(|(_, task)| task.abort());
        }
        self.last_id.update(|id| id + 1);
        let (port, id) = (Rc::clone(self), self.last_id.get());
        let conversation = async move {
            // No failure is logged: anybody could fill the log.
            let _ = port.converse(id, stream, notices).await;
            let tasks = &mut port.tasks.borrow_mut();
            tasks.remove(&(false, id)).or_else(|| tasks.remove(&(true, id)));
        };
        tasks.insert((false, id), task::spawn_local(conversation));
    }

    async fn converse(
        &self,
        id: u64,
        stream: TcpStream,
        mut notices: broadcast::Receiver<Notice>,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let client = stream.peer_addr()?;
        let security = self.monitor.shared.config.security.current();
        // The handshake needs much more memory than an idle connection.
        let handshake = Box::pin(SideConnection::accept(stream, &security, LIMITS));
        let mut connection = timeout(STEP_TIME_MAX, handshake).await??;
        let mut conversation = Conversation::new(id);
        while !conversation.has_quit {
            // A notice goes first.
            let notified = async { Err(notices.recv().await) };
            let bytes = match or(notified, async { Ok(connection.command().await) }).await {
                Ok(command) => match command? {
                    Ok(words) => {
                        let words: Vec<_> = words.iter().map(Vec::as_slice).collect();
                        let reply = waits::answer(&self.monitor, &mut conversation, &words, client);
                        Box::pin(reply).await.ok_or(io::ErrorKind::TimedOut)?
                    }
                    Err(error) => {
                        conversation.has_quit = true;
                        conversation.encode(&error.reply())
                    }
                },
                Err(notice) => {
                    let Notice { events, stays_open } = notice.unwrap_or_default();
                    conversation.has_quit = !stays_open;
                    events.iter().flat_map(|it| conversation.messages(it)).collect()
                }
            };
            if conversation.is_subscribed() {
                let tasks = &mut self.tasks.borrow_mut();
                tasks.remove(&(false, id)).and_then(|task| tasks.insert((true, id), task));
            }
            timeout(STEP_TIME_MAX, connection.send(bytes)).await??;
        }
        Ok(())
    }
}
