//! Each tool runs while applications write, and the tool, a node or the store fails at a random
//! point. Afterwards either its status is not 0 or the data is right, and all backups verify.
//!
//! A seed decides the tool, the fault and the request before which it strikes. `TOOL_SEEDS=A..B`
//! runs others; the soak runs fresh ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Output};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use coracle_engine::Reply;
use coracle_rdb::{Entry, Reader, Value};
use rustix::process::Signal;

use super::stores::{command, signal, succeeds};
use super::{endpoints, noise, scratch, stderr};
use crate::common::client::{Client, text};
use crate::common::relay::tap;
use crate::common::store::{Provider, Store};
use crate::common::{Cluster, Options, wait_until};

/// With about how many requests each sends.
const TOOLS: [(Tool, &str, i64); 6] = [
    (Tool::Save, "backup create TARGET --keep 2", 90),
    (Tool::Save, "export NEW --force", 70),
    (Tool::Fill, "restore TARGET", 150),
    (Tool::Fill, "import DUMP", 130),
    (Tool::Copy, "restore TARGET --match job*", 90),
    (Tool::Copy, "import DUMP --match job*", 70),
];
const FAULTS: [Fault; 7] = {
    use Fault::*;
    [KillTool, PauseTool, KillNode, PauseNode, LoseReply, KillStore, PauseStore]
};
/// The first has several pieces.
const QUEUES: [(&str, usize); 3] = [("jobs", 1500), ("jobs:a", 3), ("jobs:b", 3)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    Save,
    Fill,
    Copy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KillTool,
    PauseTool,
    KillNode,
    PauseNode,
    LoseReply,
    /// It closes the next connections.
    KillStore,
    PauseStore,
}

/// Counts the requests of a tool to nodes and stores, and holds the chosen one for the fault.
#[derive(Default)]
struct Trigger {
    left: AtomicI64,
    /// Gets a sender, whose drop lets the request go on.
    struck: Mutex<Option<mpsc::Sender<mpsc::Sender<()>>>>,
    loses_reply: AtomicBool,
    store_failures: AtomicI64,
    is_store_paused: AtomicBool,
}

struct Scene {
    cluster: Cluster,
    /// The endpoints of the tools.
    taps: String,
    trigger: Arc<Trigger>,
    /// The first has the one backup that is restored, and the second takes new ones.
    stores: [Store; 2],
    dump: PathBuf,
    /// What that backup and that dump have: lists, and strings as lists of one.
    data: Data,
}

type Data = BTreeMap<String, Vec<String>>;

/// A client that writes until it is stopped.
#[derive(Default)]
struct Application {
    attempts: AtomicUsize,
    acknowledged: Mutex<Vec<String>>,
    is_stopped: AtomicBool,
}

impl Trigger {
    fn see(&self) {
        if self.left.fetch_sub(1, SeqCst) == 0 {
            let (release, released) = mpsc::channel();
            let struck = self.struck.lock().expect("no panic").take();
            drop(struck.map(|it| it.send(release)));
            let _ = released.recv();
        }
    }
}

impl Application {
    /// Sends the transactions that `make` gives for a new word.
    fn run(&self, ports: &[u16], make: &(dyn Fn(&str) -> Vec<String> + Sync)) {
        let mut connection = None;
        while !self.is_stopped.load(SeqCst) {
            let number = self.attempts.fetch_add(1, SeqCst);
            let connect = || Client::connect(ports[number % ports.len()]).ok();
            let Some(mut client) = connection.take().or_else(connect) else { continue };
            client.reply_within(Duration::from_millis(300));
            let word = format!("new:{number}");
            let lines = [vec!["MULTI".to_owned()], make(&word), vec!["EXEC".to_owned()]].concat();
            let call = |line: &String| client.call(&line.split(' ').collect::<Vec<_>>());
            if let Ok(replies) = lines.iter().map(call).collect::<Result<Vec<_>, _>>() {
                if matches!(replies.last(), Some(Reply::Array(_))) && lines.concat().contains(&word)
                {
                    self.acknowledged.lock().expect("no panic").push(word);
                }
                connection = Some(client);
            }
        }
    }

    fn goes_on(&self, count: usize) {
        let before = self.attempts.load(SeqCst);
        wait_until("the application goes on", || self.attempts.load(SeqCst) > before + count);
    }

    fn acknowledged(&self) -> Vec<String> {
        self.acknowledged.lock().expect("no panic").clone()
    }
}

impl Scene {
    fn new(dump: PathBuf) -> Self {
        let (cluster, trigger) = (Cluster::start(&Options::default()), Arc::<Trigger>::default());
        cluster.settle();
        trigger.left.store(-1, SeqCst);
        let taps = cluster.nodes.iter().map(|node| {
            let trigger = Arc::clone(&trigger);
            tap(node.ports.plain, move |_| {
                trigger.see();
                !trigger.loses_reply.swap(false, SeqCst)
            })
        });
        let taps = taps.collect::<Vec<_>>().join(",");
        let stores = [(); 2].map(|()| {
            let (store, trigger) = (Store::start(Provider::Amazon), Arc::clone(&trigger));
            store.on_request(move |_, _| {
                trigger.see();
                wait_until("the store goes on", || !trigger.is_store_paused.load(SeqCst));
                (trigger.store_failures.fetch_sub(1, SeqCst) > 0).then_some(0)
            });
            store
        });
        let jobs = |(queue, count): (&str, usize)| {
            (queue.to_owned(), (0..count).map(|n| format!("{queue}:{n}:{}", noise(900))).collect())
        };
        let values = (0..60).map(|n| (format!("value:{n}"), vec![noise(3000)]));
        let data = QUEUES.into_iter().map(jobs).chain(values).collect();
        let scene = Self { cluster, taps, trigger, stores, dump, data };
        scene.reset(true);
        succeeds(&scene.cluster, &scene.stores[0], &format!("export {}", scene.dump.display()));
        scene.stores.iter().for_each(|it| succeeds(&scene.cluster, it, "backup create TARGET"));
        scene
    }

    /// Sends a command that may run twice, until the cluster serves.
    fn call(&self, args: &[&str]) -> Reply {
        let cluster = coracle_backup::Cluster::new(
            self.cluster.nodes.iter().map(|node| node.endpoint()).collect(),
            coracle_dial::Dialer::default(),
        );
        let (args, mut reply) = (Vec::from_iter(args.iter().map(|it| it.as_bytes())), Reply::Null);
        wait_until("no node is loading", || {
            reply = cluster.call(&args).expect("the cluster serves");
            !matches!(&reply, Reply::Error(text) if text.starts_with("LOADING"))
        });
        reply
    }

    fn reset(&self, is_filled: bool) {
        assert_eq!(self.call(&["FLUSHALL"]), Reply::OK);
        for (key, elements) in self.data.iter().filter(|_| is_filled) {
            let value = match key.starts_with("job") {
                true => Value::List(elements.iter().map(|it| it.clone().into()).collect()),
                false => Value::String(elements[0].clone().into()),
            };
            let (payload, mut client) =
                (coracle_rdb::payload::encode(&value), self.cluster.nodes[0].client());
            let restore = [b"RESTORE", key.as_bytes(), b"0", &payload, b"REPLACE"];
            wait_until("it is written", || client.call(&restore).expect("a reply") == Reply::OK);
        }
    }

    /// What the cluster, or the newest of the new backups, holds.
    fn exported(&self, flags: &str) -> Data {
        let file = self.dump.with_extension("new");
        succeeds(
            &self.cluster,
            &self.stores[1],
            &format!("export {} --force{flags}", file.display()),
        );
        self.last_export()
    }

    fn last_export(&self) -> Data {
        let file = File::open(self.dump.with_extension("new")).expect("a dump");
        let len = file.metadata().expect("its size").len();
        let (mut reader, mut data) = (Reader::new(file, len).expect("a dump"), Data::new());
        let text = |bytes| String::from_utf8(bytes).expect("text");
        while let Some(Entry::Record(record)) = reader.next_entry().expect("a whole dump") {
            data.entry(text(record.key)).or_default().extend(match record.value {
                Value::String(value) => vec![text(value)],
                Value::List(elements) => elements.into_iter().map(text).collect(),
                other => panic!("{other:?}"),
            });
        }
        data
    }

    fn run(&mut self, seed: u64) {
        let mut random = fastrand::Rng::with_seed(seed);
        // Consecutive seeds go through all pairs.
        let (tool, line, requests) = TOOLS[seed as usize % TOOLS.len()];
        let fault = FAULTS[seed as usize % FAULTS.len()];
        let new = self.dump.with_extension("new").display().to_string();
        let mut line = line.replace("NEW", &new).replace("DUMP", &self.dump.display().to_string());
        line += if tool == Tool::Copy && random.u8(..4) == 0 { " --replace" } else { "" };
        // When the application begins to push, counted in its attempts.
        let pushes_from = if line.ends_with("replace") { usize::MAX } else { random.usize(..300) };
        self.reset(tool == Tool::Save);
        let (application, was_refused) = (Application::default(), AtomicBool::new(false));
        let ports: Vec<_> = self.cluster.nodes.iter().map(|node| node.ports.plain).collect();
        let make = |word: &str| match tool {
            Tool::Save => vec![format!("RPUSH journal {word}"), format!("RPUSH copy {word}")],
            // Before the load, a write would only make the tool refuse the cluster.
            Tool::Fill if !was_refused.load(SeqCst) => {
                let reply = Client::connect(ports[0]).and_then(|mut it| {
                    it.reply_within(Duration::from_millis(300));
                    it.call(&["GET", "journal"])
                });
                was_refused.store(reply.is_ok_and(|it| text(&it).starts_with("LOADING")), SeqCst);
                Vec::new()
            }
            Tool::Fill => vec![format!("RPUSH journal {word}")],
            Tool::Copy => {
                let mut lines = QUEUES.map(|it| format!("LMOVE {} done LEFT RIGHT", it.0)).to_vec();
                let pushes = application.attempts.load(SeqCst) > pushes_from;
                lines.extend(pushes.then(|| format!("RPUSH jobs {word}")));
                lines
            }
        };
        let point = (random.i64(0..requests), random.usize(..3));
        let about = format!("seed {seed}: {line}, {fault:?} at {point:?}");
        let (before, output) = thread::scope(|scope| {
            let _stop = super::bank::StopOnDrop(&application.is_stopped);
            scope.spawn(|| application.run(&ports, &make));
            application.goes_on(3);
            let before = application.acknowledged();
            let store = self.stores[usize::from(tool == Tool::Save)].clone();
            (before, self.run_tool((&store, &line), fault, point, &application))
        });
        let about = format!("{about}: {}, {}", output.status, stderr(&output));
        let may_fail = matches!(fault, Fault::KillTool | Fault::PauseTool) || tool == Tool::Copy;
        assert!(output.status.success() || may_fail, "{about}");
        match tool {
            Tool::Save if output.status.success() => self.check_saved(&line, &before, &about),
            Tool::Save => {}
            Tool::Fill => self.check_filled(&line, &output, &application.acknowledged(), &about),
            Tool::Copy => self.check_copied(&output, &application.acknowledged(), &about),
        }
        self.stores[1].let_locks_lapse();
        succeeds(&self.cluster, &self.stores[1], "backup verify TARGET --all");
    }

    fn run_tool(
        &mut self,
        (store, line): (&Store, &str),
        fault: Fault,
        (requests, node): (i64, usize),
        application: &Application,
    ) -> Output {
        let ((sender, struck), trigger) = (mpsc::channel(), Arc::clone(&self.trigger));
        *trigger.struck.lock().expect("no panic") = Some(sender);
        trigger.left.store(requests, SeqCst);
        let mut tool = command(&self.taps, store, line).spawn().expect("start coracle");
        let mut release = None;
        wait_until("the point is reached, or the tool ends before it", || {
            release = struck.try_recv().ok();
            release.is_some() || tool.try_wait().expect("its state").is_some()
        });
        trigger.left.store(-1, SeqCst);
        drop(struck);
        if let Some(release) = release {
            self.strike((fault, node), (&tool, release), application, line);
        }
        let output = tool.wait_with_output().expect("it ends");
        trigger.loses_reply.store(false, SeqCst);
        trigger.store_failures.store(0, SeqCst);
        if !self.cluster.nodes[node].is_running() {
            self.cluster.nodes[node].start();
            self.cluster.wait_until_ready();
        }
        output
    }

    fn strike(
        &mut self,
        (fault, node): (Fault, usize),
        (tool, release): (&Child, mpsc::Sender<()>),
        application: &Application,
        line: &str,
    ) {
        let Self { cluster, trigger, stores, .. } = self;
        match fault {
            Fault::KillTool => signal(tool, Signal::KILL),
            Fault::PauseTool => signal(tool, Signal::STOP),
            Fault::KillNode => cluster.nodes[node].kill(),
            Fault::PauseNode => cluster.nodes[node].pause(),
            Fault::LoseReply => trigger.loses_reply.store(true, SeqCst),
            Fault::KillStore => trigger.store_failures.store(3, SeqCst),
            Fault::PauseStore => trigger.is_store_paused.store(true, SeqCst),
        }
        if fault == Fault::PauseTool && line.starts_with("backup") {
            // Another writer takes over while the request is on its way.
            stores[1].let_locks_lapse();
            succeeds(cluster, &stores[1], line);
        }
        drop(release);
        application.goes_on(10);
        match fault {
            Fault::PauseTool => signal(tool, Signal::CONT),
            Fault::PauseNode => cluster.nodes[node].resume(),
            _ => trigger.is_store_paused.store(false, SeqCst),
        }
    }

    fn check_saved(&self, line: &str, acknowledged: &[String], about: &str) {
        let is_export = line.starts_with("export");
        let mut saved =
            if is_export { self.last_export() } else { self.exported(" --backup TARGET") };
        let [journal, copy] = ["journal", "copy"].map(|it| saved.remove(it).unwrap_or_default());
        assert!(saved == self.data, "{about}: other keys differ");
        assert!(journal == copy, "{about}: a transaction is torn");
        assert!(acknowledged.iter().all(|it| journal.contains(it)), "{about}: a write is missing");
    }

    fn check_filled(&self, line: &str, output: &Output, acknowledged: &[String], about: &str) {
        if !output.status.success() {
            let again = command(&endpoints(&self.cluster), &self.stores[0], line).output();
            let again = again.expect("start coracle");
            // The first may have been killed after its last step.
            let error = stderr(&again);
            assert!(again.status.success() || error.contains("not empty"), "{about}; {error}");
        }
        self.call(&["DBSIZE"]);
        let mut found = self.exported("");
        let journal = found.remove("journal").unwrap_or_default();
        assert!(found == self.data, "{about}: the keys differ");
        assert!(acknowledged.iter().all(|it| journal.contains(it)), "{about}: a write is missing");
    }

    fn check_copied(&self, output: &Output, acknowledged: &[String], about: &str) {
        // One moment of all lists, since a last write of either side may still be under way.
        let mut found = self.exported("");
        let temporary = found.extract_if(.., |key, _| key.starts_with("coracle-restore:"));
        for (key, _) in temporary {
            let left = self.call(&["PTTL", &key]);
            let soon_goes = matches!(left, Reply::Integer(-2 | 0..=30_000));
            assert!(soon_goes && !output.status.success(), "{about}: {key} stays, {left:?}");
        }
        let all: Vec<_> = found.into_values().flatten().collect();
        let distinct = BTreeSet::from_iter(&all);
        assert_eq!(distinct.len(), all.len(), "{about}: a job is there twice");
        assert!(acknowledged.iter().all(|it| distinct.contains(it)), "{about}: a push is lost");
        for (queue, count) in QUEUES {
            let there = self.data[queue].iter().filter(|it| distinct.contains(it)).count();
            let is_reported = about.contains(&format!("left out: key '{queue}' of database 0"));
            let may_lack = is_reported || !output.status.success();
            assert!(there == count || (there == 0 && may_lack), "{about}: {there} of {queue}");
        }
    }
}

#[test]
fn a_tool_fails_or_its_data_is_right() {
    let seeds = std::env::var("TOOL_SEEDS").map_or(0..14, |range| {
        let (first, end) = range.split_once("..").expect("a range such as 0..100");
        first.parse().expect("a number")..end.parse().expect("a number")
    });
    let dir = scratch();
    let mut scene = Scene::new(dir.path().join("dump"));
    seeds.for_each(|seed| scene.run(seed));
}
