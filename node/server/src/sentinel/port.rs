//! The sockets of the Sentinel port, with their limits.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use coracle_net::resp::Limits;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::{self, JoinHandle, LocalSet};
use tokio::time::{sleep, timeout};

use super::commands::Conversation;
use super::switches::Switches;
use super::view::View;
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
/// Time between two looks at the node.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Pause after a failed accept: without free files, the next one fails at once.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
/// How long a stop waits for the last message to be sent.
const WITHDRAWAL_MAX: Duration = Duration::from_millis(200);

/// What all connections act on.
#[derive(Clone, Default)]
struct Notice {
    /// The text of a `+switch-master`.
    switch: Option<String>,
    is_fit: bool,
    is_withdrawn: bool,
}

/// The Sentinel port of a node, open but not served yet.
pub(crate) struct SentinelPort {
    runtime: Runtime,
    listeners: Vec<TcpListener>,
    shared: Arc<Shared>,
    notices: watch::Sender<Notice>,
}

/// Ends the service of the port.
pub(crate) struct Withdrawal(watch::Sender<Notice>);

struct Port {
    shared: Arc<Shared>,
    notices: watch::Sender<Notice>,
    view: RefCell<View>,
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
        let notices = watch::Sender::default();
        Ok((Self { runtime, listeners, shared, notices: notices.clone() }, Withdrawal(notices)))
    }

    /// Serves on the calling thread until the process ends.
    pub(crate) fn serve(self) {
        let Self { runtime, listeners, shared, notices } = self;
        let (view, (last_id, tasks)) = (RefCell::new(View::of(&shared)), Default::default());
        let (port, set) =
            (Rc::new(Port { shared, notices, view, last_id, tasks }), LocalSet::new());
        for listener in listeners {
            set.spawn_local(Rc::clone(&port).accept(listener));
        }
        set.block_on(&runtime, port.follow_node());
    }
}

impl Withdrawal {
    /// Sends subscribers to another node, and closes all connections.
    pub(crate) fn finish(self, shared: &Shared) {
        let (view, end) = (View::of(shared), Instant::now() + WITHDRAWAL_MAX);
        let fit = view.others.iter().filter(|node| node.is_well && node.sentinel_port.is_some());
        // In a rolling restart by descending ids, the next higher one is done already.
        let successor = fit.min_by_key(|node| (node.id < view.me.id, node.id));
        let switch = successor.map(|node| view.switch(&view.me, node));
        self.0.send_replace(Notice { switch, is_fit: false, is_withdrawn: true });
        while !self.0.is_closed() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Port {
    async fn follow_node(&self) {
        let mut switches = Switches::default();
        loop {
            let view = View::of(&self.shared);
            let switch = switches.next(&view, Instant::now());
            let is_fit = view.is_fit || (view.is_cut_off && is_planted!("cut-off-node-publishes"));
            self.view.replace(view);
            self.notices.send_if_modified(|notice| {
                let is_news = !notice.is_withdrawn && (switch.is_some() || notice.is_fit != is_fit);
                if is_news {
                    tracing::info!(target: "net", is_fit, switch, "Sentinel clients are told");
                    (notice.switch, notice.is_fit) = (switch, is_fit);
                }
                is_news
            });
            sleep(LOOK_PAUSE).await;
        }
    }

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

    /// An unfit node gives no error: after one, some clients try no other Sentinel.
    fn admit(self: &Rc<Self>, stream: TcpStream) {
        let mut notices = self.notices.subscribe();
        if !notices.borrow_and_update().is_fit {
            return;
        }
        // To refuse the new one would let silent clients keep all others from failing over.
        let tasks = &mut self.tasks.borrow_mut();
        if tasks.len() >= self.shared.config().maxclients as usize {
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
        mut notices: watch::Receiver<Notice>,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let security = self.shared.config().security.current();
        // The handshake needs much more memory than an idle connection.
        let handshake = Box::pin(SideConnection::accept(stream, &security, LIMITS));
        let mut connection = timeout(STEP_TIME_MAX, handshake).await??;
        let mut conversation = Conversation::new(id);
        while !conversation.has_quit {
            let bytes = match unless(notices.changed(), connection.command()).await.transpose()? {
                Some(Ok(words)) => {
                    let words: Vec<_> = words.iter().map(Vec::as_slice).collect();
                    conversation.answer(&words, &self.view.borrow())
                }
                Some(Err(error)) => {
                    conversation.has_quit = true;
                    conversation.encode(&error.reply())
                }
                None => {
                    let notice = notices.borrow_and_update();
                    conversation.has_quit = !notice.is_fit;
                    notice.switch.as_ref().map_or_else(Vec::new, |it| conversation.messages(it))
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

/// The result of `work`, unless `interruption` ends first.
async fn unless<T>(interruption: impl Future, work: impl Future<Output = T>) -> Option<T> {
    let (mut interruption, mut work) = (pin!(interruption), pin!(work));
    let poll = |context: &mut std::task::Context<'_>| match interruption.as_mut().poll(context) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => work.as_mut().poll(context).map(Some),
    };
    poll_fn(poll).await
}
