//! Generates the tables of settings in the manual, and checks that flags, environment and file have
//! the same settings. `UPDATE_GOLDEN=1` rewrites the tables.

use std::collections::BTreeSet;
use std::fs;

use clap::{Arg, Args as _, Command};

use crate::config::file::{File, keys_of, keys_of_table};
use crate::config::{Config, Flags, Origin, test_config};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");
const HEADER: &str =
    "| in the file | flag | variable | default | meaning |\n|---|---|---|---|---|\n";
/// The one setting without a flag: other users of the machine can read a command line.
const PASSWORD_ROW: &str =
    "| | | `CORACLE_REQUIREPASS` | none | The client password itself, in place of a file |\n";

fn flags() -> Vec<Arg> {
    Flags::augment_args(Command::new("node")).get_arguments().cloned().collect()
}

/// Every key of the file, with the name of its table: `wal.max_size`.
fn file_keys() -> Vec<String> {
    let keys = |&name: &&str| match keys_of_table(name).filter(|_| name != "nodes") {
        Some(keys) => keys.iter().map(|key| format!("{name}.{key}")).collect(),
        None => vec![name.to_owned()],
    };
    keys_of::<File>().iter().flat_map(keys).collect()
}

/// The value of a key that is not set, as `check-config` shows it.
fn default_of(key: Option<&str>, minimal: &Config) -> String {
    match minimal.settings.iter().find(|setting| Some(setting.key) == key) {
        Some(setting) if setting.origin != Origin::Default => "required".to_owned(),
        Some(setting) if !["", "[]", "\"\""].contains(&setting.value.as_str()) => {
            format!("`{}`", setting.value)
        }
        _ => "none".to_owned(),
    }
}

/// The help text of a flag gives the meaning, and the default if it names one.
fn row(flag: &Arg, minimal: &Config) -> String {
    let key = file_keys().into_iter().find(|key| key.replace('.', "_") == flag.get_id().as_str());
    let help = flag.get_help().expect("every flag has a help text").to_string();
    let (mut meaning, default) = match help.split_once(" [default: ") {
        Some((meaning, default)) => (meaning.to_owned(), default.trim_end_matches(']').to_owned()),
        None => (help.clone(), default_of(key.as_deref(), minimal)),
    };
    let choices = flag.get_possible_values();
    for choice in choices.iter().filter(|choice| choice.get_help().is_some()) {
        let help = choice.get_help().expect("filtered");
        meaning += &format!(". `{}`: {help}", choice.get_name());
    }
    let key = key.map_or(String::new(), |key| format!("`{key}` "));
    let long = flag.get_long().expect("every flag has a long name");
    let variable = flag.get_env().expect("every flag has a variable").display();
    format!("| {key}| `--{long}` | `{variable}` | {default} | {meaning} |\n")
}

#[test]
fn every_key_of_the_file_has_a_flag_and_every_flag_a_key() {
    let keys: BTreeSet<_> = file_keys().iter().map(|key| key.replace('.', "_")).collect();
    let flags = flags().into_iter().map(|flag| flag.get_id().to_string());
    assert_eq!(keys, flags.filter(|name| name != "config").collect());
}

#[test]
fn the_pages_list_every_setting() {
    let minimal = test_config("--id 1 --cluster t --data-dir /nowhere --node 1=h:1/2/3");
    let rows = flags().into_iter().map(|flag| row(&flag, &minimal));
    let (security, others): (String, String) =
        rows.partition(|row| row.starts_with("| `tls.") || row.starts_with("| `peer_secret_file"));
    check_table("operations/security.md", &security);
    check_table("settings.md", &(others + PASSWORD_ROW));
}

fn check_table(name: &str, table: &str) {
    let path = format!("{DOCS}/{name}");
    let page = fs::read_to_string(&path).expect("the page exists");
    let (before, rest) = page.split_once(HEADER).expect("the page has the table's header");
    let length = rest.split_inclusive('\n').take_while(|line| line.starts_with('|')).map(str::len);
    let (written, after) = rest.split_at(length.sum());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        return fs::write(path, [before, HEADER, table, after].concat()).expect("it is writable");
    }
    let stale: Vec<_> = table.lines().filter(|row| !written.contains(row)).collect();
    assert!(written == table, "run `UPDATE_GOLDEN=1 cargo test -p coracle-setup`: {stale:#?}");
}
