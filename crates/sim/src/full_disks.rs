//! A phase in which clients fill small disks, go on with writes that add no data, and then delete.
//! Deleting must work, and must make the cluster take new data again, also on a node with a smaller
//! disk that the others have left behind.
//!
//! The clients read no replies: the checks look at the replicas. The keys of the earlier phases are
//! read afterwards, so a value that is freed too early shows in their history.

use coracle_engine::command::decode;
use coracle_engine::{DiskSpace, Input, ReadMode, Request, SlotId, Via};
use coracle_wal::Disk;

use crate::event::Step;
use crate::host::{GROWER, Host};
use crate::lifecycle::Crash;
use crate::plan::{Fault, MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::world::World;

/// Writes that a full disk lets through; `@` is a key that exists.
const SMALL_WRITES: &[&str] = &[
    "PEXPIRE @ 900000000",
    "GETEX @ PX 900000000",
    "PERSIST @",
    "DEL xmissing",
    "DEL xmissing xabsent",
    "LPOP xmissing",
];
/// Time between two commands.
const PAUSE: Micros = 2 * MS;
/// The disks count as full once they have been so for this long, which is a few checkpoints.
const FULL_FOR: Micros = 4 * SECOND;
/// Time in which they must get there.
const FILLING_MAX: Micros = 300 * SECOND;
/// Time for deletes, and again for new data after them.
const RECOVERY: Micros = 60 * SECOND;
/// Connections, which are used in turn. A command is given up when its own comes again.
const CONNECTIONS: u64 = 64;

struct Filler<'a> {
    world: &'a mut World,
    nodes: Vec<usize>,
    /// The host of each connection that is open.
    open: [Option<usize>; CONNECTIONS as usize],
    sent: u64,
}

impl World {
    /// Fills the disks and empties them again, if the plan says so.
    pub(crate) fn fill_disks(&mut self) -> Step {
        if !self.plan.has_full_disks {
            return Ok(());
        }
        // The end of such a spell would make its disk endless again.
        while self.spells.keys().any(|&(fault, _)| fault == Fault::FullDisk) {
            self.run_until(self.now + SECOND / 10)?;
        }
        let nodes: Vec<_> = (0..self.nodes.len()).filter(|&it| self.is_whole(it)).collect();
        let (usual, are_equal) = (self.rng.between(8, 20), self.rng.chance(0.5));
        let own = |_| if are_equal { usual } else { *self.rng.pick(&[8, 10, 16, 24, 24, 24]) };
        let segments: Vec<_> = (0..self.nodes.len()).map(own).collect();
        let in_logs = self.hosts.iter().flat_map(|it| &it.storage).map(|it| it.wal().disk_bytes());
        let most = in_logs.max().unwrap_or(0);
        for (number, host) in self.hosts.iter().enumerate() {
            let size = most + segments[self.node_of(number)] * self.plan.disk.segment_bytes;
            let used = host.storage.as_ref().map_or(0, |it| it.wal().disk_bytes());
            host.disk.set_free(Some(size - used));
        }
        let mut filler = Filler { world: self, nodes, open: [None; _], sent: 0 };
        let keys = filler.fill()?;
        filler.write_without_data(&keys)?;
        let kept = filler.delete_most(&keys)?;
        filler.expect_room()?;
        filler.delete(kept)?;
        filler.expect_all_in_service()?;
        (0..CONNECTIONS).for_each(|serial| filler.close(serial));
        self.settle()?;
        self.hosts.iter().for_each(|host| host.disk.set_free(None));
        Ok(())
    }
}

impl Filler<'_> {
    /// Writes values until no shard takes any more. Returns the keys that exist.
    fn fill(&mut self) -> Result<Vec<String>, Failure> {
        let segment_bytes = self.world.plan.disk.segment_bytes;
        let longest = if self.world.plan.has_tiny_limits() { 12_000 } else { segment_bytes / 16 };
        let (mut keys, mut grown_at) = (Vec::new(), self.world.now);
        let end = self.world.now + FILLING_MAX;
        while self.world.now < grown_at + FULL_FOR {
            if self.world.now > end {
                self.fail(&format!("the disks are not full after {} writes", keys.len()))?;
            }
            let value = "v".repeat(self.world.rng.between(longest / 2, longest) as usize);
            // Lists of all keys may show any that begins with `x`.
            let key = format!("xfill{}", keys.len());
            self.send(&format!("SET {key} {value}"))?;
            self.wait(4 * PAUSE)?;
            if self.exists(&key) || !self.is_full() {
                grown_at = self.world.now;
            }
            if self.is_full() {
                self.wait(50 * PAUSE)?;
            }
            keys.push(key);
        }
        keys.retain(|key| self.exists(key));
        Ok(keys)
    }

    /// Sends small writes that take more than all the reserve, if each has a block of its own.
    fn write_without_data(&mut self, keys: &[String]) -> Step {
        let pause = *self.world.rng.pick(&[1, 4, 16]) * PAUSE;
        for _ in 0..8 * self.world.plan.disk.segment_bytes / 4096 {
            let (write, key) = (self.world.rng.pick(SMALL_WRITES), self.world.rng.pick(keys));
            self.send(&write.replace('@', key))?;
            self.wait(pause)?;
        }
        self.restart_sometimes()
    }

    /// Deletes the newest keys, the oldest, or some of all ages. Returns the others, which
    /// must stay readable.
    fn delete_most<'k>(&mut self, keys: &'k [String]) -> Result<Vec<&'k String>, Failure> {
        let way = self.world.rng.below(3);
        let is_kept = |at: usize| match way {
            0 => at < keys.len() / 4,
            1 => at >= keys.len() / 4 * 3,
            _ => at.is_multiple_of(4),
        };
        let those =
            |kept| (0..keys.len()).filter(move |&at| is_kept(at) == kept).map(|at| &keys[at]);
        self.delete(those(false).collect())?;
        self.wait(FULL_FOR)?;
        self.restart_sometimes()?;
        those(true).try_for_each(|key| self.send(&format!("GET {key}")))?;
        Ok(those(true).collect())
    }

    fn delete(&mut self, mut left: Vec<&String>) -> Step {
        let end = self.world.now + RECOVERY;
        while !left.is_empty() {
            if self.world.now > end {
                return self.fail(&format!("{} keys cannot be deleted", left.len()));
            }
            for key in &left {
                self.send(&format!("DEL {key}"))?;
            }
            self.wait(SECOND / 2)?;
            left.retain(|key| self.exists(key));
        }
        Ok(())
    }

    fn expect_all_in_service(&mut self) -> Step {
        // Replicas may be half rebuilt then.
        for _ in 0..2 {
            let time = self.world.rng.below(4 * SECOND);
            self.wait(time)?;
            self.restart_sometimes()?;
        }
        let end = self.world.now + RECOVERY;
        while self.is_full() {
            if self.world.now > end {
                return self.fail("a disk stays full after all was deleted");
            }
            self.wait(SECOND / 10)?;
        }
        Ok(())
    }

    fn expect_room(&mut self) -> Step {
        let end = self.world.now + RECOVERY;
        let keys = Vec::from_iter((0..16).map(|number| format!("xafter{number}")));
        while let Some(key) = keys.iter().find(|key| !self.exists(key)) {
            if self.world.now > end {
                return self.fail("no new data is taken after three quarters were deleted");
            }
            self.send(&format!("SET {key} 1"))?;
            self.wait(SECOND / 10)?;
        }
        Ok(())
    }

    fn restart_sometimes(&mut self) -> Step {
        let node = *self.world.rng.pick(&self.nodes);
        if self.world.rng.chance(0.5) {
            self.world.crash(node, Crash::Power);
            self.world.start_node(node)?;
            self.world.end_silence(&[node]);
            self.wait(FULL_FOR)?;
        }
        Ok(())
    }

    /// Sends a command to any node.
    fn send(&mut self, line: &str) -> Step {
        let serial = self.sent % CONNECTIONS;
        self.sent += 1;
        self.close(serial);
        let world = &mut *self.world;
        let node = *world.rng.pick(&self.nodes);
        let (host, at) = (world.hosts_of(node).start, world.nodes[node].wall(world.now));
        let state = &mut world.hosts[host];
        if state.core.is_some() {
            let (client, token) = (state.hold_connection(GROWER, serial), state.token());
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let command = decode(&words, at).expect("it is valid");
            let (via, read_mode) = (Via::Plain, ReadMode::Leader);
            let request = Request { client, token, via, read_mode, at, command };
            state.core.as_mut().expect("it runs").handle(Input::Request(request));
            self.open[serial as usize] = Some(host);
            world.wake(host);
        }
        self.wait(PAUSE)
    }

    fn close(&mut self, serial: u64) {
        if let Some(host) = self.open[serial as usize].take() {
            self.world.hosts[host].client_gone(GROWER, serial);
        }
    }

    fn wait(&mut self, time: Micros) -> Step {
        self.world.run_until(self.world.now + time)
    }

    /// Whether the replica that has applied the most has the key.
    fn exists(&self, key: &str) -> bool {
        let group = self.world.map.group_of_slot(SlotId::of_key(key.as_bytes()));
        let cores = self.nodes.iter().filter_map(|&node| self.world.core_with(node, group));
        let newest = cores.max_by_key(|core| core.raft(group).map(|raft| raft.applied_index()));
        newest.is_some_and(|core| core.version_of(group, key.as_bytes()).is_some())
    }

    fn is_full(&self) -> bool {
        let mut cores = self.world.hosts.iter().flat_map(|host| &host.core);
        cores.any(|core| core.disk_space() != DiskSpace::Ample)
    }

    fn fail(&self, text: &str) -> Step {
        let logs: String = self.world.hosts.iter().filter_map(describe_log).collect();
        Err(self.world.failure("full disks", format!("{text}{logs}")))
    }
}

/// Where the space of a core is, in KiB.
fn describe_log(host: &Host) -> Option<String> {
    let (core, wal) = (host.core.as_ref()?, host.storage.as_ref()?.wal());
    let live = core.live_bytes_by_segment(wal.complete_segments().map(|(number, _)| number));
    let segments = wal.complete_segments().zip(live).filter(|((_, bytes), _)| *bytes > 0);
    let segments =
        segments.map(|((at, bytes), live)| format!(" {at}:{}/{}", live >> 10, bytes >> 10));
    Some(format!(
        "\n{} is {}, has {} ready and {} free, {} failed checkpoints, \
         starts at {} (on disk {}); live:{}",
        host.addr,
        core.disk_space().name(),
        wal.reserved_bytes() >> 10,
        host.disk.available_bytes().ok()?? >> 10,
        core.stats().checkpoints_failed,
        wal.log_start().number(),
        wal.recorded_log_start().number(),
        segments.collect::<String>(),
    ))
}
