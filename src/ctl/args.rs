//! The commands and flags of `coracle ctl`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{ArgGroup, Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use coracle_control::{Change, ChangeError, InvalidReplicationFactor, Policy, ReplicationFactor};
use coracle_dial::Access;

use super::acl::AclCommand;
use super::config::ConfigCommand;
use super::digest::{DigestArgs, from_one};
use super::dump::DumpArgs;
use super::init::InitArgs;
use super::logs::Target;
use super::top::TopArgs;

/// Show and change a cluster, or examine data directories; without a command, open a prompt
#[derive(Parser, Debug)]
#[command(name = "ctl")]
pub(crate) struct CtlArgs {
    #[command(subcommand)]
    pub(super) command: Option<Command>,
    /// Form of the output [default: text]
    #[arg(short, long, global = true, ignore_case = true, value_name = "FORMAT")]
    pub(super) output: Option<Format>,
    /// The same as -o json
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    pub(super) access: Access,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// Found a cluster of the empty nodes that list each other in --join; safe to repeat
    Init(InitArgs),
    /// Show a configuration: the set of each shard, the nodes of each set
    Query {
        /// Its number; the newest without one, or with -1
        #[arg(value_name = "N", allow_negative_numbers = true)]
        #[arg(value_parser = clap::value_parser!(i64).range(-1..))]
        number: Option<i64>,
    },
    /// Show nodes, leaders, unhealthy shards and moving shards
    Status(StatusArgs),
    /// Show how busy each core is, the busiest shards and the hottest keys
    Top(TopArgs),
    /// Show or change the number of replicas of each shard
    Replicas(ReplicasArgs),
    /// Move shards so that the cores of each node hold equally many
    Balance(ChangeFlags),
    #[command(flatten)]
    Change(ChangeCommand),
    /// Show or change the settings that are stored for the whole cluster
    Config {
        #[command(subcommand)]
        command: Option<ConfigCommand>,
    },
    /// Import or export users
    #[command(subcommand)]
    Acl(AclCommand),
    /// Look at write-ahead logs
    #[command(subcommand)]
    Wal(WalCommand),
    /// Check a data directory: logs, checkpoints, and that every value is where the index says
    Check(Target),
    /// Compare what the replicas of each group hold, at the same entry
    Digest(DigestArgs),
}

#[derive(Subcommand, Debug)]
pub(super) enum WalCommand {
    /// Print the entries in the order of the log
    Dump(DumpArgs),
    /// Read every segment, batch and record, and report damage
    Verify(Target),
}

#[derive(Args, Debug)]
pub(super) struct StatusArgs {
    /// Keep showing it until Ctrl-C
    #[arg(long, conflicts_with = "wait")]
    pub(super) watch: bool,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("changing").multiple(true).requires("factor")
    .args(["computed", "plan", "expect", "wait"]))]
pub(super) struct ReplicasArgs {
    /// 3, 5 or 7, which survive 1, 2 or 3 failed nodes; without it, nothing changes
    #[arg(value_name = "N", value_parser = replication_factor)]
    pub(super) factor: Option<ReplicationFactor>,
    /// Give up manual sets, and spread the shards over all active nodes
    #[arg(long)]
    pub(super) computed: bool,
    #[command(flatten)]
    pub(super) flags: ChangeFlags,
}

#[derive(Subcommand, Debug)]
pub(super) enum ChangeCommand {
    /// Create sets of nodes, and give them their share of the shards
    Join {
        /// The number of a new set and its nodes: 2=4,5,6
        #[arg(required = true, value_name = "SET=NODES", value_parser = set_of_nodes)]
        sets: Vec<(u32, Vec<u32>)>,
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
    /// Let later changes move a pinned shard again
    Unpin {
        /// The number of the shard, from 0
        shard: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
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

impl CtlArgs {
    pub(super) fn wants_json(&self) -> bool {
        self.json || self.output == Some(Format::Json)
    }
}

impl ChangeCommand {
    pub(super) fn into_parts(self) -> Result<(Change, ChangeFlags), ChangeError> {
        Ok(match self {
            Self::Join { sets, flags } => {
                let mut by_number = BTreeMap::new();
                for (set, nodes) in sets {
                    if by_number.insert(set, nodes).is_some() {
                        return Err(ChangeError::NamedTwice(set));
                    }
                }
                (Change::Join(by_number), flags)
            }
            Self::Leave(sets) => (Change::Leave(sets.numbers), sets.flags),
            Self::Move { shard, set, flags } => (Change::Move { shard, set }, flags),
            Self::Unpin { shard, flags } => (Change::Unpin(shard), flags),
            Self::Node(NodeCommand::Add(nodes)) => (Change::Add(nodes.numbers), nodes.flags),
            Self::Node(NodeCommand::Drain(nodes)) => (Change::Drain(nodes.numbers), nodes.flags),
            Self::Node(NodeCommand::Remove(nodes)) => (Change::Remove(nodes.numbers), nodes.flags),
            Self::Node(NodeCommand::Replace { old, new, flags }) => {
                (Change::Replace { old, new }, flags)
            }
            Self::Policy(PolicyCommand::Manual(flags)) => (Change::Policy(Policy::Manual), flags),
            Self::Policy(PolicyCommand::Auto { seconds, flags }) => {
                (Change::Policy(Policy::Auto { timeout_seconds: seconds }), flags)
            }
        })
    }
}

/// The words after `ctl`, with commands and flags in lower case. Values, such as paths, stay.
pub(crate) fn with_lower_case(mut words: Vec<OsString>) -> Vec<OsString> {
    let mut root = CtlArgs::command();
    root.build();
    let (mut command, mut rest) = (&root, words.iter_mut().take_while(|word| *word != "--"));
    while let Some(word) = rest.next() {
        let lower = word.to_string_lossy().to_ascii_lowercase();
        let is_meant = |flag: &&clap::Arg| {
            flag.get_long().is_some_and(|name| lower == format!("--{name}"))
                || flag.get_short().is_some_and(|name| lower == format!("-{name}"))
        };
        if let Some(below) = command.find_subcommand(&lower) {
            (command, *word) = (below, lower.into());
        } else if let Some(flag) = command.get_arguments().find(is_meant) {
            *word = lower.into();
            if flag.get_action().takes_values() {
                rest.next();
            }
        }
    }
    words
}

fn replication_factor(text: &str) -> Result<ReplicationFactor, InvalidReplicationFactor> {
    text.parse::<usize>().map_err(|_| InvalidReplicationFactor)?.try_into()
}

fn set_of_nodes(text: &str) -> Result<(u32, Vec<u32>), &'static str> {
    let parsed = text.split_once('=').and_then(|(set, nodes)| {
        let nodes: Option<_> = nodes.split(',').map(|id| id.trim().parse().ok()).collect();
        set.trim().parse().ok().zip(nodes)
    });
    parsed.ok_or("write the number of the set and the ids of its nodes, as in 2=4,5,6")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_and_flags_are_lowered() {
        for (typed, want) in [
            ("NODE Add 4 --PLAN -O JSON", "node add 4 --plan -o JSON"),
            ("CHECK Status", "check Status"),
            ("--requirepass-file Query QUERY", "--requirepass-file Query query"),
            ("WAL DUMP -- --JSON", "wal dump -- --JSON"),
        ] {
            let words = with_lower_case(typed.split(' ').map(OsString::from).collect());
            assert_eq!(words, want.split(' ').collect::<Vec<_>>());
        }
    }
}
