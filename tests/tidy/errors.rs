//! `docs/errors.md` explains exactly the error codes that a node can send.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::command::SPECS;

use super::{check, files, product_lines, read, root, short};

/// The crates whose texts reach clients.
const SOURCES: [&str; 5] = ["crates/acl", "engine", "net", "crates/server", "crates/script"];

/// Words in capitals that begin a string, and are neither codes nor in the command table. Only
/// nodes get `REROUTE`.
const OTHER_WORDS: &str =
    "ARGV CKQUORUM CPU FAILOVER LUA MASTER NULL PONG QUEUED REROUTE SENTINEL SENTINELS STATE TLS";

/// The names, subcommands and options of all commands.
fn command_words() -> BTreeSet<String> {
    let specs = SPECS.iter().flat_map(|spec| spec.subcommands().iter().chain([spec]));
    let texts = specs.map(|spec| format!("{} {} ", spec.name.to_uppercase(), spec.syntax));
    String::from_iter(texts).split(|c: char| !c.is_alphabetic()).map(str::to_owned).collect()
}

/// The words in capitals with which the strings of a line begin, and whether the line itself makes
/// an error of that string.
fn first_words(line: &str) -> impl Iterator<Item = (&str, bool)> {
    line.match_indices('"').filter_map(|(at, _)| {
        let (before, text) = (&line[..at], line[at + 1..].trim_start_matches('-'));
        let word = text.split([' ', '"']).next()?;
        let is_error = before.trim_end_matches("format!(").to_lowercase().ends_with("::error(");
        (word.len() > 2 && word.bytes().all(|it| it.is_ascii_uppercase()))
            .then_some((word, is_error))
    })
}

/// Each code, with a place where it is written.
fn codes_in_source() -> BTreeMap<String, String> {
    let (mut others, mut codes) = (command_words(), BTreeMap::new());
    others.extend(OTHER_WORDS.split(' ').map(str::to_owned));
    let paths = SOURCES.iter().flat_map(|name| files(&root().join(name).join("src"), "rs"));
    for path in paths.filter(|path| !short(path).contains("/tests")) {
        let text = read(&path);
        for (number, line) in product_lines(&text).filter(|it| !it.1.trim().starts_with("//")) {
            for (word, _) in first_words(line).filter(|it| it.1 || !others.contains(it.0)) {
                codes.insert(word.to_owned(), format!("{}:{number}", short(&path)));
            }
        }
    }
    codes
}

#[test]
fn every_error_code_is_explained() {
    let page = read(&root().join("docs/errors.md"));
    let mut explained = BTreeSet::new();
    let (codes, _) = page.split_once("\n## Closed connections").expect("the section after them");
    for row in codes.lines().filter_map(|line| line.strip_prefix("| `")) {
        assert_eq!(row.split('|').filter(|it| !it.trim().is_empty()).count(), 4, "{row}");
        explained.extend(row.split(['`', ' ']).next());
    }
    let codes = codes_in_source();
    let new = codes.iter().filter(|(code, _)| !explained.contains(code.as_str()));
    let new = Vec::from_iter(new.map(|(code, place)| format!("{place}: {code}")));
    check("add these codes to docs/errors.md, or other words to OTHER_WORDS", &new);
    let gone = explained.into_iter().filter(|&code| !codes.contains_key(code));
    check("no node sends these codes of docs/errors.md", &Vec::from_iter(gone.map(String::from)));
}
