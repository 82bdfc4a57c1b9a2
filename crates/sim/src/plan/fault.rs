//! The kinds of faults, and the profiles that have each.

use super::profile::Profile;

macro_rules! kinds {
    ($( $(#[$doc:meta])* $kind:ident $name:literal $($profile:ident)*, )*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $( $(#[$doc])* $kind, )* }

        impl Fault {
            /// All kinds.
            pub const ALL: &[Self] = &[$( Self::$kind, )*];

            /// Its name in reports.
            pub const fn name(self) -> &'static str {
                match self { $( Self::$kind => $name, )* }
            }

            /// Whether runs of a profile may meet it.
            pub(super) fn in_profile(self, profile: Profile) -> bool {
                let profiles: &[Profile] = match self {
                    $( Self::$kind => &[$( Profile::$profile, )*], )*
                };
                profiles.contains(&profile)
            }
        }
    };
}

kinds! {
    /// The process of a node is killed; what was handed to the disk may still arrive there.
    Kill "kill" Mix Crash Disk Rot Amnesia Clocks,
    /// A node loses power: unsynced writes are lost or torn, nobody is told that links are dead.
    PowerLoss "power-loss" Mix Crash Disk Rot Amnesia Clocks,
    /// All nodes lose power at once.
    Blackout "blackout" Mix Crash Rot Clocks,
    /// A node is killed again and again, soon after each start.
    CrashLoop "crash-loop" Mix Crash Amnesia Rot,
    /// A node dies at the moment at which an operation of its disk has completed.
    DeathAtIo "death-at-io" Mix Crash Disk Rot Amnesia,
    /// A node's threads are paused; its disk and network are not.
    Pause "pause" Mix Crash Network Amnesia Rot Clocks,
    /// A node is partitioned and paused, and resumes still partitioned: it has missed everything
    /// and does not know it.
    Nap "nap" Mix Crash Network Rot Clocks,
    /// A node is partitioned from all others.
    Isolate "isolate" Mix Network Amnesia Rot Clocks,
    /// The cluster is partitioned into two parts.
    Split "split" Mix Network Amnesia Rot Clocks,
    /// A partial partition: two nodes cannot reach each other, but all others can reach both.
    Cut "cut" Mix Network Rot,
    /// An asymmetric partition: messages pass in one direction only.
    OneWay "one-way" Mix Network Rot,
    /// A link breaks and heals again and again.
    Flap "flap" Mix Network Rot,
    /// Nodes are cut off one after the other and come back in another order.
    Swizzle "swizzle" Mix Network Rot,
    /// Connections are reset.
    Reset "reset" Mix Network Amnesia Rot,
    /// All messages of a node are slow for a while.
    SlowNet "slow-net" Mix Network Amnesia Rot,
    /// Peer frames are corrupted in transit.
    Corrupt "corrupt" Mix Network Rot,
    /// Disk operations of a node do not complete for a while.
    StuckDisk "stuck-disk" Mix Disk Amnesia Rot,
    /// Disk operations of a node take far longer for a while.
    SlowDisk "slow-disk" Mix Disk Amnesia Rot,
    /// No new space on a node's disk for a while.
    FullDisk "full-disk" Mix Disk Rot,
    /// One write of a node fails.
    WriteError "write-error" Mix Disk Rot,
    /// Reading back from a node's log fails for a while.
    ReadError "read-error" Mix Disk Rot,
    /// A node's cores are slow for a while.
    SlowCore "slow-core" Mix Crash Rot,
    /// A node's wall clock jumps, and may come back after a while.
    ClockJump "clock-jump" Mix Crash Rot Clocks,
    /// A leadership transfer is started.
    Transfer "transfer" Mix Crash Network Amnesia Rot Clocks,
    /// Leadership is transferred again and again.
    Churn "churn" Mix Crash Network Disk Rot Clocks,
    /// Bits of one node's log are changed at rest.
    BitRot "bit-rot" Rot,
    /// A write of one node lands in the wrong place of its segment.
    Misdirect "misdirected-write" Rot,
    /// A lost write: a part of one node's log silently keeps its old content.
    StaleBlock "stale-block" Rot,
    /// A few sectors of one node's log cannot be read any more.
    BadSector "bad-sector" Rot,
    /// Values in old segments of any node are damaged, different ones on different nodes.
    OldValue "old-value" Mix Crash Network Disk Rot,
    /// The newest checkpoint of a core is corrupted, on any node. The previous checkpoint and the
    /// log still hold all its data.
    BadCheckpoint "bad-checkpoint" Mix Crash Network Disk,
    /// Entries in the log proper of any node are damaged, different ones on different nodes.
    LostEntry "lost-entry" Mix Crash Network Disk Rot,
    /// A key appears in the memory of one replica that no other one has.
    Stray "stray" Mix Crash Network,
    /// A core of one node loses all segments of its log, and keeps its checkpoints.
    LostLog "lost-log",
    /// A core of one node loses all its checkpoints, and keeps its log.
    LostCheckpoints "lost-checkpoints",
    /// One node's disks are replaced by empty ones.
    Wipe "wipe" Amnesia,
    /// A copy of one node's disks is made; later it takes their place.
    OldCopy "old-copy" Amnesia,
    /// A node has little memory left for a while. Only in runs with pipelines.
    ShortMemory "short-memory",
    /// A node runs only now and then, as under a tight CPU quota. Only in runs with redelivery.
    Stutter "stutter",
    /// One node stops for good. Only in clusters that change.
    Destroy "destroy",
    /// An operator changes the configuration, at the pace of the plan of changes.
    Reconfigure "reconfigure",
    /// Some or all links of one core carry nothing for a while, and those of its siblings go on.
    /// Only in runs with different numbers of cores.
    StalledLinks "stalled-links",
}
