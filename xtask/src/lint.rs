//! Lints every Python, JavaScript, Ruby and shell file that `tests/lint/exempt.txt` does not list.
//!
//! Each tool is first given a faulty sample, which it must reject.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::context::{Context, read};
use crate::report::{Outcome, Tally};
use crate::{environment, process};

const EXEMPT: &str = "tests/lint/exempt.txt";

/// Longest that one tool may take.
const LINT_LIMIT: Duration = Duration::from_secs(10 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    PythonSource,
    PythonTest,
    JavaScriptSource,
    JavaScriptTest,
    Ruby,
    Shell,
}

struct Tool {
    name: &'static str,
    kinds: &'static [Kind],
    /// The command without its file; `None` if the tool is not installed.
    command: fn(&Context) -> Option<Command>,
    /// Name and content of a faulty file, and a part of the tool's complaint.
    sample: [&'static str; 3],
}

const TOOLS: &[Tool] = &[
    Tool {
        name: "ruff check",
        kinds: &[Kind::PythonSource, Kind::PythonTest],
        command: |context| ruff(context, &["check"]),
        sample: ["unused.py", "import os\n", "F401"],
    },
    Tool {
        name: "ruff format",
        kinds: &[Kind::PythonSource, Kind::PythonTest],
        command: |context| ruff(context, &["format", "--check"]),
        sample: ["cramped.py", "x=1\n", "reformatted"],
    },
    Tool {
        name: "mypy",
        kinds: &[Kind::PythonSource],
        command: mypy,
        sample: ["untyped.py", "def f(x):\n    return x\n", "no-untyped-def"],
    },
    Tool {
        name: "eslint",
        kinds: &[Kind::JavaScriptSource, Kind::JavaScriptTest],
        command: eslint,
        sample: ["undefined.js", "missing();\n", "no-undef"],
    },
    Tool {
        name: "tsc",
        kinds: &[Kind::JavaScriptSource],
        command: tsc,
        sample: ["untyped.js", "export const same = (x) => x;\n", "TS7006"],
    },
    Tool {
        name: "rubocop",
        kinds: &[Kind::Ruby],
        command: rubocop,
        sample: ["unused.rb", "x = 1\n", "UselessAssignment"],
    },
    Tool {
        name: "shellcheck",
        kinds: &[Kind::Shell],
        command: shellcheck,
        sample: ["unquoted.sh", "#!/bin/sh\nls $1\n", "SC2086"],
    },
];

pub(crate) fn run(context: &Context) -> Result<Outcome> {
    let files = files_to_check(context)?;
    let mut outcome = Outcome::default();
    for tool in TOOLS {
        let command = || (tool.command)(context);
        let Some(on_sample) = command() else {
            outcome.skip(tool.name, "not installed, see step environment");
            continue;
        };
        check_sample(context, tool, on_sample)?;
        outcome.tally += Tally::PASSED;
        let own = files.iter().filter(|(_, kind)| tool.kinds.contains(kind));
        let paths: Vec<_> = own.map(|(path, _)| path).collect();
        // Tools take longer to start than to check, but mypy refuses two scripts of the same name.
        for paths in paths.chunk_by(|a, b| tool.name != "mypy" || a.parent() == b.parent()) {
            let mut command = command().context("the tool has gone")?;
            outcome.count(process::run(command.args(paths), LINT_LIMIT));
        }
    }
    Ok(outcome)
}

fn check_sample(context: &Context, tool: &Tool, mut command: Command) -> Result<()> {
    let ([name, content, complaint], dir) = (tool.sample, context.target().join("lint"));
    fs::create_dir_all(&dir)
        .and_then(|()| fs::write(dir.join(name), content))
        .with_context(|| format!("cannot write to {}", dir.display()))?;
    let output = command.current_dir(&dir).arg(name).output();
    let output = output.with_context(|| format!("cannot start {}", tool.name))?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let is_rejected = !output.status.success() && said.contains(complaint);
    ensure!(is_rejected, "{} does not reject {name} with {complaint:?}: {said}", tool.name);
    Ok(())
}

fn python_module(context: &Context, name: &str) -> Option<Command> {
    let mut command = context.command(environment::python(context));
    command.args(["-m", name]);
    environment::python_is_ready(context).then_some(command)
}

fn ruff(context: &Context, args: &[&str]) -> Option<Command> {
    let mut command = python_module(context, "ruff")?;
    command.args(args).args(["--no-cache", "--config"]);
    command.arg(context.root().join("tests/lint/ruff.toml"));
    Some(command)
}

fn mypy(context: &Context) -> Option<Command> {
    let mut command = python_module(context, "mypy")?;
    // Parts of redis-py have no annotations.
    command.args(["--strict", "--allow-untyped-calls", "--cache-dir"]);
    command.arg(context.target().join("lint/mypy"));
    Some(command)
}

fn eslint(context: &Context) -> Option<Command> {
    let modules = environment::node_modules(context);
    let mut command = context.command(modules.join(".bin/eslint"));
    command.env("NODE_PATH", modules).args(["--max-warnings=0", "--config"]);
    command.arg(context.root().join("tests/lint/eslint.config.js"));
    environment::node_is_ready(context).then_some(command)
}

/// Checks the types in JSDoc comments. All JavaScript outside of tests is that of the web console.
fn tsc(context: &Context) -> Option<Command> {
    let mut command = context.command(environment::node_modules(context).join(".bin/tsc"));
    command.args(["--noEmit", "--allowJs", "--checkJs", "--strict", "--skipDefaultLibCheck"]);
    command.args(["--target", "es2022", "--typeRoots", "none"]);
    command.arg(context.root().join("src/console/page/types.d.ts"));
    environment::node_is_ready(context).then_some(command)
}

fn rubocop(context: &Context) -> Option<Command> {
    let mut command = context.command("rubocop");
    command.args(["--lint", "--cache", "false", "--disable-pending-cops"]);
    process::exists("rubocop").then_some(command)
}

fn shellcheck(context: &Context) -> Option<Command> {
    let mut command = context.command("shellcheck");
    command.args(["--external-sources", "--source-path=SCRIPTDIR"]);
    process::exists("shellcheck").then_some(command)
}

/// Paths below the root, committed or not.
fn files_to_check(context: &Context) -> Result<Vec<(PathBuf, Kind)>> {
    let root = context.root();
    let list = read(&root.join(EXEMPT))?;
    let exempt: Vec<_> = list.lines().filter(|it| !it.is_empty() && !it.starts_with('#')).collect();
    for name in &exempt {
        ensure!(root.join(name).is_file(), "{EXEMPT} lists {name}, which does not exist");
    }
    let (mut found, mut open) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(root.join(&dir))? {
            let entry = entry?;
            let (path, file_type) = (dir.join(entry.file_name()), entry.file_type()?);
            if file_type.is_dir() && !is_foreign(&path) && entry.path() != context.target() {
                open.push(path);
            } else if file_type.is_file() && !exempt.iter().any(|name| path == Path::new(name)) {
                let mut start = Vec::new();
                File::open(entry.path())?.take(100).read_to_end(&mut start)?;
                found.extend(kind_of(&path, &String::from_utf8_lossy(&start)).map(|it| (path, it)));
            }
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

/// Whether a directory holds build output or other people's code.
fn is_foreign(dir: &Path) -> bool {
    dir.to_string_lossy().starts_with("target")
        || [".git", ".venv", "node_modules"].iter().any(|name| dir.ends_with(name))
}

/// Goes by the extension, and else by the interpreter in the first line.
fn kind_of(path: &Path, start: &str) -> Option<Kind> {
    let shebang = start.lines().next().and_then(|line| line.strip_prefix("#!"));
    let interpreter = shebang.unwrap_or_default().split(['/', ' ']);
    let extension = path.extension().and_then(|extension| extension.to_str());
    let is_test = path.iter().any(|part| part == "tests")
        || path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("test_"));
    extension.into_iter().chain(interpreter).find_map(|word| match word {
        "py" | "pyi" | "python" | "python3" if is_test => Some(Kind::PythonTest),
        "py" | "pyi" | "python" | "python3" => Some(Kind::PythonSource),
        "js" | "cjs" | "mjs" | "node" if is_test => Some(Kind::JavaScriptTest),
        "js" | "cjs" | "mjs" | "node" => Some(Kind::JavaScriptSource),
        "rb" | "ruby" => Some(Kind::Ruby),
        "sh" | "bash" | "dash" => Some(Kind::Shell),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn languages_are_known_by_extension_or_interpreter() {
        let cases = [
            ("client/python/a.py", "", Some(Kind::PythonSource)),
            ("client/python/test_a.py", "", Some(Kind::PythonTest)),
            ("tests/clients/a.py", "", Some(Kind::PythonTest)),
            ("tool", "#!/usr/bin/env python3\n", Some(Kind::PythonSource)),
            ("a.mjs", "", Some(Kind::JavaScriptSource)),
            ("tests/clients/a.js", "", Some(Kind::JavaScriptTest)),
            ("lib/a.sh", "", Some(Kind::Shell)),
            (".ci/run", "#!/bin/bash -e\n", Some(Kind::Shell)),
            ("main.rs", "#![forbid(unsafe_code)]\n", None),
            ("notes", "sh\n", None),
        ];
        for (path, start, want) in cases {
            assert_eq!(kind_of(Path::new(path), start), want, "{path}");
        }
    }
}
