//! A state machine that keeps every command, and a cluster of it in this process.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coracle_replica::{Error, Members, Options, Replica, Role, StateMachine, Status};
use tempfile::TempDir;

use crate::relay::Relay;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Journal<const VERSION: u32 = 1> {
    pub(crate) lines: Vec<String>,
    pub(crate) snapshots_read: usize,
    pub(crate) controls: Arc<Controls>,
}

#[derive(Default)]
pub(crate) struct Controls {
    /// `apply` waits while a test holds it.
    pub(crate) brake: Mutex<()>,
    pub(crate) fails_once: AtomicBool,
}

impl Controls {
    fn check(&self) -> io::Result<()> {
        if self.fails_once.swap(false, SeqCst) { Err(io::Error::other("no")) } else { Ok(()) }
    }
}

impl<const VERSION: u32> StateMachine for Journal<VERSION> {
    /// The number of the line, from 1.
    type Output = usize;

    const SNAPSHOT_VERSION: u32 = VERSION;

    fn apply(&mut self, command: &[u8]) -> usize {
        drop(self.controls.brake.lock());
        assert!(command != b"panic", "as asked");
        self.lines.push(str::from_utf8(command).unwrap().to_owned());
        self.lines.len()
    }

    fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()> {
        self.lines.iter().try_for_each(|line| writeln!(to, "{line}"))?;
        self.controls.check()
    }

    fn read_snapshot(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.lines = io::read_to_string(from)?.lines().map(str::to_owned).collect();
        self.snapshots_read += 1;
        self.controls.check()
    }

    fn convert_snapshot(&mut self, version: u32, from: &mut dyn Read) -> io::Result<()> {
        match version + 1 == VERSION {
            true => self.read_snapshot(from),
            false => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// A port on a loopback address of its own, so that nobody takes it while its member is down.
pub(crate) fn free_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let host = (std::process::id() % 4000 + 1) << 12 | NEXT.fetch_add(1, SeqCst);
    let listener = TcpListener::bind((Ipv4Addr::from(127 << 24 | host), 0)).unwrap();
    listener.local_addr().unwrap()
}

#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "waited in vain until {what}");
        pause();
    }
}

/// The time between two attempts.
pub(crate) fn pause() {
    std::thread::sleep(Duration::from_millis(5));
}

pub(crate) struct Cluster {
    pub(crate) running: BTreeMap<u32, Replica<Journal>>,
    pub(crate) options: BTreeMap<u32, Options>,
    pub(crate) relay: Relay,
    adjust: fn(&mut Options),
    dir: TempDir,
}

impl Cluster {
    /// Founders that are not started.
    pub(crate) fn plan(count: u32, adjust: fn(&mut Options)) -> Self {
        let (running, options, relay) = Default::default();
        let mut cluster = Self { running, options, relay, adjust, dir: TempDir::new().unwrap() };
        let members: Members = (1..=count).map(|id| (id, cluster.plan_member(id))).collect();
        cluster.options.values_mut().for_each(|options| options.members = members.clone());
        cluster
    }

    pub(crate) fn new(count: u32, adjust: fn(&mut Options)) -> Self {
        let mut cluster = Self::plan(count, adjust);
        (1..=count).for_each(|id| cluster.start(id));
        (1..=count).for_each(|id| cluster.await_vote(id));
        cluster
    }

    /// Makes options with a new address, and returns that.
    pub(crate) fn plan_member(&mut self, id: u32) -> String {
        let listen = free_address();
        let address = self.relay.open(listen).to_string();
        let others = self.options.iter().map(|(id, it)| (*id, it.members[id].clone()));
        let members = others.chain([(id, address.clone())]).collect();
        let mut options = Options::new("test", id, self.dir.path().join(id.to_string()), members);
        options.listen = Some(listen);
        options.election_timeout = Duration::from_millis(400);
        options.heartbeat_period = Duration::from_millis(40);
        options.segment_bytes = 256 << 10;
        options.call_timeout = PATIENCE;
        (self.adjust)(&mut options);
        self.options.insert(id, options);
        address
    }

    pub(crate) fn start(&mut self, id: u32) {
        let replica = Replica::start(self.options[&id].clone(), Journal::default());
        self.running.insert(id, replica.unwrap());
    }

    pub(crate) fn stop(&mut self, id: u32) {
        self.running.remove(&id).unwrap().shutdown().unwrap();
    }

    pub(crate) fn wipe(&mut self, id: u32) {
        self.stop(id);
        std::fs::remove_dir_all(&self.options[&id].dir).unwrap();
    }

    pub(crate) fn restart_all(&mut self) {
        let ids: Vec<_> = self.running.keys().copied().collect();
        ids.iter().for_each(|&id| self.stop(id));
        ids.iter().for_each(|&id| self.start(id));
    }

    pub(crate) fn add(&mut self, id: u32, through: u32) {
        let address = self.plan_member(id);
        self.start(id);
        self.at(through).add_member(id, &address).unwrap();
    }

    pub(crate) fn at(&self, id: u32) -> &Replica<Journal> {
        &self.running[&id]
    }

    pub(crate) fn status(&self, id: u32) -> Status {
        self.at(id).status().map_err(|_| self.at(id).wait()).unwrap()
    }

    #[track_caller]
    pub(crate) fn await_vote(&self, id: u32) {
        until("it has a vote and a leader", || {
            let status = self.status(id);
            status.role != Role::Joining && status.leader.is_some()
        });
    }

    /// Makes a member the leader, and waits until all follow it.
    pub(crate) fn lead(&self, id: u32) {
        self.at(id).transfer_leadership(id).unwrap();
        self.running.keys().for_each(|&id| drop(self.lines(id)));
    }

    #[track_caller]
    pub(crate) fn lines(&self, id: u32) -> Vec<String> {
        let mut read = Err(Error::Unavailable);
        until("a read is served", || {
            read = self.at(id).read(|journal| journal.lines.clone());
            read != Err(Error::Unavailable)
        });
        read.unwrap()
    }

    /// The members, after everything that is committed.
    pub(crate) fn ids(&self, id: u32) -> Vec<u32> {
        self.lines(id);
        self.status(id).members.iter().map(|member| member.id).collect()
    }

    /// Replicates `count` commands of `bytes` bytes, all at once.
    pub(crate) fn fill(&self, id: u32, count: usize, bytes: usize) {
        let line = |number| format!("{number:04}{}", "-".repeat(bytes - 4));
        let calls: Vec<_> = (0..count).map(|it| self.at(id).replicate_async(line(it))).collect();
        for call in calls {
            futures_lite::future::block_on(call).unwrap();
        }
    }
}
