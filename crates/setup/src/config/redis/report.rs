//! Lays out the translation of a `redis.conf`. All but the settings are comments, so the whole page
//! can be pasted.

use std::collections::BTreeMap;

use textwrap::{Options, WordSplitter};

use super::as_key;
use super::conf::{Conf, Directive};
use super::directives::GROUPS;
use super::translate::Settings;

const COLUMNS: usize = 80;

/// The settings, and then what is left of the file.
pub(super) fn page(settings: &Settings, rest: &Conf) -> String {
    let mut page = Vec::new();
    for (line, note) in &settings.lines {
        page.extend((!note.is_empty()).then(|| comment(note, "# ", "# ")));
        page.push(line.clone());
    }
    let mut differences: Vec<_> =
        settings.problems.iter().map(|(name, reason)| format!("{name}: {reason}")).collect();
    let mut needless = Vec::new();
    // The last of several lines counts.
    let last: BTreeMap<_, _> = rest.0.iter().map(|it| (it.name.as_str(), it.group())).collect();
    for group in GROUPS {
        let names = last.iter().filter(|it| *it.1 == Some(group)).map(|it| *it.0);
        let (names, advice) = (names.collect::<Vec<_>>().join(", "), group.advice(as_key));
        match group.is_needless {
            _ if names.is_empty() => {}
            true => needless.push(format!("{advice}: {names}")),
            false => differences.push(format!("{names}: {advice}")),
        }
    }
    let unknown: Vec<_> = rest.0.iter().filter(|it| it.group().is_none()).map(place).collect();
    if !unknown.is_empty() {
        let reason = "unknown, perhaps misspelt, or for a module or another server";
        differences.push(format!("{}: {reason}", unknown.join(", ")));
    }
    for (heading, items) in
        [("Not carried over; check these", differences), ("Not needed", needless)]
    {
        page.extend((!items.is_empty()).then(|| format!("\n# {heading}:")));
        page.extend(items.iter().map(|item| comment(item, "# - ", "#   ")));
    }
    page.join("\n")
}

/// Names an unknown line. One that has not the form of a directive may be a password that has
/// slipped out of the line above.
fn place(directive: &Directive) -> String {
    let Directive { line, name, .. } = directive;
    match directive.has_form() {
        true => format!("{name} (line {line})"),
        false => format!("line {line}"),
    }
}

fn comment(text: &str, first: &str, further: &str) -> String {
    let options = Options::new(COLUMNS).initial_indent(first).subsequent_indent(further);
    textwrap::fill(text, options.word_splitter(WordSplitter::NoHyphenation))
}
