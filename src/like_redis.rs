//! Command lines that people know from `redis-server` and its image.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue};
use coracle_setup::config::{redis_flag_advice, refuse_file_argument};
use coracle_setup::fatal::Fatal;

/// Puts `node` before flags without a command. Returns whether it has.
///
/// # Errors
/// The line is one for Redis.
pub(crate) fn imply_node(words: &mut Vec<OsString>) -> Result<bool, Fatal> {
    let first = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    let fix = match first {
        "redis-server" | "valkey-server" => {
            "write `node` or nothing in its place, and leave out --appendonly and --save: every \
             write is durable; `coracle node --help` lists the flags"
        }
        "redis-cli" | "valkey-cli" => "write `cli` in its place",
        _ => "",
    };
    if !fix.is_empty() {
        return Err(Fatal::usage(format!("there is no command {first}"), "this is Coracle", fix));
    }
    let is_implied = first.starts_with("--") && !["--help", "--version"].contains(&first);
    if is_implied {
        words.insert(1, "node".into());
    }
    Ok(is_implied)
}

/// A better error than that of clap, if the refused line has a file or flags as for `redis-server`.
pub(crate) fn explain(error: &clap::Error, words: &[OsString]) -> Option<Fatal> {
    let first = words.get(1).filter(|_| error.use_stderr())?;
    let kinds = [ContextKind::InvalidSubcommand, ContextKind::InvalidArg];
    if let Some(ContextValue::String(word)) = kinds.iter().find_map(|&kind| error.get(kind)) {
        let path = Path::new(word);
        let has_ending = path.extension().is_some_and(|it| it == "conf" || it == "toml");
        let is_file = if first == "node" {
            has_ending || path.is_file()
        } else {
            has_ending && first == path
        };
        if is_file {
            return Some(refuse_file_argument(path));
        }
    }
    if first == "node" { refuse_flags(words) } else { None }
}

/// Names all flags of Redis at once, and none of their values, which may be passwords.
fn refuse_flags(words: &[OsString]) -> Option<Fatal> {
    let flags = words.iter().filter_map(|word| word.to_str()?.split('=').next());
    let mut found: Vec<_> = flags.filter_map(|it| Some((it, redis_flag_advice(it)?))).collect();
    found.dedup();
    Some(match &found[..] {
        [] => return None,
        [(flag, fix)] => {
            Fatal::usage(format!("there is no flag {flag}"), "it is one of Redis", fix)
        }
        _ => {
            let flags: Vec<_> = found.iter().map(|(flag, _)| *flag).collect();
            let fixes: Vec<_> = found.iter().map(|(flag, fix)| format!("{flag}: {fix}")).collect();
            let what = format!("there are no flags {}", flags.join(", "));
            Fatal::usage(what, "they are flags of Redis", fixes.join("\n     "))
        }
    })
}
