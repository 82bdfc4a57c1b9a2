//! Start and stop of a node: recovery, listeners, threads, signals.

mod configurations;
mod libraries;
mod listeners;
mod readiness;
mod recovery;
mod reload;
mod settings;
mod users;
mod waiting;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use coracle_engine::{ClusterMap, CoreAddr, CoreId, Input};
use coracle_net::rollback::Witness;
use coracle_ring::{Backend, Ring, RingConfig};
use coracle_setup::config::Config;
use coracle_setup::data_dir::{DataDir, PeersFile, Starts, TimelinesFile};
use coracle_setup::fatal::{Exit, Fatal};
use coracle_setup::logging::DroppedLines;
use coracle_setup::membership::Announcer;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use self::listeners::{listen, listen_for_admin, listen_on};
use self::recovery::recover;
use crate::background::Background;
use crate::event_loop::{EventLoop, Mailbox, Mailboxes};
use crate::monitoring::{AdminPort, Console, LocalNode, health_socket, record_history};
use crate::peers::{KnownStarts, Peers};
use crate::scripts;
use crate::sentinel::{SentinelPort, Withdrawal};
use crate::shared::{POPS_MAX, Phase, RESIGN_MAX, Shared};
use crate::storage::Storage;
use crate::tls::Handshakes;

pub use self::recovery::rehearse;
pub use self::waiting::{ExitOnSignal, wait_for_cluster};

/// Pause between two checks whether the node may stop.
const RESIGN_PAUSE: Duration = Duration::from_millis(5);

/// Starts the web console of a node, unless its settings turn that off.
type StartConsole = fn(LocalNode) -> std::io::Result<Option<Arc<dyn Console>>>;

/// Why the main thread is woken.
enum Ending {
    /// SIGTERM or SIGINT.
    Signal(i32),
    /// The node was removed, or cannot follow its cluster.
    Membership(Fatal),
    /// An event loop has ended.
    Core(CoreId, Result<(), Fatal>),
}

/// The arguments of a core's thread.
struct CoreStart {
    me: CoreAddr,
    /// `None` if it is not pinned.
    cpu: Option<usize>,
    map: Arc<ClusterMap>,
    shared: Arc<Shared>,
    wal_dir: std::path::PathBuf,
    peers_file: PeersFile,
    timelines_file: TimelinesFile,
    starts: Arc<Starts>,
    mailbox: SyncSender<(CoreId, Arc<Mailbox>)>,
    mailboxes: Receiver<Vec<Arc<Mailbox>>>,
}

/// Runs a node from the layout `map` until SIGTERM or SIGINT, until it is removed, or until one of
/// its cores cannot go on. `console` is called if the node has an admin port.
pub fn run(
    config: Config,
    data_dir: &DataDir,
    map: ClusterMap,
    announcer: Announcer,
    log_drops: DroppedLines,
    exit_on_signal: ExitOnSignal,
    console: StartConsole,
) -> Result<(), Fatal> {
    let (ending, endings) = channel();
    let (hangup, hangups) = sync_channel(1);
    watch_signals(ending.clone(), hangup)?;
    drop(exit_on_signal);
    let handshakes =
        Handshakes::start(config.core_count()).map_err(|error| Fatal::thread("TLS", &error))?;
    let shared = Arc::new(Shared::new(config, map, handshakes, log_drops));
    users::load(&shared, &data_dir.users_file())?;
    let node = Arc::clone(&shared);
    spawn("reload".to_owned(), move || reload::watch(&node, &hangups))?;
    settings::load(&shared, &data_dir.settings_file());
    libraries::load(&shared, &data_dir.libraries_file());
    let node = Arc::clone(&shared);
    spawn("memory".to_owned(), move || node.memory.watch())?;
    start_monitoring(&shared, console)?;
    let (node, dir) = (Arc::clone(&shared), data_dir.path().to_owned());
    spawn("history".to_owned(), move || record_history(&node, &dir))?;
    let withdrawal = start_sentinel(&shared)?;
    start_workers(&shared)?;
    let threads = start_cores(&shared, data_dir, &ending)?;
    follow_cluster(&shared, data_dir, announcer, &ending)?;
    let mut result = Ok(());
    let core_ended = |core: CoreId, result: Result<(), Fatal>| {
        if let Err(fatal) = &result {
            tracing::error!(target: "node", core = core.0, "core ended: {fatal}");
        }
        shared.stop.enter(Phase::Stopping);
        // The other cores may wait for a disk that does not answer: do not wait for them.
        result
    };
    match endings.recv() {
        Ok(Ending::Signal(signal)) => {
            tracing::info!(target: "node", signal, "stopping: handing over leaderships");
        }
        Ok(Ending::Membership(fatal)) if fatal.exit == Exit::Removed => {
            tracing::info!(target: "node", "stopping: this node was removed");
            result = Err(fatal);
        }
        Ok(Ending::Membership(fatal)) => return Err(fatal),
        Ok(Ending::Core(core, result)) => return core_ended(core, result),
        // This cannot happen while the thread that handles signals runs.
        Err(_) => {}
    }
    shared.stop.enter(Phase::Resigning);
    let began = Instant::now();
    // A removed node leads nothing.
    while (result.is_ok() && !shared.stop.all_resigned() && began.elapsed() < RESIGN_MAX)
        || (!shared.stop.have_pops_ended() && began.elapsed() < POPS_MAX)
    {
        if let Ok(Ending::Core(core, result)) = endings.recv_timeout(RESIGN_PAUSE) {
            return core_ended(core, result);
        }
    }
    // Not earlier: some clients drop their connections at once, with pops under way.
    withdrawal.into_iter().for_each(|it| it.finish(&shared));
    let (resigned, pops_ended) = (shared.stop.all_resigned(), shared.stop.have_pops_ended());
    tracing::info!(target: "node", resigned, pops_ended, "stopping: no new clients");
    shared.stop.enter(Phase::Stopping);
    for thread in threads {
        if thread.join().is_err() {
            return Err(Fatal::new(Exit::Bug, "a core ended without a result", "", ""));
        }
    }
    // Every thread has sent the result of its loop before it ended.
    while let Ok(end) = endings.try_recv() {
        if let Ending::Core(_, Err(fatal)) = end {
            return Err(fatal);
        }
    }
    result
}

/// Starts the monitoring threads. They start before the cores, so that a node in recovery can say
/// so. Nobody joins them, so no client can delay a shutdown.
fn start_monitoring(shared: &Arc<Shared>, console: StartConsole) -> Result<(), Fatal> {
    let listeners = listen_for_admin(&shared.config)?;
    if !listeners.is_empty() {
        let port = console(LocalNode(Arc::clone(shared)))
            .and_then(|console| AdminPort::new(listeners, Arc::clone(shared), console))
            .map_err(|error| Fatal::failed("cannot serve the admin port", error.to_string(), ""))?;
        spawn("admin-port".to_owned(), move || port.serve())?;
    }
    let (node, path) = (Arc::clone(shared), shared.config.values().health_socket.clone());
    if !path.as_os_str().is_empty() {
        spawn("health-socket".to_owned(), move || health_socket::serve(&path, &node))?;
    }
    let node = Arc::clone(shared);
    spawn("readiness".to_owned(), move || readiness::report(&node)).map(drop)
}

/// Starts the thread of the Sentinel port, if the node has one.
fn start_sentinel(shared: &Arc<Shared>) -> Result<Option<Withdrawal>, Fatal> {
    let Some(port) = shared.config.sentinel_port() else { return Ok(None) };
    let listeners = listen_on(&shared.config, port, "Sentinel clients")?;
    let (port, withdrawal) = SentinelPort::new(listeners, Arc::clone(shared))
        .map_err(|error| Fatal::failed("cannot serve the Sentinel port", error.to_string(), ""))?;
    spawn("sentinel-port".to_owned(), move || port.serve())?;
    Ok(Some(withdrawal))
}

/// Starts the threads that work for the cores. They are not pinned, so they can use any idle CPU.
fn start_workers(shared: &Arc<Shared>) -> Result<(), Fatal> {
    // One more than there are cores, so that one reply of millions holds up no other.
    for number in 0..=shared.config.core_count() {
        let node = Arc::clone(shared);
        spawn(format!("offload-{number}"), move || node.offload.work(&node))?;
    }
    for number in 0..shared.scripts.worker_count() {
        let node = Arc::clone(shared);
        let work = move || node.scripts.work(number, &node.users, &node.denials);
        spawn_for_scripts(format!("script-{number}"), work)?;
    }
    Ok(())
}

/// Starts the threads that save configurations, users and settings, and announce this node.
fn follow_cluster(
    shared: &Arc<Shared>,
    data_dir: &DataDir,
    announcer: Announcer,
    ending: &Sender<Ending>,
) -> Result<(), Fatal> {
    // The receiver of `ending` may be gone when the process is ending anyway.
    let (node, file, end) = (Arc::clone(shared), data_dir.cluster_file(), ending.clone());
    let starts = Arc::clone(data_dir.starts());
    spawn("configuration".to_owned(), move || {
        let _ = end.send(Ending::Membership(configurations::save(&node, &file, &starts)));
    })?;
    let (node, file, end) = (Arc::clone(shared), data_dir.users_file(), ending.clone());
    spawn("users".to_owned(), move || {
        let _ = end.send(Ending::Membership(users::save(&node, &file)));
    })?;
    let (node, file) = (Arc::clone(shared), data_dir.settings_file());
    spawn("settings".to_owned(), move || settings::save(&node, &file))?;
    let (node, file) = (Arc::clone(shared), data_dir.libraries_file());
    spawn("libraries".to_owned(), move || libraries::save(&node, &file))?;
    let (node, starts, end) = (Arc::clone(shared), Arc::clone(data_dir.starts()), ending.clone());
    spawn("announcer".to_owned(), move || {
        if let Err(fatal) = configurations::announce(&node, announcer, &starts) {
            let _ = end.send(Ending::Membership(fatal));
        }
    })?;
    Ok(())
}

/// Turns SIGTERM and SIGINT into messages. The second one ends the process at once. SIGHUP only
/// asks for a reload: a node outlives the terminal it was started from.
fn watch_signals(ending: Sender<Ending>, hangup: SyncSender<()>) -> Result<(), Fatal> {
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])
        .map_err(|error| Fatal::failed("cannot handle signals", error.to_string(), ""))?;
    let watch = move || {
        let mut seen = false;
        for signal in signals.forever() {
            if signal == SIGHUP {
                // One request that waits covers all later ones.
                let _ = hangup.try_send(());
                continue;
            }
            if std::mem::replace(&mut seen, true) {
                std::process::exit(128 + signal);
            }
            if ending.send(Ending::Signal(signal)).is_err() {
                return;
            }
        }
    };
    spawn("signals".to_owned(), watch).map(drop)
}

fn start_cores(
    shared: &Arc<Shared>,
    data_dir: &DataDir,
    ending: &Sender<Ending>,
) -> Result<Vec<JoinHandle<()>>, Fatal> {
    let map = shared.layouts.current();
    let (count, pins) = (shared.config.core_count(), shared.config.pins_cores());
    let (mailbox, arriving) = sync_channel(usize::from(count));
    let mut threads = Vec::new();
    let mut waiting = Vec::new();
    for core in 0..count {
        let (sender, mailboxes) = sync_channel(1);
        waiting.push(sender);
        let start = CoreStart {
            me: CoreAddr { node: shared.node(), core: CoreId(core) },
            cpu: pins.then(|| shared.config.cores[usize::from(core)].into()),
            map: Arc::clone(&map),
            shared: Arc::clone(shared),
            wal_dir: data_dir.core_dir(core),
            peers_file: data_dir.peers_file(core),
            timelines_file: data_dir.timelines_file(core),
            starts: Arc::clone(data_dir.starts()),
            mailbox: mailbox.clone(),
            mailboxes,
        };
        let ending = ending.clone();
        threads.push(spawn_for_scripts(format!("core-{core}"), move || {
            #[cfg(feature = "failpoints")]
            crate::failpoints::prepare_core();
            let core = start.me.core;
            let (event_loop, result) = match start_core(start) {
                Ok(mut event_loop) => {
                    let result = event_loop.run();
                    (Some(event_loop), result)
                }
                Err(fatal) => (None, Err(fatal)),
            };
            // The receiver may be gone when the process is ending anyway. The loop is dropped after
            // this, because dropping waits for its disk, which may hang.
            let _ = ending.send(Ending::Core(core, result));
            drop(event_loop);
        })?);
    }
    drop(mailbox);
    let mut mailboxes: Vec<_> = arriving.iter().collect();
    if mailboxes.len() < usize::from(count) {
        // A core could not set up its ring; its own error is on the way.
        return Ok(threads);
    }
    mailboxes.sort_by_key(|(core, _)| *core);
    let mailboxes: Vec<_> = mailboxes.into_iter().map(|(_, mailbox)| mailbox).collect();
    for sender in waiting {
        // A core that has failed meanwhile has sent its error.
        let _ = sender.send(mailboxes.clone());
    }
    Ok(threads)
}

/// Builds everything that a core owns, on the thread of the core.
fn start_core(start: CoreStart) -> Result<EventLoop, Fatal> {
    let CoreStart {
        me,
        cpu,
        map,
        shared,
        wal_dir,
        peers_file,
        timelines_file,
        starts,
        mailbox: announce,
        mailboxes,
    } = start;
    cpu.map_or(Ok(()), pin)?;
    let mut ring = open_ring(&shared)?;
    let mailbox = Mailbox::new(ring.waker());
    let gone = || Fatal::failed("this core cannot start", "another core of the node failed", "");
    announce.send((me.core, Arc::clone(&mailbox))).map_err(|_| gone())?;
    drop(announce);
    let mailboxes = Mailboxes::new(me, mailboxes.recv().map_err(|_| gone())?);

    let config = &shared.config;
    prefault(config.prefault_bytes / u64::from(config.core_count()));
    let (mut core, wal, newest, records) =
        recover(&shared, &map, me, &wal_dir, &starts, &timelines_file)?;
    let trailer = wal.trailer().to_vec();
    let (patterns, limit) = (config.redeliver(), config.values().redeliver_limit);
    core.set_redelivery(&patterns);
    core.set_delivery_limit(limit.into());
    core.set_new_founder(config.is_new_founder());
    if me.core.0 == 0 && !patterns.is_empty() {
        tracing::info!(target: "node", ?patterns, limit, "redelivery is on");
    }
    let background = Background::start(me.core.0, cpu, &ring)
        .map_err(|error| Fatal::thread("background", &error))?;
    let storage = Storage::new(wal, newest, background, config)?;
    let listeners = listen(&mut ring, &shared, me)?;
    // Nothing has been sent yet, and nothing can go wrong any more.
    let start_history = starts.count()?;
    core.handle(Input::PeerStart { node: me.node, start: start_history.last() });
    // Configurations must also name the disks of nodes that are down or refused since this start.
    for (node, start) in peers_file.read()?.starts() {
        core.handle(Input::PeerStart { node, start });
    }
    let witness = Witness::new(records, &trailer, &start_history);
    let known = KnownStarts::read((peers_file, timelines_file), witness, ring.waker())?;
    let peers = Peers::new(me, &shared, map, start_history, known, &ring);
    tracing::info!(target: "node", core = me.core.0, cpu, io = %ring.backend(), "core is up");
    Ok(EventLoop::new(ring, core, storage, peers, mailboxes, listeners, shared))
}

/// Sets up the ring of a core. Only the attempt tells whether io_uring works: the locked memory
/// that it needs is shared with all processes of the user.
fn open_ring(shared: &Shared) -> Result<Ring, Fatal> {
    let open = |backend| Ring::with_backend(RingConfig::default(), backend);
    let refusal = match shared.config.required_backend() {
        Some(Backend::Epoll) => None,
        Some(backend) => return open(backend).map_err(|error| Fatal::setup(&error)),
        None if is_under_valgrind() => {
            Some("under valgrind, a thread that waits in io_uring stops all others".to_owned())
        }
        None => match open(Backend::IoUring) {
            Ok(ring) => return Ok(ring),
            Err(error) => Some(error.to_string()),
        },
    };
    if shared.publish_epoll()
        && let Some(cause) = refusal
    {
        tracing::warn!(target: "node", "falling back to epoll, which is as durable: {cause}");
    }
    open(Backend::Epoll).map_err(|it| Fatal::failed("cannot set up epoll", it.to_string(), ""))
}

fn is_under_valgrind() -> bool {
    std::env::var("LD_PRELOAD").is_ok_and(|libraries| libraries.contains("/vgpreload_core"))
}

/// Touches memory and returns it to the allocator of this thread, so that its pages have frames. A
/// page fault costs up to some milliseconds if a hypervisor has to find memory for it.
fn prefault(bytes: u64) {
    const BLOCK_BYTES: usize = 1 << 20;
    let count = usize::try_from(bytes).unwrap_or(usize::MAX) / BLOCK_BYTES;
    let blocks: Vec<_> = (0..count).map(|_| vec![1_u8; BLOCK_BYTES]).collect();
    // The blocks are never read, so the compiler could leave them out.
    drop(std::hint::black_box(blocks));
}

/// Pins the calling thread to a CPU.
fn pin(cpu: usize) -> Result<(), Fatal> {
    let mut set = rustix::thread::CpuSet::new();
    set.set(cpu);
    rustix::thread::sched_setaffinity(None, &set).map_err(|error| {
        Fatal::failed(
            format!("cannot pin a core to CPU {cpu}"),
            error.to_string(),
            "name CPUs of this machine with --cores",
        )
    })
}

fn spawn(name: String, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, Fatal> {
    spawn_with(Builder::new(), name, run)
}

/// Starts a thread whose stack is large enough for Lua.
fn spawn_for_scripts(
    name: String,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, Fatal> {
    spawn_with(Builder::new().stack_size(scripts::STACK_BYTES), name, run)
}

fn spawn_with(
    thread: Builder,
    name: String,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, Fatal> {
    let label = name.clone();
    thread.name(name).spawn(run).map_err(|error| Fatal::thread(&label, &error))
}
