//! Answers of `COMMAND` and its subcommands, made from the table.

use crate::command::error::CommandError;
use crate::command::glob::matches_name;
use crate::command::{CommandId, SPECS, Spec, lookup, parse_integer};
use crate::command::{Scope, decode_spec};
use crate::{Reply, WallMillis};

/// Answers `COMMAND …`. `args[0]` is the name.
pub fn answer(args: &[&[u8]]) -> Reply {
    let all = || Reply::Array(SPECS.iter().map(row).collect());
    let Some((&name, rest)) = args.get(1..).and_then(<[_]>::split_first) else { return all() };
    let is = |word: &[u8]| name.eq_ignore_ascii_case(word);
    match SPECS[CommandId::Command as usize].subcommand(name) {
        None => CommandError::unknown_subcommand("command", name).into(),
        Some(sub) if !sub.accepts(args.len()) => CommandError::WrongArity(sub.name).into(),
        _ if is(b"count") => Reply::count(SPECS.len()),
        _ if is(b"list") => list(rest),
        _ if is(b"info") && rest.is_empty() => all(),
        _ if is(b"info") => {
            Reply::Array(rest.iter().map(|name| find(name).map_or(Reply::Null, row)).collect())
        }
        _ if is(b"docs") => {
            let specs: Vec<&Spec> = if rest.is_empty() {
                SPECS.iter().collect()
            } else {
                rest.iter().filter_map(|name| find(name)).collect()
            };
            Reply::Map(specs.into_iter().map(|spec| (bulk(spec.name), docs(spec))).collect())
        }
        _ if is(b"getkeys") => keys(rest),
        _ => help(),
    }
}

/// One row of `COMMAND`: ten elements, as every Redis since 7.0 sends.
pub fn row(spec: &'static Spec) -> Reply {
    let statuses = |names: &'static [&'static str]| names.iter().map(|name| Reply::Status(name));
    Reply::Array(vec![
        bulk(spec.name),
        Reply::Integer(i64::from(spec.arity)),
        Reply::Set(statuses(spec.flags).collect()),
        Reply::Integer(i64::from(spec.first_key)),
        Reply::Integer(i64::from(spec.last_key)),
        Reply::Integer(i64::from(spec.step)),
        Reply::Set(statuses(spec.acl).collect()),
        Reply::Array(spec.tips.iter().map(|tip| bulk(tip)).collect()),
        Reply::Array(key_specs(spec)),
        Reply::Array(Vec::new()),
    ])
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

/// All commands, each followed by its subcommands.
fn with_subcommands() -> impl Iterator<Item = &'static Spec> {
    SPECS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands()))
}

/// Finds a command, or a subcommand by a name such as `client|list`.
fn find(name: &[u8]) -> Option<&'static Spec> {
    let mut words = name.splitn(2, |&byte| byte == b'|');
    let spec = lookup(words.next()?)?;
    words.next().map_or(Some(spec), |sub| spec.subcommand(sub))
}

fn list(rest: &[&[u8]]) -> Reply {
    let named = |specs: &mut dyn Iterator<Item = &'static Spec>| {
        Reply::Array(specs.map(|spec| bulk(spec.name)).collect())
    };
    match rest {
        [] => named(&mut with_subcommands()),
        [filter, by, value] if filter.eq_ignore_ascii_case(b"filterby") => {
            if by.eq_ignore_ascii_case(b"aclcat") {
                named(&mut with_subcommands().filter(|spec| {
                    spec.acl.iter().any(|cat| cat.as_bytes()[1..].eq_ignore_ascii_case(value))
                }))
            } else if by.eq_ignore_ascii_case(b"pattern") {
                named(&mut with_subcommands().filter(|spec| matches_name(value, spec.name)))
            } else if by.eq_ignore_ascii_case(b"module") {
                Reply::Array(Vec::new())
            } else {
                CommandError::Syntax.into()
            }
        }
        _ => CommandError::Syntax.into(),
    }
}

fn key_specs(spec: &Spec) -> Vec<Reply> {
    if spec.first_key == 0 && !spec.has_flag("movablekeys") {
        return Vec::new();
    }
    let last = if spec.last_key < 0 { spec.last_key } else { spec.last_key - spec.first_key };
    let number = |n: i32| Reply::Integer(i64::from(n));
    let search = |kind: &str, fields: Vec<(Reply, Reply)>| {
        Reply::Map(vec![(bulk("type"), bulk(kind)), (bulk("spec"), Reply::Map(fields))])
    };
    if matches!(spec.id, CommandId::XRead | CommandId::XReadGroup) {
        // The keys are the first half of what follows `STREAMS`, which comes after `GROUP g c`.
        let (access, start) = if spec.id == CommandId::XRead { ("RO", 1) } else { ("RW", 4) };
        let keyword = vec![(bulk("keyword"), bulk("STREAMS")), (bulk("startfrom"), number(start))];
        let half = [("lastkey", -1), ("keystep", 1), ("limit", 2)];
        let half = half.map(|(name, value)| (bulk(name), number(value)));
        return vec![Reply::Map(vec![
            (bulk("flags"), Reply::Set(vec![Reply::Status(access), Reply::Status("access")])),
            (bulk("begin_search"), search("keyword", keyword)),
            (bulk("find_keys"), search("range", half.into())),
        ])];
    }
    let key_spec = |flags: &[&'static str], index: i32, find_keys: Reply| {
        Reply::Map(vec![
            (bulk("flags"), Reply::Set(flags.iter().map(|flag| Reply::Status(flag)).collect())),
            (bulk("begin_search"), search("index", vec![(bulk("index"), number(index))])),
            (bulk("find_keys"), find_keys),
        ])
    };
    let find = |kind, fields: [(&str, i32); 3]| {
        search(kind, fields.map(|(name, value)| (bulk(name), number(value))).into())
    };
    let fixed = (spec.first_key > 0).then(|| {
        let range = find("range", [("lastkey", last), ("keystep", spec.step), ("limit", 0)]);
        key_spec(if spec.has_flag("write") { &["RW"] } else { &["RO"] }, spec.first_key, range)
    });
    let counted = (1..).zip(spec.syntax.split(' ')).find(|(_, word)| *word == "numkeys");
    let counted = counted.map(|(index, _)| {
        let access: &[_] =
            if spec.has_flag("readonly") { &["RO", "access"] } else { &["RW", "access", "update"] };
        key_spec(access, index, find("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", 1)]))
    });
    fixed.into_iter().chain(counted).collect()
}

fn docs(spec: &Spec) -> Reply {
    Reply::Map(vec![
        (bulk("summary"), bulk(spec.summary)),
        (bulk("since"), bulk(spec.since)),
        (bulk("group"), bulk(spec.group)),
        (bulk("arguments"), Reply::Array(arguments(spec))),
    ])
}

/// The syntax line as arguments that `redis-cli` can show as a hint.
fn arguments(spec: &Spec) -> Vec<Reply> {
    if spec.syntax.is_empty() {
        return Vec::new();
    }
    vec![Reply::Map(vec![
        (bulk("name"), bulk(spec.syntax)),
        (bulk("type"), bulk("string")),
        (bulk("display_text"), bulk(spec.syntax)),
    ])]
}

fn keys(call: &[&[u8]]) -> Reply {
    let Some(spec) = lookup(call[0]) else {
        return Reply::error("ERR Invalid command specified");
    };
    if !spec.accepts(call.len()) {
        return Reply::error("ERR Invalid number of arguments specified for command");
    }
    if spec.scope == Scope::Script && spec.has_flag("movablekeys") {
        // As in Redis, a script with a wrong number of keys has none.
        let count = parse_integer(call[2]).and_then(|count| usize::try_from(count).ok());
        let keys = count.and_then(|count| call[3..].get(..count)).unwrap_or_default();
        return Reply::Array(keys.iter().map(|key| Reply::Bulk(key.to_vec())).collect());
    }
    if spec.has_flag("movablekeys") {
        return match decode_spec(spec, call, WallMillis(0)) {
            Ok(command) => Reply::Array(command.keys().map(|it| Reply::Bulk(it.into())).collect()),
            Err(_) => Reply::error("ERR Invalid arguments specified for command"),
        };
    }
    if spec.first_key == 0 {
        return Reply::error("ERR The command has no key arguments");
    }
    Reply::Array(spec.key_positions(call.len()).map(|i| Reply::Bulk(call[i].to_vec())).collect())
}

fn help() -> Reply {
    const LINES: &[&str] = &[
        "COMMAND <subcommand> [<arg> ...]. Subcommands are:",
        "(no subcommand)",
        "    Return details about all commands.",
        "COUNT",
        "    Return the number of commands.",
        "DOCS [<name> ...]",
        "    Return documentation of commands.",
        "GETKEYS <full-command>",
        "    Return the keys of a full command.",
        "INFO [<name> ...]",
        "    Return details about commands.",
        "LIST [FILTERBY ACLCAT <category> | PATTERN <pattern>]",
        "    Return the names of commands.",
        "HELP",
        "    Print this help.",
    ];
    Reply::Array(LINES.iter().map(|line| Reply::Status(line)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(text: &str) -> Reply {
        answer(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    /// go-redis refuses rows that do not have 6, 7 or 10 elements.
    #[test]
    fn command_rows_have_ten_elements() {
        let Reply::Array(rows) = call("COMMAND") else { panic!("not an array") };
        assert_eq!(rows.len(), SPECS.len());
        for row in rows {
            let Reply::Array(fields) = row else { panic!("not a row") };
            assert_eq!(fields.len(), 10);
        }
        assert_eq!(call("COMMAND COUNT"), Reply::Integer(SPECS.len() as i64));
    }

    #[test]
    fn subcommands_answer_from_the_table() {
        assert_eq!(call("COMMAND GETKEYS mset a 1 b 2"), Reply::Array(vec![bulk("a"), bulk("b")]));
        assert_eq!(call("COMMAND GETKEYS eval s 1 a b"), Reply::Array(vec![bulk("a")]));
        assert_eq!(call("COMMAND GETKEYS evalsha s 3 a b"), Reply::Array(Vec::new()));
        assert_eq!(
            call("COMMAND GETKEYS xread count 1 streams a 0"),
            Reply::Array(vec![bulk("a")])
        );
        assert_eq!(call("COMMAND INFO nope"), Reply::Array(vec![Reply::Null]));
        assert_eq!(
            call("command list filterby pattern *getr?nge"),
            Reply::Array(vec![bulk("getrange")])
        );
        assert_eq!(
            call("COMMAND GETKEYS ping"),
            Reply::error("ERR The command has no key arguments")
        );
        let errors = [
            ("COMMAND GETKEYS get", "ERR Invalid number of arguments specified for command"),
            ("COMMAND GETKEYS nope x", "ERR Invalid command specified"),
            ("COMMAND COUNT x", "ERR wrong number of arguments for 'command|count' command"),
        ];
        for (line, want) in errors {
            assert_eq!(call(line), Reply::error(want), "{line}");
        }
        let Reply::Map(docs) = call("COMMAND DOCS get nope") else { panic!("not a map") };
        assert_eq!(docs.len(), 1, "unknown names are left out");
    }
}
