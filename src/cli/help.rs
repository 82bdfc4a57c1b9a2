//! The texts of `help` at a prompt.

use coracle_engine::command::{SPECS, lookup};

use super::{hints, style};
use crate::text::line;

/// A line to type, and what it does.
pub(crate) type Example = (&'static str, &'static str);

/// The commands that a new user of `coracle cli` needs first.
pub(super) const FIRST: [Example; 10] = [
    ("set greeting \"hello there\"", "store a value; quote one that has spaces"),
    ("get greeting", "read it"),
    ("append greeting !", "add to its end"),
    ("expire greeting 60", "remove it after 60 seconds"),
    ("ttl greeting", "show how many seconds it has left"),
    ("del greeting", "remove it now"),
    ("incr visits", "add 1 to a counter"),
    ("setnx lock me", "store a value only if the key has none"),
    ("keys *", "list the keys that match a pattern"),
    ("exit", "leave the prompt"),
];

/// The answer to `help` alone.
pub(crate) fn first(examples: &[Example]) -> String {
    table(examples) + "\n`help all` lists the other commands, and `help set` explains one.\n"
}

/// Examples in two columns.
pub(crate) fn table(examples: &[Example]) -> String {
    let width = examples.iter().map(|(typed, _)| typed.len()).max().unwrap_or(0);
    let row = |(typed, what): &Example| {
        format!("  {}  {what}\n", style::command(&format!("{typed:width$}")))
    };
    examples.iter().map(row).collect()
}

/// All commands of a node with their arguments, by topic.
pub(crate) fn all() -> String {
    let mut groups: Vec<_> = SPECS.iter().map(|spec| spec.group).collect();
    groups.sort_unstable();
    groups.dedup();
    let section = |group: &str| {
        let specs = SPECS.iter().filter(|spec| spec.group == group);
        let rows: String = specs.map(|spec| line(&hints::usage(spec))).collect();
        format!("{}\n{rows}", style::heading(&format!("Commands: {group}")))
    };
    groups.into_iter().map(section).collect::<Vec<_>>().join("\n")
}

/// One command with what it does. `names` are those that the prompt knows.
pub(crate) fn one(name: &[u8], names: &[String]) -> String {
    match (lookup(name), &name.to_ascii_lowercase()[..]) {
        (Some(spec), _) => line(&hints::usage(spec)) + &line(&format!("  {}", spec.summary)),
        (None, b"exit") => "EXIT\n  Leaves the prompt.\n".to_owned(),
        (None, b"help") => "HELP [ALL | command]\n  Lists or explains commands.\n".to_owned(),
        (None, _) => line(&format!("no such command; {}", hints::unknown(name, names))),
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::lookup;

    use super::*;
    use crate::cli::words;

    #[test]
    fn help_fits_80_columns_and_leaves_nothing_out() {
        let each: String = SPECS.iter().map(|spec| one(spec.name.as_bytes(), &[])).collect();
        let all = all();
        for line in [first(&FIRST), all.clone(), each].concat().lines() {
            assert!(console::measure_text_width(line) <= 80, "{line}");
        }
        for name in SPECS.iter().map(|spec| spec.name.to_ascii_uppercase()) {
            assert!(all.lines().any(|line| line.split(' ').next() == Some(&name)), "{name}");
        }
    }

    #[test]
    fn examples_are_commands() {
        for (typed, _) in FIRST.iter().filter(|(typed, _)| *typed != "exit") {
            let words = words::split(typed.as_bytes()).expect(typed);
            assert!(lookup(&words[0]).expect(typed).accepts(words.len()), "{typed}");
        }
    }
}
