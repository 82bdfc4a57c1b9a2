//! The commands of `coracle ctl` that change the configuration, and the flags of all changes.

use clap::{Args, Subcommand};
use coracle_control::{Change, Policy};
use coracle_setup::fatal::Fatal;

use super::Remote;
use super::sets::Sets;

#[derive(Subcommand, Debug)]
pub(super) enum ChangeCommand {
    /// Create sets of nodes, and give them their share of the shards
    Join {
        /// The number of a new set and its nodes, by id or HOST:PORT: 2=4,5,6, or 2 4,5,6
        #[arg(required = true, value_name = "SET=NODES")]
        sets: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Dissolve sets, and give their shards to the others
    Leave(Numbers),
    /// Move a shard to a set, and pin it there
    Move {
        /// The number of the shard, from 0
        shard: u32,
        /// The number of the set
        set: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Let later changes move a pinned shard or leader again
    Unpin {
        /// The number of the shard, from 0
        shard: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Give each shard its own Raft group; changes that need that do it by themselves
    Split(ChangeFlags),
    /// Add, drain, replace or remove nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Choose what the cluster changes by itself
    #[command(subcommand)]
    Policy(PolicyCommand),
}

#[derive(Subcommand, Debug)]
pub(super) enum NodeCommand {
    /// Give spare or drained nodes their share of the shards
    Add(Numbers),
    /// Move everything away from nodes, which stay in the cluster
    Drain(Numbers),
    /// Put a spare in the place of a node, and remove that node for good
    Replace {
        /// The node that goes; it may be down
        old: u32,
        /// The spare
        new: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Drain nodes, and then remove them for good
    Remove(Numbers),
}

#[derive(Subcommand, Debug)]
pub(super) enum PolicyCommand {
    /// Change nothing without a command (the default)
    Manual(ChangeFlags),
    /// Add spares, and replace failed nodes
    Auto {
        /// A node has failed when it has been silent for so long
        #[arg(default_value_t = 300)]
        seconds: u32,
        /// Leave so many spares in reserve, for failures and for `node replace`
        #[arg(long, value_name = "N", default_value_t = 0)]
        keep_spares: u16,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Args, Debug)]
pub(super) struct Numbers {
    /// Their numbers, separated by spaces or commas
    #[arg(required = true, value_delimiter = ',', value_name = "NUMBER")]
    numbers: Vec<u32>,
    #[command(flatten)]
    flags: ChangeFlags,
}

#[derive(Args, Debug)]
pub(super) struct ChangeFlags {
    /// Print the moves, and change nothing
    #[arg(long)]
    pub(super) plan: bool,
    /// Refuse unless the newest configuration has this number
    #[arg(long, value_name = "N")]
    pub(super) expect: Option<u64>,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

#[derive(Args, Debug)]
pub(super) struct Waiting {
    /// Wait until all shards have arrived and have leaders, and all leaving nodes are removed
    #[arg(long, overrides_with = "wait")]
    pub(super) wait: bool,
    /// Stop waiting after so long, with status 1, or 3 if no node answers; the moves go on
    #[arg(long, requires = "wait", value_name = "SECONDS", value_parser = from_one)]
    pub(super) timeout: Option<u64>,
}

impl ChangeCommand {
    /// The reserve of spares, if it sets the policy.
    pub(super) fn spares_kept(&self) -> Option<u32> {
        match self {
            Self::Policy(PolicyCommand::Auto { keep_spares, .. }) => Some((*keep_spares).into()),
            Self::Policy(PolicyCommand::Manual(_)) => Some(0),
            _ => None,
        }
    }

    pub(super) fn into_parts(self, remote: &mut Remote) -> Result<(Change, ChangeFlags), Fatal> {
        Ok(match self {
            Self::Join { sets, flags } => {
                let (sets, newest) = (Sets::parse(&sets)?, remote.newest()?);
                (Change::Join(sets.ids(&newest.nodes)?), flags)
            }
            Self::Leave(sets) => (Change::Leave(sets.numbers), sets.flags),
            Self::Move { shard, set, flags } => (Change::Move { shard, set }, flags),
            Self::Split(flags) => (Change::Split, flags),
            Self::Unpin { shard, flags } => (Change::Unpin(shard), flags),
            Self::Node(NodeCommand::Add(nodes)) => (Change::Add(nodes.numbers), nodes.flags),
            Self::Node(NodeCommand::Drain(nodes)) => (Change::Drain(nodes.numbers), nodes.flags),
            Self::Node(NodeCommand::Remove(nodes)) => (Change::Remove(nodes.numbers), nodes.flags),
            Self::Node(NodeCommand::Replace { old, new, flags }) => {
                (Change::Replace { old, new }, flags)
            }
            Self::Policy(PolicyCommand::Manual(flags)) => (Change::Policy(Policy::Manual), flags),
            Self::Policy(PolicyCommand::Auto { seconds, flags, .. }) => {
                (Change::Policy(Policy::Auto { timeout_seconds: seconds }), flags)
            }
        })
    }
}

/// A whole number of seconds, at least one.
pub(super) fn from_one(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|&seconds| seconds > 0).ok_or("it must be a whole number from 1 on")
}
