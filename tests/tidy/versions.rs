//! The workspace's version and `releases.txt` agree with the files that cannot refer to them.

use coracle_control::FeatureLevel;

use super::{read, root};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The rows of `releases.txt`: version, commit and feature level.
fn releases() -> Vec<[String; 3]> {
    let table = read(&root().join("releases.txt"));
    let rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let cells = |row: &str| row.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    rows.map(|row| cells(row).try_into().expect("a row has three columns")).collect()
}

fn lines_starting(file: &str, start: &str) -> Vec<String> {
    let text = read(&root().join(file));
    text.lines().filter(|line| line.starts_with(start)).map(str::to_owned).collect()
}

#[test]
fn the_last_row_is_this_version_and_the_others_have_commits() {
    let mut rows = releases();
    let newest = FeatureLevel::NEWEST.to_string();
    assert_eq!(rows.pop().expect("a row"), [VERSION, "-", &newest]);
    for [version, commit, _] in rows {
        assert!(commit.chars().all(|c| c.is_ascii_hexdigit()), "{version} has commit {commit}");
    }
}

#[test]
fn the_changelog_has_a_section_for_each_release() {
    let heading = |[version, commit, _]: [String; 3]| match commit.as_str() {
        "-" => format!("## {version} (in progress)"),
        _ => format!("## {version} (commit `{commit}`)"),
    };
    let headings: Vec<_> = releases().into_iter().rev().map(heading).collect();
    assert_eq!(lines_starting("CHANGELOG.md", "## "), headings);
}

#[test]
fn the_upgrade_page_lists_the_releases() {
    let row = |[version, commit, level]: [String; 3]| match commit.as_str() {
        "-" => format!("| {version} | in progress | {level} |\n"),
        _ => format!("| {version} | `{commit}` | {level} |\n"),
    };
    let rows: String = releases().into_iter().map(row).collect();
    let table = format!("| version | commit | feature level |\n|---|---|---|\n{rows}\n");
    let page = read(&root().join("docs/operations/upgrade.md"));
    assert!(page.contains(&table), "docs/operations/upgrade.md lacks this table:\n{table}");
}

#[test]
fn chart_python_client_and_crates_have_the_version_of_the_workspace() {
    let lines = [
        ("deploy/helm/coracle/Chart.yaml", "version: ", VERSION.to_owned()),
        ("deploy/helm/coracle/Chart.yaml", "appVersion: ", format!("{VERSION:?}")),
        ("client/python/coracle.py", "__version__ = ", format!("{VERSION:?}")),
    ];
    for (file, start, value) in lines {
        assert_eq!(lines_starting(file, start), [format!("{start}{value}")], "{file}");
    }
    for line in lines_starting("Cargo.toml", "coracle-") {
        let Some((_, required)) = line.split_once("version = ") else { continue };
        assert!(required.starts_with(&format!("{VERSION:?}")), "Cargo.toml: {line}");
    }
}
