//! `coracle completions` and `coracle man`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::common::CORACLE;

const SHELLS: [&str; 5] = ["bash", "elvish", "fish", "powershell", "zsh"];

fn run(line: &str, environment: &[(String, &str)]) -> Output {
    let mut command = Command::new(CORACLE);
    command.env_clear().envs(environment.iter().cloned()).args(line.split(' '));
    command.output().expect("run coracle")
}

fn printed(line: &str, environment: &[(String, &str)]) -> String {
    let output = run(line, environment);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// All manual pages, by the name of their file.
fn pages(environment: &[(String, &str)]) -> BTreeMap<String, String> {
    let dir = tempfile::tempdir().expect("temp dir");
    let dir = dir.path().join("man/man1");
    printed(&format!("man --dir {}", dir.display()), environment);
    let read = |path: &Path| {
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        (name, fs::read_to_string(path).expect("read a page"))
    };
    fs::read_dir(&dir).expect("list").map(|entry| read(&entry.expect("an entry").path())).collect()
}

#[test]
fn bash_completes_commands_flags_and_values() {
    let script = tempfile::NamedTempFile::new().expect("temp file");
    fs::write(&script, printed("completions bash", &[])).expect("write");
    // Calls the function that the script has registered, as bash does for the tab key.
    let press_tab = r#"source "$0"; COMP_WORDS=(coracle "$@"); COMP_CWORD=$#
        [[ $(complete -p coracle) =~ -F\ ([^ ]+) ]]
        "${BASH_REMATCH[1]}" coracle "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
        echo "${COMPREPLY[@]}""#;
    for (typed, want) in [
        ("ctl no", "node"),
        ("ctl node dr", "drain"),
        ("ctl node add --endp", "--endpoints"),
        ("node --log-format j", "json"),
        ("load --verify", "--verify-acked"),
        ("load comp", "compare"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["--norc", "-c", press_tab]).arg(script.path()).args(typed.split(' '));
        let output = bash.output().expect("run bash");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), want, "{typed}: {output:?}");
    }
}

#[test]
fn every_command_has_a_page() {
    let pages = pages(&[]);
    for (name, page) in &pages {
        // A page refers to those below it as `coracle\-ctl(1)`.
        for below in page.lines().filter_map(|line| line.strip_suffix("(1)")) {
            let below = below.replace("\\-", "-");
            assert!(pages.contains_key(&format!("{below}.1")), "{name} names {below}");
        }
    }
    for (line, name, text) in [
        ("man", "coracle.1", "coracle\\-load(1)"),
        ("man node", "coracle-node.1", "CORACLE_DATA_DIR"),
        ("man ctl node add", "coracle-ctl-node-add.1", "\\-\\-endpoints"),
        ("man load compare", "coracle-load-compare.1", "\\-\\-html"),
    ] {
        assert_eq!(printed(line, &[]), pages[name], "{line}");
        assert!(pages[name].contains(text), "{}", pages[name]);
    }
}

/// `--help` shows the values of variables, but these texts are installed for all users.
#[test]
fn no_variable_changes_what_is_generated() {
    let plain = pages(&[]);
    let words = plain.values().flat_map(|page| page.split(['\\', ' ']));
    let names = words.filter_map(|word| Some(&word[word.find("CORACLE_")?..]));
    let environment: Vec<_> = names.map(|name| (name.to_owned(), "hunter2")).collect();
    assert!(environment.iter().any(|(name, _)| name == "CORACLE_ENDPOINTS"));
    assert_eq!(pages(&environment), plain);
    for line in SHELLS.map(|shell| format!("completions {shell}")) {
        let script = printed(&line, &environment);
        assert!(script.contains("verify-acked") && script == printed(&line, &[]), "{line}");
    }
}

#[test]
fn mistakes_are_explained() {
    for (line, status, text) in [
        ("completions csh", 2, "bash, elvish, fish, powershell, zsh"),
        ("man ctl nod", 2, "`coracle ctl` has no command `nod`"),
        ("man ctl --dir pages", 2, "cannot be used with"),
        ("man --dir /dev/null/pages", 1, "cannot write /dev/null/pages"),
    ] {
        let output = run(line, &[]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(status) && error.contains(text), "{line}: {error}");
    }
}
