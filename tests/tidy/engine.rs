//! Rules that keep a new command out of the rest of the engine.

use super::{check, code, files, product_lines, read, root, short};

/// The lines of product code below these folders, without comments, that `is_bad` accepts.
fn find(folders: &[&str], is_bad: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for path in folders.iter().flat_map(|folder| files(&root().join(folder), "rs")) {
        let name = short(&path);
        if name.split('/').any(|part| matches!(part, "tests" | "tests.rs" | "testing")) {
            continue;
        }
        for (number, line) in product_lines(&read(&path)) {
            if is_bad(&name, code(line)) {
                findings.push(format!("{name}:{number}: {}", line.trim()));
            }
        }
    }
    findings
}

#[test]
fn cores_and_groups_name_no_operation_on_keys() {
    let table = read(&root().join("engine/src/command/table.rs"));
    let (_, rows) = table.split_once("\ncommands {").expect("the table has commands");
    let ops = rows.split("op(").skip(1).filter_map(|rest| Some(rest.split_once(" = ")?.0));
    // It counts client ids on the controller, whose keys no client can name.
    let ops: Vec<_> = ops.filter(|op| *op != "NewClient").collect();
    assert!(ops.contains(&"Get") && ops.contains(&"Set"), "the table was misread: {ops:?}");
    let names_one = |rest: &str| {
        let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
        // `Op::*` and `Op::{…}` would hide the names.
        name.is_empty() || ops.contains(&name)
    };
    let folders = ["engine/src/core", "engine/src/group"];
    let findings = find(&folders, |_, line| line.split("Op::").skip(1).any(names_one));
    check("ask for a property of the operation, see engine/src/command/op.rs", &findings);
}

/// Between cores and in Lua an error is only its text, and three modules restore its kind.
#[test]
fn errors_are_not_recognized_by_their_text() {
    const PARSERS: [&str; 3] = [
        "engine/src/execute/script_calls.rs",
        "engine/src/request/wire.rs",
        "net/src/frame/outcome.rs",
    ];
    const SEARCHES: [&str; 4] = ["starts_with(", "strip_prefix(", "ends_with(", "contains("];
    let is_search = |line: &str| {
        let has =
            |before: &str, search, after: &str| line.contains(&format!("{before}{search}{after}"));
        // The text of an error is a `str`, so a search for bytes is none.
        let has_text = |search| has("text.", search, "") && !has("text.", search, "b");
        SEARCHES.iter().any(|search| has("", search, "\"") || has_text(search))
    };
    let folders = ["engine/src", "crates/driver/src", "net/src"];
    let findings = find(&folders, |file, line| !PARSERS.contains(&file) && is_search(line));
    check("give the error a kind, see engine/src/request/outcome.rs", &findings);
}

#[test]
fn context_has_its_methods_in_one_file() {
    let is_elsewhere = |file: &str, line: &str| {
        line.starts_with("impl Context ") && file != "engine/src/core/context.rs"
    };
    check("a feature has its own state and functions", &find(&["engine/src"], is_elsewhere));
}
