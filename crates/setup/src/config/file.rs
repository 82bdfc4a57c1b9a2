//! Reads the configuration file (TOML), and explains its mistakes.

use std::ops::Range;
use std::path::Path;

use coracle_text::{Unusable, read_file};
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue, Deserializer};

use super::redis;
use super::row::SECTIONS;
use super::table::{Given, ROWS};
use super::types::NodeEntry;
use crate::fatal::Fatal;
use crate::spelling::closest;

/// What is wrong at one place of the file.
struct Mistake {
    span: Option<Range<usize>>,
    cause: String,
    /// What to do, if the key tells it.
    fix: Option<String>,
}

impl From<toml::de::Error> for Mistake {
    fn from(error: toml::de::Error) -> Self {
        Self { span: error.span(), cause: error.message().trim_end().to_owned(), fix: None }
    }
}

/// Reads and parses a configuration file.
pub(super) fn read(path: &Path) -> Result<Given, Fatal> {
    let text = read_file(path).map_err(|Unusable { cause, fix }| {
        Fatal::usage(format!("cannot read the configuration file {}", path.display()), cause, fix)
    })?;
    parse(&text, &path.display().to_string())
}

/// The error for a file that is named without `--config`, as `redis-server` takes it.
pub fn refuse_file_argument(path: &Path) -> Fatal {
    read(path).err().unwrap_or_else(|| {
        Fatal::usage(
            format!("unexpected argument {}", path.display()),
            "a node takes its configuration file by a flag",
            format!("write --config {}", path.display()),
        )
    })
}

/// Parses the text of a file; `name` is for messages.
pub(super) fn parse(text: &str, name: &str) -> Result<Given, Fatal> {
    deserialize(text).map_err(|Mistake { span, cause, fix }| {
        if let Some(error) = redis::refuse_conf(text, name) {
            return error;
        }
        let line = span
            .and_then(|span| text.get(..span.start))
            .map_or(1, |before| 1 + before.matches('\n').count());
        let written = text.lines().nth(line - 1).unwrap_or_default();
        let fix = if let Some(fix) = fix {
            fix
        } else if written.trim_start().starts_with("```") {
            "delete the lines with ```, which are Markdown".to_owned()
        } else if written.contains('\r') {
            "save the file with Unix or Windows line ends".to_owned()
        } else if let Some(advice) = redis::line_advice(written) {
            advice
        } else {
            "write TOML, like port = 6379; `coracle node --help` tells the form of every setting"
                .to_owned()
        };
        Fatal::usage(format!("{name}, line {line} is not a valid configuration"), cause, fix)
    })
}

/// Gives each key the name of its row, `wal_max_size` for `max_size` in `[wal]`, and then has serde
/// read the values. They keep their places in the text, so errors name the right line.
fn deserialize(text: &str) -> Result<Given, Mistake> {
    let keys = ROWS.iter().map(|row| row.key.as_str());
    let top_keys: Vec<_> = keys.clone().filter(|key| !key.contains('.')).chain(SECTIONS).collect();
    let mut rows = DeTable::new();
    for (key, value) in DeTable::parse(text)?.into_inner() {
        let name: &str = key.get_ref();
        check_key(&key, &top_keys)
            .map_err(|it| Mistake { fix: redis::key_advice(name).or(it.fix), ..it })?;
        if name == "nodes" {
            check_node_keys(value.get_ref())?;
        }
        if !SECTIONS.contains(&name) {
            rows.insert(key, value);
            continue;
        }
        let DeValue::Table(section) = value.into_inner() else {
            let cause = format!("`{name}` is a table: write [{name}], and its keys below that");
            return Err(Mistake { span: Some(key.span()), cause, fix: None });
        };
        let prefix = format!("{name}.");
        let known: Vec<_> = keys.clone().filter_map(|key| key.strip_prefix(&prefix)).collect();
        for (key, value) in section {
            check_key(&key, &known)?;
            let row_name = format!("{name}_{}", key.get_ref());
            rows.insert(Spanned::new(key.span(), row_name.into()), value);
        }
    }
    Ok(Given::deserialize(Deserializer::from(Spanned::new(0..text.len(), rows)))?)
}

fn check_node_keys(nodes: &DeValue<'_>) -> Result<(), Mistake> {
    let entries = nodes.as_array().into_iter().flat_map(|entries| entries.iter());
    let tables = entries.filter_map(|entry| entry.get_ref().as_table());
    tables.flat_map(|table| table.keys()).try_for_each(|key| check_key(key, &NodeEntry::KEYS))
}

fn check_key(key: &Spanned<DeString<'_>>, known: &[&str]) -> Result<(), Mistake> {
    let name: &str = key.get_ref();
    if known.contains(&name) {
        return Ok(());
    }
    Err(Mistake {
        span: Some(key.span()),
        cause: format!("unknown field `{name}`, expected one of `{}`", known.join("`, `")),
        fix: closest(name, known.iter().copied()).map(|key| format!("did you mean `{key}`?")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A wrong key names its line and the key that was probably meant.
    #[test]
    fn unknown_keys_are_refused_with_a_suggestion() {
        let cases: &[(&str, &str, &str)] = &[
            ("id = 1\ndat_dir = \"x\"\n", "line 2", "did you mean `data_dir`?"),
            ("[wal]\nsegmentsize = 1\n", "line 2", "did you mean `segment_size`?"),
            ("[checkpoint]\nperiods = 9\n", "line 2", "did you mean `period`?"),
            ("[raft]\ntick = 25\n", "line 2", "did you mean `tick_ms`?"),
            ("id = 1\nraft.tick = 25\n", "line 2", "did you mean `tick_ms`?"),
            ("wal = { \"direct-io\" = true }\n", "line 1", "did you mean `direct_io`?"),
            ("\u{feff}[[nodes]]\r\nprot = 1\r\n", "line 2", "did you mean `port`?"),
            ("id = 1\n[rafts]\n", "line 2", "did you mean `raft`?"),
        ];
        for &(text, line, fix) in cases {
            let error = parse(text, "c.toml").expect_err(text);
            assert!(error.what.contains(line), "{text}: {error}");
            assert_eq!(error.fix, fix, "{text}: {error}");
        }
        let far = parse("zzzzzzzzzzzz = 1\n", "c.toml").expect_err("unknown");
        assert!(!far.fix.contains("did you mean"), "{far}");
    }

    #[test]
    fn traces_of_other_programs_are_named() {
        for (text, fix) in [("```toml\nid = 1\n```\n", "Markdown"), ("id = 1\r\r", "line ends")] {
            let error = parse(text, "c.toml").expect_err(text);
            assert!(error.what.contains("line 1") && error.fix.contains(fix), "{error}");
        }
    }

    /// Values of the wrong kind say what was expected.
    #[test]
    fn wrong_values_are_explained() {
        let cases: &[(&str, &str)] = &[
            ("maxmemory = \"lots\"", "is not a size"),
            ("id = \"one\"", "expected u32"),
            ("bind = [\"localhost\"]", "invalid IP address"),
            ("log_format = \"xml\"", "unknown variant"),
            ("port = \"6379\"", "expected u16"),
            ("tls = true", "write [tls]"),
            ("raft_tick_ms = 25", "unknown field `raft_tick_ms`"),
        ];
        for &(text, needle) in cases {
            let error = parse(text, "c.toml").expect_err(text);
            assert!(error.cause.contains(needle), "{text}: {error}");
        }
    }
}
