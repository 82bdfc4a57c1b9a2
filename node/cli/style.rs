//! Messages for people. On a terminal they fit 80 columns, and have colour unless `NO_COLOR` or
//! `TERM` forbids it. In a pipe they are left as they are, one line each.

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use console::Style;
use coracle_setup::fatal::Fatal;

use crate::text;

const COMMAND: Style = Style::new().cyan();

/// A command to type, for stdout.
pub(crate) fn command(text: &str) -> String {
    COMMAND.apply_to(text).to_string()
}

/// A heading, for stdout.
pub(crate) fn heading(text: &str) -> String {
    Style::new().bold().apply_to(text).to_string()
}

/// Tells the user something on stderr.
pub(crate) fn say(text: &str) {
    // A closed stderr changes nothing.
    let _ = io::stderr().write_all(message(text).as_bytes());
}

pub(crate) fn complain(text: &str) {
    say(&format!("error: {text}"));
}

/// Like [`Fatal::report`], at a prompt.
pub(crate) fn report(fatal: &Fatal) -> ExitCode {
    say(&fatal.to_string());
    fatal.exit.into()
}

/// Lines for stderr, with their ends. Labels such as `error:` and commands in backticks stand out.
pub(super) fn message(text: &str) -> String {
    let is_terminal = io::stderr().is_terminal();
    let fitted = |line: &str| if is_terminal { text::line(line) } else { format!("{line}\n") };
    let labelled: String = text.split('\n').map(|line| with_label(&fitted(line))).collect();
    // A single backtick is part of what a user has typed.
    if labelled.matches('`').count() % 2 == 1 {
        return labelled;
    }
    let paint = |(at, part): (usize, &str)| match at % 2 {
        0 => part.to_owned(),
        _ => COMMAND.for_stderr().apply_to(part).to_string(),
    };
    labelled.split('`').enumerate().map(paint).collect::<Vec<_>>().join("`")
}

fn with_label(line: &str) -> String {
    let Some((label, rest)) = line.split_once(':') else { return line.to_owned() };
    let style = match label {
        "error" => Style::new().red().bold(),
        "warning" => Style::new().yellow().bold(),
        "cause" | "fix" | "hint" => Style::new().bold(),
        _ => return line.to_owned(),
    };
    format!("{}{rest}", style.for_stderr().apply_to(format!("{label}:")))
}
