//! Puts clusters into random states, and kills whatever `ctl status` then says may fail.
//!
//! `SAFETY_SEEDS=FROM..TO` chooses the seeds. A seed decides the layout and the faults, but not
//! their timing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use coracle_engine::{ClusterMap, Reply, SlotId};
use rustix::process::{Pid, Signal, kill_process};

use super::load::Load;
use super::lose_disk;
use super::zones::with_zones;
use crate::common::client::{Client, text};
use crate::common::mount::Tmpfs;
use crate::common::{Cluster, Node, PATIENCE, alone, wait_until, wait_within};
use crate::ctl_cluster::Ctl;

const TEST: &str = "dynamic::safety::whatever_may_fail_can_fail";
/// A zone for each node; `-` is none. Ids decide the first placement, so some begin unsafe.
const LAYOUTS: [&str; 8] = ["abc", "abcab", "aabbcc", "---", "abcabc", "-----", "abcd", "abc-a"];
const DISK_BYTES: u64 = 1 << 30;
/// More than the prepared segments of a log hold, and than a leader keeps for a follower.
const BULK_MIB: usize = 48;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    FullDisk,
    FullMemory,
    Slow,
    Lagging,
    Rebuilding,
    Down,
    Move,
}

const FAULTS: [Fault; 7] = {
    use Fault::{Down, FullDisk, FullMemory, Lagging, Move, Rebuilding, Slow};
    [FullDisk, FullMemory, Slow, Lagging, Rebuilding, Down, Move]
};

#[test]
fn whatever_may_fail_can_fail() {
    let _alone = alone();
    let seeds = std::env::var("SAFETY_SEEDS").ok().map(|range| {
        let (from, to) = range.split_once("..").expect("FROM..TO");
        from.parse().expect("a number")..to.parse().expect("a number")
    });
    let rounds = if seeds.is_some() { 6 } else { 3 };
    let kills: usize = seeds.unwrap_or(0..2).map(|seed| Trial::start(seed).run(rounds)).sum();
    assert!(kills > 0, "nothing was ever said to be safe");
}

struct Trial {
    /// They are unmounted before the cluster removes its directory.
    disks: Vec<Option<Tmpfs>>,
    cluster: Cluster,
    rng: fastrand::Rng,
    /// One in each shard.
    keys: Vec<String>,
    story: String,
}

impl Trial {
    fn start(seed: u64) -> Self {
        let layout = LAYOUTS[seed as usize % LAYOUTS.len()];
        let mut cluster = with_zones(layout, "--wal-max-size 64MiB --checkpoint-bytes 16MiB");
        let mount = |node: &mut Node| {
            let disk = Tmpfs::mount(TEST, &node.data_dir, DISK_BYTES);
            node.data_dir.push("data");
            node.set("--data-dir", &node.data_dir.display().to_string());
            node.start();
            disk
        };
        let disks = cluster.nodes.iter_mut().map(mount).collect();
        cluster.wait_until_ready();
        let map = ClusterMap::of(cluster.configuration().into());
        let key_of = |shard| {
            let is_in =
                |key: &String| map.group_of_slot(SlotId::of_key(key.as_bytes())).get() == shard;
            (0..).map(|number| format!("probe{number}")).find(is_in).expect("endless")
        };
        let (keys, rng) =
            ((0..map.group_count()).map(key_of).collect(), fastrand::Rng::with_seed(seed));
        Self { disks, cluster, rng, keys, story: format!("seed {seed}, zones {layout}") }
    }

    /// Returns how often something was killed.
    #[expect(clippy::print_stderr, reason = "the output shows which states were tried")]
    fn run(mut self, rounds: usize) -> usize {
        self.heal();
        if self.cluster.nodes.len() >= 5 && self.rng.f32() < 0.7 {
            // The founders may still be storing their zones.
            wait_until("it is changed", || self.ctl().succeeds("replicas 5 --computed"));
            self.heal();
        }
        let load = Load::start(&self.cluster.nodes);
        let kills = (0..rounds).filter(|_| self.round()).count();
        load.check(&self.cluster.nodes[0]);
        eprintln!("{}", self.story);
        self.cluster.nodes.iter_mut().for_each(Node::kill);
        kills
    }

    fn round(&mut self) -> bool {
        let mut order = Vec::from_iter(0..self.cluster.nodes.len());
        self.rng.shuffle(&mut order);
        let mut kinds = FAULTS;
        self.rng.shuffle(&mut kinds);
        let mut faults: Vec<_> =
            kinds.into_iter().zip(order.clone()).take(self.rng.usize(1..=2)).collect();
        // A rebuild begins while the other nodes are well.
        faults.sort_by_key(|it| it.0 != Fault::Rebuilding);
        self.story += &format!("\n{faults:?}");
        faults.iter().for_each(|&(fault, at)| self.inject(fault, at, order[order.len() - 1]));
        let slow =
            faults.iter().find(|it| it.0 == Fault::Slow).map(|it| self.cluster.nodes[it.1].pid());
        let is_over = AtomicBool::new(false);
        let has_killed = thread::scope(|scope| {
            if let Some(pid) = slow {
                let is_over = &is_over;
                scope.spawn(move || throttle(pid, is_over));
            }
            let _ends = Raise(&is_over);
            // Those without a fault are the ones that the shards need.
            order.reverse();
            self.kill_what_may_fail(&order, faults.iter().all(|it| it.0 != Fault::FullMemory))
        });
        for (fault, at) in faults {
            match (fault, &self.disks[at]) {
                (Fault::FullDisk, Some(disk)) => disk.unfill(),
                (Fault::FullMemory, _) if self.cluster.nodes[at].is_running() => {
                    assert_eq!(
                        self.cluster.nodes[at].client().run("CONFIG SET maxmemory 0"),
                        Reply::OK
                    );
                }
                _ => {}
            }
        }
        self.heal();
        has_killed
    }

    fn inject(&mut self, fault: Fault, at: usize, via: usize) {
        let port = self.cluster.nodes[via].ports.plain;
        let node = &mut self.cluster.nodes[at];
        match (fault, &self.disks[at]) {
            (Fault::FullDisk, Some(disk)) => {
                disk.fill();
                wait_until("it has noticed", || {
                    node.client().info::<String>("coracle_disk_space") != "ok"
                        || !write(port, 1, 8, 1 << 20)
                });
                write(port, self.rng.usize(..BULK_MIB), 8, 1 << 20);
            }
            (Fault::FullMemory, _) => {
                assert_eq!(node.client().run("CONFIG SET maxmemory 64mb"), Reply::OK);
                write(port, 2000, 60_000, 1);
            }
            (Fault::Lagging, _) => {
                node.pause();
                write(port, BULK_MIB, 8, 1 << 20);
                node.resume();
            }
            (Fault::Rebuilding, _) => {
                let lost = lose_disk(node);
                node.set("--replaces-disk", &lost);
                node.start();
            }
            (Fault::Down, _) => node.kill(),
            (Fault::Move, _) => {
                let (drain, add) =
                    (format!("node drain {}", node.id), format!("node add {}", node.id));
                let changes = [&drain, &add, "replicas 3 --computed", "replicas 5 --computed"];
                let mut changes = Vec::from(changes);
                self.rng.shuffle(&mut changes);
                let made = changes.into_iter().find(|line| Ctl(port).succeeds(line));
                self.story += &format!(" {made:?}");
            }
            (Fault::FullDisk | Fault::Slow, _) => {}
        }
    }

    /// `order` has the indexes of the nodes, the first victims first.
    fn kill_what_may_fail(&mut self, order: &[usize], has_memory: bool) -> bool {
        let status = Ctl(self.cluster.nodes[order[0]].ports.plain).json("status");
        let count = |name: &str| status[name].as_u64().unwrap_or(0) as usize;
        let zone_of = |at: usize| &status["nodes"][(at + 1).to_string()]["zone"];
        let victims: Vec<usize> = if count("zones_may_fail") > 0 && self.rng.f32() < 0.6 {
            order
                .iter()
                .copied()
                .filter(|&at| !zone_of(at).is_null() && zone_of(at) == zone_of(order[0]))
                .collect()
        } else {
            order[..count("may_fail")].to_vec()
        };
        self.story += &format!(
            ": {} nodes or {} zones may fail, killed {victims:?}",
            count("may_fail"),
            count("zones_may_fail")
        );
        victims.iter().for_each(|&at| self.cluster.nodes[at].kill());
        let running = self.cluster.running();
        let via = order.iter().find(|at| running.contains(at)).expect("a majority is left");
        for key in self.keys.iter().filter(|_| !victims.is_empty()) {
            // A node without memory refuses new data before any failure.
            let line = if has_memory { format!("SET {key} 1") } else { format!("DEL {key}") };
            let words = Vec::from_iter(line.split(' '));
            let port = self.cluster.nodes[*via].ports.plain;
            wait_until(&format!("{line} works; {}\n{status}", self.story), || {
                let reply = Client::connect(port).and_then(|mut client| client.call(&words));
                reply.is_ok_and(|reply| !matches!(reply, Reply::Error(_)))
            });
        }
        !victims.is_empty()
    }

    /// Starts all nodes, deletes the bulk, and waits until all is well.
    fn heal(&mut self) {
        for node in &mut self.cluster.nodes {
            if !node.is_running() {
                node.start();
            }
        }
        self.cluster.wait_until_ready();
        wait_until("the bulk is deleted", || {
            let mut client = self.cluster.nodes[0].client();
            client.run("SELECT 1");
            text(&client.run("FLUSHDB")) == "OK"
        });
        wait_within(3 * PATIENCE, &format!("all is well; {}", self.story), || {
            let status = self.ctl().json("status");
            status["settled"] == true && status["unhealthy"] == 0
        });
        // With one or two replicas, the next rebuild would lose data.
        let drained = self
            .cluster
            .configuration()
            .nodes
            .into_iter()
            .filter(|it| it.1.state != coracle_control::NodeState::Active);
        if self.cluster.configuration().replicas_per_shard().any(|count| count < 3) {
            let ids = Vec::from_iter(drained.map(|it| it.0.to_string())).join(" ");
            self.ctl().run(&format!("node add {ids}"), 0);
            self.heal();
        }
    }

    fn ctl(&self) -> Ctl {
        Ctl(self.cluster.nodes[0].ports.plain)
    }
}

/// Writes keys into database 1, until one is refused. Returns whether none was.
fn write(port: u16, count: usize, key_bytes: usize, value_bytes: usize) -> bool {
    let Ok(mut client) = Client::connect(port) else { return false };
    client.reply_within(Duration::from_secs(5));
    let (value, is_selected) = ("v".repeat(value_bytes), client.call(&["SELECT", "1"]).is_ok());
    let set = |number: usize| {
        let reply = client.call(&["SET", &format!("{number:key_bytes$}"), &value]);
        reply.is_ok_and(|reply| reply == Reply::OK)
    };
    is_selected && (0..count).all(set)
}

/// Lets a process run for a tenth of the time, as under a tight CPU quota.
fn throttle(pid: u32, is_over: &AtomicBool) {
    let pid = Pid::from_raw(pid.cast_signed()).expect("not zero");
    while !is_over.load(Ordering::Relaxed) {
        for (signal, ms) in [(Signal::STOP, 150), (Signal::CONT, 15)] {
            // It may have been killed.
            if kill_process(pid, signal).is_err() {
                return;
            }
            thread::sleep(Duration::from_millis(ms));
        }
    }
}

/// Sets a flag when it is dropped, also by a panic.
struct Raise<'a>(&'a AtomicBool);

impl Drop for Raise<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
