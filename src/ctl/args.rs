//! The commands and flags of `coracle ctl`.

use std::ffi::OsString;

use clap::{ArgGroup, Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use coracle_control::{InvalidReplicationFactor, ReplicationFactor};
use coracle_dial::Access;

use super::acl::AclCommand;
use super::balance::BalanceArgs;
use super::change_args::{ChangeCommand, ChangeFlags};
use super::config::ConfigCommand;
use super::digest::DigestArgs;
use super::dump::DumpArgs;
use super::init::InitArgs;
use super::lead::LeadArgs;
use super::logs::Target;
use super::top::TopArgs;
use super::upgrade::UpgradeCommand;
use super::watch::StatusArgs;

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
    /// Move shards or leaders to even out the cores, by number or by measured load
    Balance(BalanceArgs),
    /// Let a node lead a shard, and pin the leader there; nothing is copied
    Lead(LeadArgs),
    /// Show how far an upgrade is, or finish it
    Upgrade {
        #[command(subcommand)]
        command: Option<UpgradeCommand>,
    },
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
    /// Compare what the replicas of each shard hold, at the same entry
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
#[command(group = ArgGroup::new("changing").multiple(true).requires("factor")
    .args(["computed", "plan", "expect", "wait"]))]
pub(super) struct ReplicasArgs {
    /// 3, 5 or 7, which survive 1, 2 or 3 failed nodes; without it, nothing changes
    #[arg(value_name = "N", value_parser = replication_factor)]
    pub(super) factor: Option<ReplicationFactor>,
    /// Give up manual sets, and spread the shards over all active nodes and their zones
    #[arg(long)]
    pub(super) computed: bool,
    #[command(flatten)]
    pub(super) flags: ChangeFlags,
}

impl CtlArgs {
    pub(super) fn wants_json(&self) -> bool {
        self.json || self.output == Some(Format::Json)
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
