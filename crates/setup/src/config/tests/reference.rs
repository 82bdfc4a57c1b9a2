//! Generates the tables of settings in the manual. `UPDATE_GOLDEN=1` rewrites them.

use std::fs;

use super::flag_of;
use crate::config::row::Row;
use crate::config::table::{Given, Values, ranges};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");
const COMMAND: &str = "UPDATE_GOLDEN=1 cargo test -p coracle-setup";

#[test]
fn the_manual_lists_every_setting() {
    let (security, others): (Vec<_>, Vec<_>) = Values::new(&Given::default())
        .shown()
        .partition(|(row, _)| row.key.starts_with("tls.") || row.key == "peer_secret_file");
    check_table("operations/security.md", &security);
    check_table("settings.md", &others);
}

/// The page's own header says which columns it wants. `rows` come with their defaults.
fn check_table(name: &str, rows: &[(&Row, String)]) {
    let path = format!("{DOCS}/{name}");
    let page = fs::read_to_string(&path).expect("the page exists");
    let marker = format!("<!-- Generated from the code: {COMMAND} -->\n\n");
    let (_, rest) = page.split_once(&marker).expect("the page marks its table");
    let lines: Vec<_> = rest.lines().take_while(|line| line.starts_with('|')).collect();
    let columns: Vec<_> = lines[0].trim_matches('|').split('|').map(str::trim).collect();
    let mut table: Vec<_> = lines[..2].iter().map(|&line| line.to_owned()).collect();
    for (row, default) in rows {
        let cells: Vec<_> = columns.iter().map(|column| cell(column, row, default)).collect();
        table.push(format!("| {} |", cells.join(" | ")));
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let page = page.replacen(&lines.join("\n"), &table.join("\n"), 1);
        return fs::write(path, page).expect("it is writable");
    }
    let absent: Vec<_> = table.iter().filter(|line| !lines.contains(&line.as_str())).collect();
    assert!(lines == table, "docs/{name} is stale: run `{COMMAND}`. It lacks {absent:#?}");
}

/// The help of the flag gives the meaning, and the default if it names one.
fn cell(column: &str, row: &Row, default: &str) -> String {
    let flag = flag_of(row);
    let help = flag.get_help().expect("every row has a help text").to_string();
    let (meaning, in_words) = help.split_once(" [default: ").unwrap_or((&help, ""));
    match column {
        "in the file" => format!("`{}`", row.key),
        "flag" => format!("`--{}`", flag.get_long().expect("every flag has a long name")),
        "variable" => format!("`{}`", row.variable),
        "default" if !in_words.is_empty() => in_words.trim_end_matches(']').to_owned(),
        "default" if ["", "[]", "\"\""].contains(&default) => "none".to_owned(),
        "default" => format!("`{default}`"),
        "meaning" => {
            let mut sentences = vec![meaning.to_owned()];
            sentences.extend(flag.get_possible_values().iter().filter_map(|choice| {
                Some(format!("`{}`: {}", choice.get_name(), choice.get_help()?))
            }));
            let range = ranges().into_iter().find(|(name, _)| *name == row.name);
            sentences.extend(range.and_then(|(_, [min, max])| {
                (max != i64::MAX.to_string()).then(|| format!("Range: {min}–{max}"))
            }));
            sentences.join(". ")
        }
        _ => panic!("no column is called {column:?}"),
    }
}
