//! What `EVAL` and `FCALL` check alike.

use coracle_engine::{Reply, command};

pub(super) const NO_CLUSTER: &str = "ERR Can not run script on cluster, 'no-cluster' flag is set.";
pub(super) const WRITE_FLAG: &str =
    "ERR Can not execute a script with write flag using *_ro command.";

pub(super) fn key_count(args: &[&[u8]]) -> Result<usize, Reply> {
    let refusal = match command::parse_integer(args[2]).map(usize::try_from) {
        Some(Ok(count)) if count <= args.len() - 3 => return Ok(count),
        Some(Ok(_)) => "ERR Number of keys can't be greater than number of args",
        Some(Err(_)) => "ERR Number of keys can't be negative",
        None => "ERR value is not an integer or out of range",
    };
    Err(Reply::error(refusal))
}
