//! `coracle ctl replicas` shows or changes the replication factor.

use std::process::ExitCode;

use coracle_control::Change;
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::args::ReplicasArgs;
use super::redundancy::Replicas;
use super::remote::not_ready;
use super::{Remote, change, print, query};
use crate::text::line;

pub(super) fn run(remote: &mut Remote, args: &ReplicasArgs, json: bool) -> Result<ExitCode, Fatal> {
    if let Some(factor) = args.factor {
        let change = Change::Replicas { factor, recompute: args.computed };
        return change::store(remote, Some(&change), &|it| it.changed(&change), &args.flags, json);
    }
    let configuration = query::newest(remote)?;
    if configuration.number == 0 {
        return Err(not_ready());
    }
    let replicas = Replicas::of(&configuration);
    print(&if json { format!("{:#}\n", json!(replicas)) } else { line(&replicas.to_string()) });
    Ok(ExitCode::SUCCESS)
}
