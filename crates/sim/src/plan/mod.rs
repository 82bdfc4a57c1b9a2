//! The plan of a run, drawn from its seed: the shape of the cluster, the load, and the kinds and
//! rates of faults.
//!
//! A run gets only some kinds of faults: a swarm of different runs finds more bugs than one run
//! that does everything (Groce et al., "Swarm Testing", ISSTA 2012).

mod backups;
mod changes;
mod collections;
mod draw_backups;
mod draw_collections;
mod draw_colocated;
mod draw_cores;
mod draw_events;
mod draw_failover;
mod draw_fields;
mod draw_full_disks;
mod draw_limits;
mod draw_pipelines;
mod draw_pops;
mod draw_restores;
mod draw_scripts;
mod draw_sessions;
mod draw_sole;
mod draw_splits;
mod draw_steps;
mod draw_waits;
mod fault;
mod leases;
mod pipelines;
mod profile;
mod sessions;
mod transactions;
mod waits;

use std::fmt;
use std::time::Duration;

use coracle_engine::testing;
use coracle_raft::{GroupId, NodeId};

pub use self::backups::BackupPlan;
pub use self::changes::ChangePlan;
pub use self::collections::CollectionPlan;
pub use self::fault::Fault;
pub use self::leases::LeasePlan;
pub use self::pipelines::PipelinePlan;
pub use self::profile::Profile;
pub use self::sessions::SessionPlan;
pub use self::transactions::TransactionPlan;
pub use self::waits::WaitPlan;
use crate::queue::Micros;
use crate::rng::Rng;

/// One simulated second.
pub const SECOND: Micros = 1_000_000;
/// One simulated millisecond.
pub const MS: Micros = 1000;

/// Time between ticks.
const TICK: Micros = 25 * MS;
/// The longest election timeout: raft draws from 20 to 39 ticks.
pub(crate) const ELECTION_TIMEOUT_MAX: Micros = 40 * TICK;
/// Election timeouts that a quorum may need to serve every group again. One passes until followers
/// miss a leader that is gone, and up to 2 more until a leader outside the quorum that cannot lead
/// steps down; a vote may be split again and again, with clocks that differ by a fifth; a follower
/// may need a snapshot, of which a lost piece is sent again after one; and the probes of every
/// group follow each other, each up to half a timeout at every host that cannot serve.
const RECOVERY_ELECTIONS: u64 = 12;

/// Parameters of the simulated network.
#[derive(Clone, Debug)]
pub struct NetPlan {
    /// Minimum and maximum delay.
    pub delay: (Micros, Micros),
    /// Share of frames that take up to a hundred times as long.
    pub spikes: f64,
    /// Raft messages travel one by one, as datagrams would.
    pub datagrams: bool,
    /// Share of datagrams that are lost.
    pub loss: f64,
    /// Share of datagrams that are duplicated.
    pub duplicates: f64,
    /// Share of datagrams that are reordered.
    pub reorder: f64,
    /// Share of frames with changed bytes while [`Fault::Corrupt`] is on.
    pub corrupt: f64,
}

/// Parameters of the simulated disks and of the log.
#[derive(Clone, Debug)]
pub struct DiskPlan {
    /// Minimum and maximum latency of an operation.
    pub latency: (Micros, Micros),
    /// Share of operations that take 10 to 640 times as long, as when a device stops to erase.
    pub hiccups: f64,
    /// Size from which a batch does not wait for the writes before it.
    pub overlap_bytes: usize,
    /// Size of a segment file.
    pub segment_bytes: u64,
    /// Maximum number of segments that the log should have.
    pub log_segments: u64,
    /// Size of the value cache.
    pub value_cache_bytes: usize,
    /// Limit of the computed values that are kept in memory only.
    pub computed_bytes: usize,
    /// Bytes appended between two checkpoints.
    pub checkpoint_bytes: u64,
    /// Longest time between two checkpoints.
    pub checkpoint_period: Micros,
    /// Factor by which the steps of checkpoints and garbage collection are smaller than in a node.
    pub scale_down: u64,
}

impl DiskPlan {
    /// The configuration of the cores' drivers.
    pub(crate) fn driver(&self) -> coracle_driver::Config {
        coracle_driver::Config {
            overlap_bytes: self.overlap_bytes,
            log_bytes_max: self.log_segments * self.segment_bytes,
            checkpoint_bytes: self.checkpoint_bytes,
            checkpoint_period: Duration::from_micros(self.checkpoint_period),
            scale_down: self.scale_down,
            ..coracle_driver::Config::default()
        }
    }
}

/// Parameters of the clients' workload.
#[derive(Clone, Debug)]
pub struct LoadPlan {
    /// Clients, each with one command or one pipeline under way.
    pub clients: u32,
    /// Mean time between an answer and the next command.
    pub think: Micros,
    /// Time after which a client gives up on an answer.
    pub timeout: Micros,
    /// Keys that all clients share, with each tag.
    pub keys: u64,
    /// Hash tags of the keys. With more than one, all clients use the same tag for a while, so
    /// that all but one bucket are idle; with one, it is empty and keys are spread evenly.
    pub tags: u64,
    /// Length of the longest value.
    pub value_bytes_max: usize,
    /// Share of values that are longer than a few bytes.
    pub long_values: f64,
    /// Share of commands that read the whole keyspace.
    pub whole: f64,
    /// Share of commands that are `FLUSHALL`.
    pub flush: f64,
    /// Share of commands on keys that get `PFADD`, whatever they hold.
    pub hyperloglogs: f64,
}

/// All parameters of a run, as drawn from its seed.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// Nodes at the first start.
    pub nodes: u32,
    /// Cores per node.
    pub cores: u16,
    /// Cores of each spare; empty if they are like the founders.
    pub spare_cores: Vec<u16>,
    /// Number of groups, without the controller.
    pub groups: u32,
    /// Number of buckets.
    pub buckets: u16,
    /// Time between ticks.
    pub tick: Micros,
    /// Maximum clock drift of the nodes, in parts per million.
    pub drift_ppm: u64,
    /// Bytes of applied entries a core keeps in memory.
    pub cache_bytes: usize,
    /// Length of the first phase, with faults everywhere.
    pub faulty: Micros,
    /// Time limit for a quorum to serve every group again once its faults have ended.
    pub recovery_max: Micros,
    /// Mean time between two faults.
    pub fault_every: Micros,
    /// How many times shorter than usual faults last.
    pub haste: u64,
    /// Kinds of faults of this run. One that is listed several times happens more often.
    pub faults: Vec<Fault>,
    /// The node that permanent damage may hit: one with replicas, or a spare that may get some.
    pub victim: u32,
    /// The network.
    pub net: NetPlan,
    /// Disks.
    pub disk: DiskPlan,
    /// The clients' workload.
    pub load: LoadPlan,
    /// Operators; none in a cluster that stays as it is.
    pub changes: Option<ChangePlan>,
    /// Sessions; none if clients never retry.
    pub sessions: Option<SessionPlan>,
    /// Leases; none if every read has its round.
    pub leases: Option<LeasePlan>,
    /// Transactions; none if each command stays in one bucket.
    pub transactions: Option<TransactionPlan>,
    /// Collections; none if all keys hold strings.
    pub collections: Option<CollectionPlan>,
    /// Backups; none if nobody makes any.
    pub backups: Option<BackupPlan>,
    /// Pipelines in connection order; none if all clients have bucket order.
    pub pipelines: Option<PipelinePlan>,
    /// Listers; none if no check limits how long commands wait for each other.
    pub waits: Option<WaitPlan>,
    /// Steps and pieces have a few rows.
    pub has_small_steps: bool,
    /// Many scripts find their keys as they go.
    pub has_walks: bool,
    /// Most key sets are in colocated databases.
    pub has_colocation: bool,
    /// Workers pop jobs with redelivery.
    pub has_redelivery: bool,
    /// Clients pop with default settings.
    pub has_pops: bool,
    /// The groups are whole at first, and operators may split them from this time on.
    pub splits_at: Option<Micros>,
    /// No client waits for the split, and faults follow it.
    pub harms_splits: bool,
    /// Cores follow key events.
    pub has_events: bool,
    /// Clients take a few keys across tiny limits together.
    pub has_growing_keys: bool,
    /// In the end, volumes are restored from copies of any moment.
    pub has_restores: bool,
    /// In the end, clients fill small disks and empty them again.
    pub has_full_disks: bool,
}

impl Fault {
    /// Whether few runs meet it.
    const fn is_rare(self) -> bool {
        matches!(self, Self::BadCheckpoint | Self::Stray | Self::LostEntry)
    }
}

impl LoadPlan {
    /// How long one tag is in use.
    const TAG_TIME: Micros = 4 * SECOND;

    /// The key prefix at a time.
    pub fn tag(&self, now: Micros) -> String {
        self.tag_of(now / Self::TAG_TIME % self.tags)
    }

    /// The key prefix of a tag.
    pub fn tag_of(&self, number: u64) -> String {
        if self.tags == 1 { String::new() } else { format!("{{{number}}}") }
    }
}

impl Plan {
    /// Draws the plan of a seed. `seconds` is the length of the first phase.
    pub fn draw(seed: u64, profile: Profile, seconds: u64) -> Self {
        let mut rng = Rng::new(seed, "plan");
        let profile = match profile {
            _ if profile.is_condensed() && rng.chance(0.25) => {
                *rng.pick(&[Profile::Rot, Profile::Amnesia])
            }
            Profile::Mix
            | Profile::Moves
            | Profile::Sessions
            | Profile::SessionMoves
            | Profile::Leases
            | Profile::Replicas
            | Profile::Transactions
            | Profile::TransactionMoves
            | Profile::Collections
            | Profile::CollectionMoves
            | Profile::Queues
            | Profile::QueueMoves => *rng.pick(&[
                Profile::Mix,
                Profile::Mix,
                Profile::Mix,
                Profile::Crash,
                Profile::Network,
                Profile::Disk,
                Profile::Rot,
                Profile::Amnesia,
            ]),
            chosen => chosen,
        };
        let calm = profile == Profile::Calm;
        let nodes = if !calm && rng.chance(0.15) { 5 } else { 3 };
        let cores = if !calm && rng.chance(0.3) { 2 } else { 1 };
        let mut faults: Vec<Fault> = Fault::ALL
            .iter()
            .copied()
            .filter(|fault| !fault.is_rare())
            .filter(|fault| fault.in_profile(profile) && rng.chance(0.35))
            .collect();
        if !calm && faults.is_empty() {
            faults.push(if rng.chance(0.5) { Fault::Kill } else { Fault::Isolate });
        }
        let wanted: &[Fault] = match profile {
            Profile::Rot => &[Fault::BitRot, Fault::Misdirect, Fault::StaleBlock, Fault::BadSector],
            Profile::Amnesia => &[Fault::Wipe, Fault::OldCopy],
            Profile::Clocks => &[Fault::ClockJump],
            _ => &[],
        };
        let mut rare = Rng::new(seed, "rare faults");
        let rarely = |fault: &Fault| {
            fault.is_rare() && *fault != Fault::LostEntry && fault.in_profile(profile)
        };
        faults.extend(Fault::ALL.iter().filter(|fault| rarely(fault) && rare.chance(0.2)));
        if faults.contains(&Fault::BadCheckpoint) && !faults.contains(&Fault::DeathAtIo) {
            faults.push(Fault::DeathAtIo);
        }
        // With both faults, no replica might have an intact copy left.
        let loses = Fault::LostEntry.in_profile(profile) && !faults.contains(&Fault::OldValue);
        if loses && Rng::new(seed, "lost entries").chance(0.3) {
            faults.push(Fault::LostEntry);
        }
        // Where much else goes on there is less damage.
        if profile == Profile::Rot && rng.chance(0.3) {
            let few = [Fault::Kill, Fault::PowerLoss, Fault::LostEntry];
            faults.retain(|fault| few.contains(fault) || wanted.contains(fault));
        }
        if !wanted.is_empty() && !faults.iter().any(|fault| wanted.contains(fault)) {
            faults.push(*rng.pick(wanted));
        }
        let may_lose_files = matches!(profile, Profile::Mix | Profile::Crash | Profile::Disk);
        if may_lose_files && Rng::new(seed, "lost files").chance(0.2) {
            faults.extend([Fault::LostLog, Fault::LostLog, Fault::LostCheckpoints]);
        }
        let fails_reads = faults.contains(&Fault::OldValue) || faults.contains(&Fault::ReadError);
        let has_hyperloglogs = fails_reads && Rng::new(seed, "hyperloglogs").chance(0.5);
        let datagrams = !calm && rng.chance(0.5);
        let rate = |rng: &mut Rng, max: f64| {
            if datagrams && rng.chance(0.6) { rng.unit() * max } else { 0.0 }
        };
        let net = NetPlan {
            delay: (rng.between(30, 100), rng.between(150, 3000)),
            spikes: if !calm && rng.chance(0.5) { rng.unit() * 0.02 } else { 0.0 },
            datagrams,
            loss: rate(&mut rng, 0.2),
            duplicates: rate(&mut rng, 0.2),
            reorder: rate(&mut rng, 0.5),
            corrupt: 0.002 + rng.unit() * 0.02,
        };
        let mut whole = Rng::new(seed, "whole");
        let has_keyspace_ops = whole.chance(0.3);
        let load = LoadPlan {
            clients: rng.between(4, 12) as u32,
            think: *rng.pick(&[2, 10, 30, 80]) * MS,
            timeout: rng.between(2, 8) * SECOND,
            keys: rng.between(3, 24),
            tags: *rng.pick(&[1, 1, 3]),
            value_bytes_max: *rng.pick(&[20, 300, 6000, 40_000]),
            // Many: logs outgrow what is kept in memory, and are read back.
            long_values: *rng.pick(&[0.1, 0.1, 0.8]),
            whole: if has_keyspace_ops { *whole.pick(&[0.01, 0.05]) } else { 0.0 },
            flush: if has_keyspace_ops { *whole.pick(&[0.001, 0.01]) } else { 0.0 },
            hyperloglogs: if has_hyperloglogs { 0.2 } else { 0.0 },
        };
        // The largest pieces of snapshots must fit into a segment.
        let segments: &[u64] = match load.value_bytes_max {
            0..100 => &[64 << 10, 128 << 10, 1 << 20],
            100..1000 => &[128 << 10, 256 << 10, 1 << 20],
            1000..10_000 => &[512 << 10, 1 << 20],
            _ => &[2 << 20],
        };
        let overlap_bytes = coracle_driver::Config::default().overlap_bytes;
        let disk = DiskPlan {
            latency: (rng.between(50, 200), rng.between(300, 4000)),
            hiccups: *rare.pick(&[0.0, 0.0005, 0.005]),
            overlap_bytes: *rng.pick(&[0, overlap_bytes]),
            segment_bytes: *rng.pick(segments),
            checkpoint_period: *rng.pick(&[1, 3, 10, 300]) * SECOND,
            log_segments: *rng.pick(&[4, 6, 12, 40]),
            value_cache_bytes: *rng.pick(&[0, 4 << 10, 64 << 10, 1 << 20]),
            computed_bytes: *rng.pick(&[0, 1 << 10, 64 << 10]),
            checkpoint_bytes: *rng.pick(&[16 << 10, 64 << 10, 256 << 10, 1 << 20]),
            scale_down: *rng.pick(&[1024, 256, 32]),
        };
        let (load, disk) = match faults.contains(&Fault::OldValue) {
            true => with_old_values(load, disk, &mut rng),
            false => (load, disk),
        };
        let (load, disk) = match faults.contains(&Fault::BadCheckpoint) {
            true => with_short_logs(load, disk, &mut rare),
            false => (load, disk),
        };
        // A read can fail only if the value is not in memory.
        let disk = if has_hyperloglogs {
            DiskPlan { value_cache_bytes: 0, computed_bytes: 0, ..disk }
        } else {
            disk
        };
        let groups = rng.between(1, 4) as u32;
        // Another group on the core would need what comes before a snapshot.
        let alone = faults.contains(&Fault::BadCheckpoint) && rare.chance(0.5);
        let groups = if alone { 1 } else { groups };
        let buckets = (rng.between(1, 4) as u16) * groups as u16;
        // Of five nodes some may have no replica: no log to damage.
        let map = testing::map_of(nodes, cores, buckets, groups);
        let has_log = |node_index: u32| {
            let mut groups = (0..groups).map(GroupId::new);
            groups.any(|group| map.replicas(group).any(|id| id == NodeId::new(node_index + 1)))
        };
        let homes: Vec<u32> = (0..nodes).filter(|&node_index| has_log(node_index)).collect();
        Self {
            seed,
            nodes,
            cores,
            groups,
            buckets,
            tick: TICK,
            drift_ppm: match profile {
                Profile::Calm => 0,
                Profile::Clocks => *rng.pick(&[0, 1000]),
                _ => *rng.pick(&[0, 1000, 200_000]),
            },
            cache_bytes: *rng.pick(&[256 << 10, 4 << 20]),
            faulty: seconds * SECOND,
            recovery_max: RECOVERY_ELECTIONS * ELECTION_TIMEOUT_MAX,
            fault_every: rng.between(300, 4000) * MS,
            haste: 1,
            faults,
            victim: *rng.pick(&homes),
            net,
            disk,
            load,
            changes: None,
            sessions: None,
            leases: None,
            transactions: None,
            collections: None,
            has_small_steps: false,
            has_colocation: false,
            has_walks: false,
            has_redelivery: false,
            has_pops: false,
            splits_at: None,
            harms_splits: false,
            has_events: false,
            has_growing_keys: false,
            has_restores: false,
            has_full_disks: false,
            spare_cores: Vec::new(),
            backups: None,
            pipelines: None,
            waits: None,
        }
    }
}

impl Plan {
    /// Whether some fault may damage the victim for good.
    pub(crate) fn hits_victim(&self) -> bool {
        let loses = |fault: &Fault| matches!(fault, Fault::Wipe | Fault::OldCopy | Fault::Destroy);
        self.damages_victims_log() || self.faults.iter().any(loses)
    }

    /// Whether some fault may damage the victim's log.
    pub(crate) fn damages_victims_log(&self) -> bool {
        let all = [Fault::BitRot, Fault::Misdirect, Fault::StaleBlock, Fault::BadSector];
        self.loses_files() || all.iter().any(|fault| self.faults.contains(fault))
    }

    /// Whether the victim may lose its log or its checkpoints.
    pub(crate) fn loses_files(&self) -> bool {
        self.faults.contains(&Fault::LostLog)
    }
}

/// Load and disks with which segments follow each other faster than checkpoints: logs are soon cut
/// at what the older checkpoint holds, and followers that were away need snapshots.
fn with_short_logs(load: LoadPlan, disk: DiskPlan, rng: &mut Rng) -> (LoadPlan, DiskPlan) {
    // A snapshot is longer than a segment.
    let keys = *rng.pick(&[24, 150]);
    let load = LoadPlan { value_bytes_max: 6000, long_values: 0.8, think: 2 * MS, keys, ..load };
    let disk = DiskPlan {
        segment_bytes: 512 << 10,
        log_segments: 4,
        checkpoint_bytes: *rng.pick(&[64 << 10, 256 << 10, 512 << 10]),
        scale_down: 1024,
        ..disk
    };
    (load, disk)
}

/// Load and disks with which there soon are values in segments that recovery does not read, and
/// that are read from there.
fn with_old_values(load: LoadPlan, disk: DiskPlan, rng: &mut Rng) -> (LoadPlan, DiskPlan) {
    let load = LoadPlan { value_bytes_max: *rng.pick(&[300, 6000]), long_values: 0.8, ..load };
    let segment_bytes = if load.value_bytes_max < 1000 { 128 << 10 } else { 512 << 10 };
    let disk = DiskPlan {
        segment_bytes,
        checkpoint_period: *rng.pick(&[1, 2]) * SECOND,
        log_segments: *rng.pick(&[4, 8, 40]),
        value_cache_bytes: *rng.pick(&[0, 0, 4 << 10]),
        computed_bytes: *rng.pick(&[0, 1 << 10]),
        checkpoint_bytes: *rng.pick(&[16 << 10, 64 << 10]),
        scale_down: *rng.pick(&[1024, 256]),
        ..disk
    };
    (load, disk)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = Fault::ALL.iter().filter(|fault| self.faults.contains(fault));
        let faults: Vec<&str> = faults.map(|fault| fault.name()).collect();
        write!(
            f,
            "{} nodes x {} cores, {} groups, {} buckets, {} clients, {} keys, segments of {} KiB, \
             overlap from {} KiB, {}faults every {:.1} s of: {}",
            self.nodes,
            self.cores,
            self.groups,
            self.buckets,
            self.load.clients,
            self.load.keys,
            self.disk.segment_bytes >> 10,
            self.disk.overlap_bytes >> 10,
            if self.net.datagrams { "datagrams, " } else { "" },
            self.fault_every as f64 / SECOND as f64,
            if faults.is_empty() { "none".to_owned() } else { faults.join(" ") },
        )?;
        self.changes.iter().try_for_each(|changes| write!(f, "; {changes}"))?;
        self.leases.iter().try_for_each(|leases| write!(f, "; {leases}"))?;
        self.transactions.iter().try_for_each(|it| write!(f, "; {it}"))?;
        self.collections.iter().try_for_each(|it| write!(f, "; {it}"))?;
        f.write_str(if self.has_growing_keys { "; growing keys" } else { "" })?;
        f.write_str(if self.has_restores { "; restores" } else { "" })?;
        f.write_str(if self.has_full_disks { "; full disks" } else { "" })?;
        f.write_str(if self.has_small_steps { "; small steps" } else { "" })?;
        f.write_str(if self.has_walks { "; walking scripts" } else { "" })?;
        f.write_str(if self.has_colocation { "; colocated databases" } else { "" })?;
        f.write_str(if self.has_redelivery { "; redelivery" } else { "" })?;
        if let Some(at) = self.splits_at {
            write!(f, "; whole for {} ms", at / MS)?;
            f.write_str(if self.harms_splits { ", no pause" } else { "" })?;
        }
        f.write_str(if self.has_pops { "; pops" } else { "" })?;
        f.write_str(if self.has_events { "; key events" } else { "" })?;
        if !self.spare_cores.is_empty() {
            write!(f, "; spares with {:?} cores", self.spare_cores)?;
        }
        self.backups.iter().try_for_each(|it| write!(f, "; {it}"))?;
        self.pipelines.iter().try_for_each(|it| write!(f, "; {it}"))?;
        self.waits.iter().try_for_each(|it| write!(f, "; {it}"))?;
        self.sessions.iter().try_for_each(|sessions| write!(f, "; {sessions}"))
    }
}
