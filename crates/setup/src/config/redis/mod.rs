//! Advice for those who give a node the settings of Redis or Valkey.
//!
//! In: a `redis.conf`, a flag of `redis-server`, or a directive in a TOML file. Out: text for an
//! error. No node ever runs with such settings, because some of them would silently lose their
//! meaning.
//!
//! Arguments may be passwords, so only those of directives that become settings are ever shown.

mod conf;
mod directives;
mod report;
mod translate;

use self::conf::Conf;
use self::directives::{Group, normalized};
use super::row::Row;
use super::table::ROWS;
use crate::fatal::Fatal;

/// The error with the translation, if `text` is a configuration file of Redis. `name` is for
/// messages.
pub(super) fn refuse_conf(text: &str, name: &str) -> Option<Fatal> {
    let mut conf = Conf::recognize(text)?;
    let (kind, whose, settings) = match conf.has("sentinel") {
        true => ("Sentinel", "each node's", translate::sentinel(&mut conf)),
        false if conf.is_foreign() => {
            ("a server like Redis", "a new", translate::server(&mut conf))
        }
        false => ("Redis or Valkey", "a new", translate::server(&mut conf)),
    };
    Some(Fatal::usage(
        format!("{name} is a configuration file of {kind}"),
        "a node reads TOML, and has settings of its own",
        format!(
            "put these lines into {whose} TOML file, and name that with --config\n\n{}",
            report::page(&settings, &conf)
        ),
    ))
}

/// What to do about a key in a TOML file, if it is a directive of Redis and no setting.
pub(super) fn key_advice(key: &str) -> Option<String> {
    let group = Group::of(&normalized(key)).filter(|_| ROWS.iter().all(|row| row.key != key))?;
    Some(format!("`{key}` is a directive of Redis; {}", advice(group, as_key)))
}

/// The same for a line that was copied from a `redis.conf` as it is.
pub(super) fn line_advice(line: &str) -> Option<String> {
    key_advice(line.split_whitespace().next()?)
}

/// What to do about a flag such as `--appendonly`, if `redis-server` takes it and a node does not.
pub fn redis_flag_advice(flag: &str) -> Option<String> {
    let is_own = flag == "--requirepass" || ROWS.iter().any(|row| as_flag(row) == flag);
    let name = flag.strip_prefix("--").filter(|_| !is_own)?;
    Group::of(&normalized(name)).map(|group| advice(group, as_flag))
}

fn advice(group: &Group, spell: fn(&Row) -> String) -> String {
    format!("{}{}", if group.is_needless { "leave it out: " } else { "" }, group.advice(spell))
}

fn as_key(row: &Row) -> String {
    format!("`{}`", row.key)
}

fn as_flag(row: &Row) -> String {
    format!("--{}", row.name.replace('_', "-"))
}

#[cfg(test)]
mod tests;
