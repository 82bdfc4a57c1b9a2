//! `coracle ctl replicas` shows or changes the replication factor, and `balance` computes the
//! placement anew for the same factor.

use std::process::ExitCode;

use coracle_control::Change;
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::args::{ChangeFlags, ReplicasArgs};
use super::redundancy::Replicas;
use super::remote::not_ready;
use super::{Remote, change, print, query};
use crate::text::line;

pub(super) fn run(remote: &mut Remote, args: &ReplicasArgs, json: bool) -> Result<ExitCode, Fatal> {
    if let Some(factor) = args.factor {
        let change = Change::Replicas { factor, recompute: args.computed };
        return change::apply(remote, &change, &args.flags, json);
    }
    let configuration = query::newest(remote)?;
    if configuration.number == 0 {
        return Err(not_ready());
    }
    let replicas = Replicas::of(&configuration);
    print(&if json { format!("{:#}\n", json!(replicas)) } else { line(&replicas.to_string()) });
    Ok(ExitCode::SUCCESS)
}

pub(super) fn balance(
    remote: &mut Remote,
    mut flags: ChangeFlags,
    json: bool,
) -> Result<ExitCode, Fatal> {
    let configuration = query::newest(remote)?;
    let factor = configuration.replication_factor;
    if configuration.number == 0 {
        return Err(not_ready());
    }
    if configuration.has_manual_sets {
        let fix = format!("use `move`, or replace the sets with `replicas {factor} --computed`");
        return Err(Fatal::failed(
            "manual sets are not balanced",
            "somebody has made sets with `join`",
            fix,
        ));
    }
    // A change in between might be to the factor, or make the sets manual.
    flags.expect.get_or_insert(configuration.number);
    change::apply(remote, &Change::Replicas { factor, recompute: true }, &flags, json)
}
