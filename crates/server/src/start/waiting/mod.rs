//! An empty node that waits for its cluster. It has no cores yet: one thread answers its plain port
//! and its admin port, while the main thread asks the nodes of its `join` list.

mod commands;
mod probes;

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coracle_setup::config::Config;
use coracle_setup::fatal::Fatal;
use coracle_setup::membership::{Outcome, Round, Search};
use sd_notify::NotifyState;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use self::commands::Commands;
use super::listeners::{listen_for_admin, listen_on};
use super::spawn;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);
/// Open connections on both ports together. Another one ends the oldest.
const CONNECTIONS_MAX: usize = 256;
/// Longest life of a connection.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(60);
/// Time for the last replies when the wait is over.
const CLOSE_TIME: Duration = Duration::from_millis(50);

/// While this exists, SIGTERM and SIGINT end the process at once with status 0. A node without
/// cores has nothing to hand over, and each of its steps survives a crash.
#[derive(Debug)]
pub struct ExitOnSignal(Arc<AtomicBool>);

impl ExitOnSignal {
    /// Installs the handlers. As process 1 of a container, a node would ignore signals without any.
    pub fn install() -> Result<Self, Fatal> {
        let is_active = Arc::new(AtomicBool::new(true));
        for signal in [SIGTERM, SIGINT] {
            flag::register_conditional_shutdown(signal, 0, Arc::clone(&is_active))
                .map_err(no_signals)?;
        }
        Ok(Self(is_active))
    }
}

impl Drop for ExitOnSignal {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

/// Searches until the node has a cluster to join, or is told to found one.
pub fn wait_for_cluster(config: &Config, search: Search) -> Result<Outcome, Fatal> {
    let hangup = Arc::new(AtomicBool::new(false));
    flag::register(SIGHUP, Arc::clone(&hangup)).map_err(no_signals)?;
    let search = Arc::new(search);
    let (mut ports, mut logged, mut has_told) = (None, String::new(), false);
    let (mut hopeful_at, mut reloaded_at) = (Instant::now(), Instant::now());
    loop {
        let (cause, awaits_init) = match search.round()? {
            Round::Done(outcome) => return Ok(outcome),
            Round::Pending { cause, awaits_init } => (cause, awaits_init),
        };
        if ports.is_none() {
            ports = Some(Ports::open(config, Arc::clone(&search))?);
        }
        if awaits_init {
            hopeful_at = Instant::now();
            if !std::mem::replace(&mut has_told, true) {
                tell_of_init();
            }
        } else if hopeful_at.elapsed() > Search::PATIENCE {
            return Err(Search::given_up(cause));
        }
        if cause != logged {
            tracing::info!(target: "node", "waiting for the cluster: {cause}");
            logged = cause;
        }
        let on_request = hangup.swap(false, Ordering::SeqCst);
        if on_request || reloaded_at.elapsed() > super::reload::PERIOD {
            config.security.reload(on_request);
            reloaded_at = Instant::now();
        }
        config.security.reload_password(on_request, None);
        std::thread::sleep(PAUSE);
    }
}

fn tell_of_init() {
    tracing::info!(
        target: "node",
        "this node is empty, and waits without a time limit until a node of `join` has a cluster; \
         to found a new one, start all of them and run `coracle ctl init`"
    );
    // Otherwise `systemctl start` would not return before that command.
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(target: "node", %error, "cannot tell systemd that the node has started");
    }
}

fn no_signals(error: io::Error) -> Fatal {
    Fatal::failed("cannot handle signals", error.to_string(), "")
}

/// The thread that answers the ports. Dropping this closes them.
struct Ports(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

#[derive(Clone, Copy)]
enum Port {
    Plain,
    Admin,
}

impl Ports {
    fn open(config: &Config, search: Arc<Search>) -> Result<Self, Fatal> {
        let failed =
            |error: io::Error| Fatal::failed("cannot answer while waiting", error.to_string(), "");
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let plain = listen_on(config, config.me().plain_port, "clients (plain)")?;
        let plain = plain.into_iter().map(|it| (Port::Plain, it));
        let admin = listen_for_admin(config)?.into_iter().map(|it| (Port::Admin, it));
        let register = |(port, listener): (Port, std::net::TcpListener)| {
            let _context = runtime.enter();
            listener.set_nonblocking(true)?;
            Ok((port, TcpListener::from_std(listener)?))
        };
        let listeners =
            plain.chain(admin).map(register).collect::<io::Result<_>>().map_err(failed)?;
        let commands = Arc::new(Commands::new(config, search));
        let (close, closed) = oneshot::channel();
        let thread = spawn("waiting".to_owned(), move || {
            let accepting = runtime.spawn(accept(listeners, commands));
            runtime.block_on(async {
                // The sender is dropped, which is the message.
                let _ = closed.await;
                accepting.abort();
                tokio::time::sleep(CLOSE_TIME).await;
            });
            // A `KV.INIT` may still wait for a name server.
            runtime.shutdown_background();
        })?;
        Ok(Self(Some((close, thread))))
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        if let Some((close, thread)) = self.0.take() {
            drop(close);
            // A panic there has ended the process.
            let _ = thread.join();
        }
    }
}

async fn accept(listeners: Vec<(Port, TcpListener)>, commands: Arc<Commands>) {
    let mut open = Vec::<AbortHandle>::new();
    loop {
        let next = poll_fn(|context| {
            let polled =
                listeners.iter().map(|(port, it)| it.poll_accept(context).map(|it| (*port, it)));
            polled.into_iter().find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let (port, Ok((stream, _))) = next.await else {
            // Without free files, the next attempt would fail at once.
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX {
            open.remove(0).abort();
        }
        let conversation = converse(port, stream, Arc::clone(&commands));
        open.push(
            tokio::spawn(tokio::time::timeout(CONNECTION_TIME_MAX, conversation)).abort_handle(),
        );
    }
}

/// No failure is logged: anybody could fill the log.
async fn converse(port: Port, stream: TcpStream, commands: Arc<Commands>) -> io::Result<()> {
    match port {
        Port::Plain => commands.converse(stream).await,
        Port::Admin => probes::converse(stream, &commands.security()).await,
    }
}
