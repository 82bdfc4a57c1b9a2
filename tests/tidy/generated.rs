//! Lists of commands outside the engine. They are generated from the command table, and
//! `UPDATE_GOLDEN=1` writes them again.

use std::collections::BTreeMap;
use std::{env, fs};

use coracle_engine::command::{SPECS, Scope, Spec};

use super::{read, root};

#[test]
fn the_manual_lists_the_commands_of_the_table() {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for spec in SPECS {
        groups.entry(spec.group).or_default().push(format!("`{}`", spec.name.to_uppercase()));
    }
    let rows = groups.iter().map(|(group, names)| format!("| {group} | {} |\n", names.join(" ")));
    let page = read(&root().join("docs/commands.md"));
    let head = "| group | commands |\n|---|---|\n";
    let (before, rest) = page.split_once(head).expect("the page has the list");
    let (_, after) = rest.split_once("\n\n").expect("text follows the list");
    check("docs/commands.md", &format!("{before}{head}{}\n{after}", rows.collect::<String>()));
}

#[test]
fn the_client_lists_the_commands_of_the_table() {
    let reads = |spec: &Spec, scope| spec.scope == scope && spec.has_flag("readonly");
    let lists = [
        list("Read-only commands on keys.", "READS", |spec| reads(spec, Scope::Data)),
        list("Read-only commands on all keys.", "KEYSPACE_READS", |it| reads(it, Scope::Keyspace)),
        list("Commands with a word before their first key.", "WITH_SUBCOMMAND", |it| {
            it.first_key == 2 || it.syntax.starts_with("numkeys")
        }),
    ];
    let header =
        "//! Generated from the command table: `UPDATE_GOLDEN=1 cargo test --test tidy`.\n";
    check("client/src/command_lists.rs", &format!("{header}{}", lists.concat()));
}

/// A constant with the names of some commands, as rustfmt leaves it.
fn list(comment: &str, constant: &str, includes: impl Fn(&Spec) -> bool) -> String {
    let names: Vec<_> =
        SPECS.iter().filter(|it| includes(it)).map(|it| it.name.to_uppercase()).collect();
    let lines: Vec<_> = names.chunks(5).map(|names| names.join(" ")).collect();
    let names = lines.join(" \\\n    ");
    format!("\n/// {comment}\npub(crate) const {constant}: &str = \"\\\n    {names}\";\n")
}

fn check(file: &str, generated: &str) {
    let path = root().join(file);
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, generated).expect("the file can be written");
    }
    let advice = "run `UPDATE_GOLDEN=1 cargo test --test tidy`";
    assert!(read(&path) == generated, "{file} differs from the command table; {advice}");
}
