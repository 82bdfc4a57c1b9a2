//! The commands and options of Redis 8.12 and Valkey 9.2 that Coracle lacks.
//!
//! Their errors must not be taken for mistakes of the client, which fail only one command of a
//! transaction or script. Only calls that have failed are looked up here.

use crate::command::error::CommandError;
use crate::command::{CommandId, Spec};

/// Added to the error for such a command. Clients detect features by how that error begins.
pub(super) const NOTE: &str = "(not supported by Coracle; docs/commands.md lists what is)";

/// Commands of Redis 7.2, the version that Coracle reports.
const ON_KEYS: &[&str] = &["migrate pfdebug restore-asking swapdb"];
const WITHOUT_KEYS: &[&str] = &[
    "failover psync replconf replicaof slaveof sync",
    "bgrewriteaof debug lolwut module pfselftest shutdown",
];

/// Commands of later versions. A `*` stands for the rest of a name.
const NEWER_ON_KEYS: &[&str] = &[
    "bitrangeintarray himport increx",
    "bless clusterscan sflush trimslots",
    "blmovem lmovem",
    "sexpire sexpireat sexpiretime spersist spexpire spexpireat spexpiretime spttl sttl",
    "sdiffcard sunioncard",
    "bzmove zmove zmovemember",
    "xcfgset xidmprecord xnack",
    "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget",
    "armset arnext arop arring arscan arseek arset",
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    // The path hashes of Valkey, and the modules that come with Redis.
    "ph* bf.* cf.* cms.* ft.* json.* tdigest.* topk.* ts.*",
];
const NEWER_WITHOUT_KEYS: &[&str] = &["backup commandlog ft._list ft.config hotkeys"];

/// The options that later versions have added to a command on keys.
fn newer_options(spec: &Spec) -> &'static str {
    use CommandId::*;
    match spec.id {
        BitOp => "andor diff diff1 one",
        Move => "replace",
        HSetEx => "nx xx",
        SIsMember | ZRange | ZRangeByLex | ZRangeByScore => "xx",
        ZRevRange | ZRevRangeByLex | ZRevRangeByScore => "xx",
        // After `AGGREGATE`.
        ZInter | ZInterStore | ZUnion | ZUnionStore => "count",
        ZScan => "noscores",
        GeoSearch | GeoSearchStore => "bypolygon",
        XAdd => "idmp idmpauto",
        XRead => "maxcount maxsize",
        XReadGroup => "claim maxcount maxsize",
        _ => "",
    }
}

/// Whether Redis 7.2 has a command that the table lacks.
pub fn is_of_redis(name: &[u8]) -> bool {
    is_among(ON_KEYS, name) || is_among(WITHOUT_KEYS, name)
}

/// Whether it is one of those, and Redis lets scripts call it.
pub(crate) fn is_for_scripts_of_redis(name: &[u8]) -> bool {
    is_among(&["pfdebug pfselftest migrate restore-asking swapdb lolwut"], name)
}

/// Whether a later version of Redis or Valkey has added a command that the table lacks.
pub(crate) fn is_newer(name: &[u8]) -> bool {
    is_among(NEWER_ON_KEYS, name) || is_among(NEWER_WITHOUT_KEYS, name)
}

/// Whether Redis or Valkey has a command that the table lacks, and that reads or writes data.
pub fn is_missing_on_keys(name: &[u8]) -> bool {
    is_among(ON_KEYS, name)
        || (is_among(NEWER_ON_KEYS, name) && !is_among(NEWER_WITHOUT_KEYS, name))
}

/// Makes `error` a [`CommandError::Missing`] if `word`, at which a parser has stopped, is a newer
/// option.
#[cold]
pub(super) fn option_error(spec: &Spec, word: &[u8], error: CommandError) -> CommandError {
    if is_among(&[newer_options(spec)], word) { error.missing(word) } else { error }
}

/// The same for the `error` of a call with the wrong number of arguments.
#[cold]
pub(crate) fn arity_error(spec: &Spec, args: &[&[u8]], error: CommandError) -> CommandError {
    match usize::try_from(spec.arity).ok().and_then(|count| args.get(count..)) {
        Some([extra]) => option_error(spec, extra, error),
        _ => error,
    }
}

fn is_among(lists: &[&str], name: &[u8]) -> bool {
    lists.iter().flat_map(|list| list.split_ascii_whitespace()).any(|known| {
        let (known, name) = match known.strip_suffix('*') {
            Some(prefix) => (prefix, name.get(..prefix.len()).unwrap_or_default()),
            None => (known, name),
        };
        known.as_bytes().eq_ignore_ascii_case(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::SPECS;

    #[test]
    fn no_command_of_the_table_is_missing() {
        for name in SPECS.iter().map(|spec| spec.name) {
            assert!(!is_of_redis(name.as_bytes()) && !is_newer(name.as_bytes()), "{name}");
        }
    }

    #[test]
    fn only_commands_on_data_are_missing_on_keys() {
        for name in ["XNACK", "SwapDB", "JSON.SET", "ft.search", "PHSET"] {
            assert!(is_missing_on_keys(name.as_bytes()), "{name}");
        }
        for name in ["", "GET", "nosuch", "json", "MODULE", "DEBUG", "FT._LIST", "COMMANDLOG"] {
            assert!(!is_missing_on_keys(name.as_bytes()), "{name}");
        }
    }
}
