//! Formatting of messages for the user. On a terminal they fit 80 columns, and have colour unless
//! `NO_COLOR` or `TERM` forbids it. In a pipe they are one line each. Control characters are always
//! escaped.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use console::Style;
use coracle_dial::without_passwords;
use coracle_setup::fatal::Fatal;
use coracle_text::{has_unprintable_input, one_line, printable};

use crate::text;

const COMMAND: Style = Style::new().cyan();

/// A command to type, for stdout.
pub(crate) fn command(text: &str) -> String {
    COMMAND.apply_to(one_line(text.as_bytes())).to_string()
}

/// A heading, for stdout.
pub(crate) fn heading(text: &str) -> String {
    Style::new().bold().apply_to(text).to_string()
}

/// Prints a message on stderr.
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

/// Prints help or a usage error for the command line `words`. Returns whether it was help.
pub(crate) fn print_usage(error: &clap::Error, words: &[OsString]) -> bool {
    // The colours of clap cannot be told from escape sequences in what it quotes.
    let text = error.render().to_string();
    let hidden = without_passwords(&text, words);
    let escaped = (has_unprintable_input(words) || hidden != text).then_some(hidden);
    // A closed stream changes nothing.
    let _ = match escaped.as_ref().map(|text| printable(text.as_bytes())) {
        Some(text) if error.use_stderr() => io::stderr().write_all(text.as_bytes()),
        Some(text) => io::stdout().write_all(text.as_bytes()),
        None => error.print(),
    };
    !error.use_stderr()
}

/// Lines for stderr, with their ends. Labels such as `error:` and commands in backticks stand out.
pub(super) fn message(text: &str) -> String {
    let text = printable(text.as_bytes());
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
