//! Fault injection: crashes and restarts, network partitions, paused processes and stalled disks.

use coracle_engine::testing::addr;
use coracle_engine::{CoreAddr, CoreConfig, Input};
use coracle_raft::NodeId;

use crate::testing::Cluster;
use crate::testing::machine::Arrival;

impl Cluster {
    /// Starts a node from its disks.
    pub fn start(&mut self, node: u32) {
        for core in self.cores_of(node) {
            let at = addr(node, core);
            let seed = self.below(u64::MAX);
            let mut config = CoreConfig::new(at, self.machines[&at].map.clone());
            config.seed = seed;
            // Of some cores old segments are never read as a whole, of others always.
            config.segment_bytes = if seed.is_multiple_of(2) { 0 } else { u64::MAX };
            (self.configure)(&mut config);
            let (segment_bytes, now) = (self.options.segment_bytes, self.now());
            let machine = self.machines.get_mut(&at).expect("an address of this cluster");
            machine.start(config, segment_bytes, now);
            if let Some((watch, core)) = self.watch.as_mut().zip(machine.core()) {
                watch.started(at, core);
            }
            self.outbox.push_back(at);
        }
    }

    /// Whether a node runs.
    pub fn is_up(&self, node: u32) -> bool {
        self.machines[&addr(node, 0)].process.is_some()
    }

    /// Crashes a node; whatever is not durable is lost.
    pub fn kill(&mut self, node: u32) {
        let gone: Vec<_> = self.cores_of(node).map(|core| addr(node, core)).collect();
        for &at in &gone {
            let ran = self.machine(at).stop();
            if let Some(watch) = self.watch.as_mut().filter(|_| ran) {
                watch.stopped(at);
            }
        }
        let others: Vec<_> = self.machines.keys().copied().collect();
        for at in gone {
            for &other in &others {
                self.break_link(at, other);
            }
        }
    }

    /// Cuts every link between two nodes.
    pub fn cut(&mut self, a: u32, b: u32) {
        let pair = |a, b| (NodeId::new(a), NodeId::new(b));
        self.cut.extend([pair(a, b), pair(b, a)]);
        for x in self.cores_of(a) {
            for y in self.cores_of(b) {
                self.break_link(addr(a, x), addr(b, y));
            }
        }
    }

    /// Drops all messages from one node to another, and neither notices.
    pub fn mute(&mut self, from: u32, to: u32) {
        self.cut.insert((NodeId::new(from), NodeId::new(to)));
    }

    /// Partitions a node from all others.
    pub fn isolate(&mut self, node: u32) {
        for other in (1..=self.options.nodes).filter(|&other| other != node) {
            self.cut(node, other);
        }
    }

    /// Heals all network partitions.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// Pauses a node, or resumes it and delivers all that was sent to it meanwhile.
    pub fn pause(&mut self, node: u32, is_paused: bool) {
        self.cores_of(node).for_each(|core| self.pause_core(addr(node, core), is_paused));
    }

    /// The same for one core.
    pub fn pause_core(&mut self, at: CoreAddr, is_paused: bool) {
        let machine = self.machine(at);
        machine.is_paused = is_paused;
        for arrival in std::mem::take(&mut machine.inbox) {
            self.arrive(at, arrival);
        }
    }

    /// Stalls all log writes of a node, or lets them complete again.
    pub fn freeze_disk(&mut self, node: u32, is_frozen: bool) {
        for core in self.cores_of(node) {
            self.freeze_log(addr(node, core), is_frozen);
        }
    }

    /// The same for one core.
    pub fn freeze_log(&mut self, at: CoreAddr, is_frozen: bool) {
        let machine = self.machine(at);
        machine.is_frozen = is_frozen;
        if !is_frozen {
            for id in std::mem::take(&mut machine.stalled) {
                self.arrive(at, Arrival::Written(id));
            }
        }
    }

    /// Sets whether a node gets no ticks. It still handles messages.
    pub fn stop_ticks(&mut self, node: u32, stops: bool) {
        for core in self.cores_of(node) {
            self.machine(addr(node, core)).gets_no_ticks = stops;
        }
    }

    /// Stalls the reads of a running core's log, or lets them complete again.
    pub fn delay_reads(&mut self, at: CoreAddr, delays: bool) {
        let delayed = &mut self.machine(at).delayed_reads;
        if delays {
            delayed.get_or_insert_default();
        } else {
            delayed.take().into_iter().flatten().for_each(|id| self.arrive(at, Arrival::Read(id)));
        }
    }

    pub(super) fn link(&self, a: CoreAddr, b: CoreAddr) -> u64 {
        self.links.get(&(a.min(b), a.max(b))).copied().unwrap_or(0)
    }

    fn break_link(&mut self, a: CoreAddr, b: CoreAddr) {
        if a == b {
            return;
        }
        *self.links.entry((a.min(b), a.max(b))).or_default() += 1;
        self.give(a, Input::PeerLost(b));
        self.give(b, Input::PeerLost(a));
    }
}
