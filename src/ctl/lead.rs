//! `coracle ctl lead`: moves the leadership of one shard to a node, and pins it there.

use std::process::ExitCode;

use clap::Args;
use coracle_setup::fatal::Fatal;

use super::change_args::ChangeFlags;
use super::{Remote, change};
use crate::text::named;

#[derive(Args, Debug)]
pub(super) struct LeadArgs {
    /// The number of the shard, from 0
    shard: u32,
    /// A node with a replica of it
    node: u32,
    #[command(flatten)]
    flags: ChangeFlags,
}

pub(super) fn run(remote: &mut Remote, args: &LeadArgs, json: bool) -> Result<ExitCode, Fatal> {
    let &LeadArgs { shard, node, ref flags } = args;
    let cluster = remote.poll()?;
    let (preferred, replicas) =
        (cluster.preferred_leaders(), cluster.configuration.replicas(shard));
    let is_overruled =
        !preferred.contains(&node) && replicas.iter().any(|it| preferred.contains(it));
    if is_overruled && replicas.contains(&node) {
        return Err(Fatal::failed(
            format!("node {node} cannot lead shard {shard}"),
            format!(
                "the setting `raft.leaders` gives all leaderships to {}",
                named("node", &preferred)
            ),
            "choose one of these, or change the setting on all nodes",
        ));
    }
    change::store(remote, None, &|before| before.with_leader(shard, node), flags, json)
}
