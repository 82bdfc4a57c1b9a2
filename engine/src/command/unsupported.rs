//! The commands of Redis 7.2 that Coracle does not support.

/// Added to the error for such a command. Clients detect features by how that error begins.
pub(super) const NOTE: &str = "(not supported by Coracle; docs/commands.md lists what is)";

const NAMES: &[&str] = &[
    "pfdebug pfselftest",
    "fcall fcall_ro migrate restore-asking swapdb",
    "failover psync replconf replicaof slaveof sync",
    "bgrewriteaof debug lolwut module shutdown",
];

/// Whether Redis has a command that the table lacks.
pub fn is_of_redis(name: &[u8]) -> bool {
    let mut names = NAMES.iter().flat_map(|names| names.split(' '));
    names.any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

/// Whether it is one of those, and Redis lets scripts call it.
pub(crate) fn is_for_scripts_of_redis(name: &[u8]) -> bool {
    let mut names = "pfdebug pfselftest migrate restore-asking swapdb lolwut".split(' ');
    names.any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}
