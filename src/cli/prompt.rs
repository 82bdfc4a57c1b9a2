//! The prompt of `cli`, `ctl` and the demo: editing, history and completion, or lines from a pipe.

use std::io::{self, BufRead, IsTerminal};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use console::Style;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_text::{decoded, one_line};
use etcetera::base_strategy::{BaseStrategy as _, Xdg};
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{
    Cmd, ConditionalEventHandler, Context, Editor, Event, EventContext, EventHandler,
    ExternalPrinter, Helper, KeyEvent, Movement, RepeatCount,
};

use super::style::{self, complain};
use super::words;

/// Lines of history that are kept.
const HISTORY_LINES_MAX: usize = 10_000;
/// Pause between two looks for news while the user types.
const NEWS_POLL: Duration = Duration::from_millis(100);

/// The text before `>`.
pub(crate) struct Label {
    pub(crate) text: String,
    pub(crate) mood: Mood,
}

/// Decides the colour of a label.
pub(crate) enum Mood {
    Well,
    Degraded,
    Failing,
}

impl From<&str> for Label {
    fn from(text: &str) -> Self {
        Self { text: text.to_owned(), mood: Mood::Well }
    }
}

impl Label {
    /// Without and with colour.
    fn prompt(&self) -> (String, String) {
        let style = match self.mood {
            Mood::Well => Style::new().green(),
            Mood::Degraded => Style::new().yellow(),
            Mood::Failing => Style::new().red(),
        };
        let text = format!("{}>", one_line(self.text.as_bytes()));
        (format!("{text} "), format!("{} ", style.bold().apply_to(&text)))
    }
}

/// Returns the next unsolicited notice for the user, each once.
pub(crate) type News = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The command interpreter behind a prompt.
pub(crate) trait Shell {
    /// The label of the prompt; called again for each line.
    fn label(&self) -> Label;
    /// The source of unsolicited notices, if there is one.
    fn news(&self) -> Option<News> {
        None
    }
    /// The commands to complete, in lower case.
    fn names(&self) -> Vec<String>;
    /// Executes a line of at least one word, and prints its result or error. Returns whether it
    /// succeeded.
    fn execute(&mut self, words: &[Vec<u8>]) -> bool;
}

/// Reads commands until `exit` or the end of stdin: with editing on a terminal, plainly from a
/// pipe.
pub(crate) fn prompt(shell: &mut dyn Shell) -> Result<ExitCode, Fatal> {
    let all_good = if io::stdin().is_terminal() { interactive(shell)? } else { piped(shell)? };
    Ok(if all_good { ExitCode::SUCCESS } else { Exit::Failed.into() })
}

/// What one line did.
enum Step {
    Done,
    Refused,
    Exit,
}

fn line(shell: &mut dyn Shell, line: &[u8]) -> Step {
    tell_news(shell);
    let words = match words::split(line) {
        Ok(words) => words,
        Err(error) => {
            complain(&error);
            return Step::Refused;
        }
    };
    let Some(name) = words.first() else { return Step::Done };
    match name.to_ascii_lowercase().as_slice() {
        b"exit" | b"quit" => Step::Exit,
        _ if shell.execute(&words) => Step::Done,
        _ => Step::Refused,
    }
}

fn tell_news(shell: &dyn Shell) {
    let Some(news) = shell.news() else { return };
    while let Some(text) = news() {
        style::say(&text);
    }
}

/// Prints news above the line that is being typed, until the result is dropped.
fn follow_news(news: News, mut printer: impl ExternalPrinter + Send + 'static) -> mpsc::Sender<()> {
    let (open, closed) = mpsc::channel();
    let follow = move || {
        while closed.recv_timeout(NEWS_POLL) == Err(mpsc::RecvTimeoutError::Timeout) {
            if news().is_some_and(|text| printer.print(style::message(&text)).is_err()) {
                return;
            }
        }
    };
    // Without the thread, news come before the next command.
    let _ = std::thread::Builder::new().name("news".to_owned()).spawn(follow);
    open
}

fn piped(shell: &mut dyn Shell) -> Result<bool, Fatal> {
    let mut all_good = true;
    for text in decoded(io::stdin().lock()).split(b'\n') {
        let text = text.map_err(|e| Fatal::failed("cannot read stdin", e.to_string(), ""))?;
        match line(shell, &text) {
            Step::Done => {}
            Step::Refused => all_good = false,
            Step::Exit => break,
        }
    }
    Ok(all_good)
}

fn interactive(shell: &mut dyn Shell) -> Result<bool, Fatal> {
    let broken =
        |error: ReadlineError| Fatal::failed("cannot use the terminal", error.to_string(), "");
    let config = rustyline::Config::builder()
        .max_history_size(HISTORY_LINES_MAX)
        .map_err(broken)?
        .history_ignore_space(true)
        .build();
    let mut editor: Editor<Names, FileHistory> = Editor::with_config(config).map_err(broken)?;
    editor.set_helper(Some(Names(shell.names())));
    editor.bind_sequence(KeyEvent::ctrl('C'), EventHandler::Conditional(Box::new(ClearLine)));
    let history = history_path();
    if let Some(path) = &history {
        // There is no file before the first use.
        let _ = editor.load_history(path);
    }
    let _following = shell
        .news()
        .and_then(|news| Some(follow_news(news, editor.create_external_printer().ok()?)));
    'prompt: loop {
        match editor.readline(&shell.label().prompt()) {
            // Pasted text may have several lines.
            Ok(text) => {
                for text in text.lines() {
                    if !has_password(text) {
                        // History is a convenience: its errors change nothing.
                        let _ = editor.add_history_entry(text);
                    }
                    if matches!(line(shell, text.as_bytes()), Step::Exit) {
                        break 'prompt;
                    }
                }
            }
            Err(ReadlineError::Interrupted | ReadlineError::Eof) => break,
            Err(error) => return Err(broken(error)),
        }
    }
    if let Some(path) = &history {
        let _ = editor.save_history(path);
    }
    Ok(true)
}

/// Whether a line may hold a password, which belongs into no file.
fn has_password(line: &str) -> bool {
    coracle_dial::names_password(line)
        || line.split_once("://").is_some_and(|(_, rest)| rest.contains('@'))
}

/// `$XDG_STATE_HOME/coracle/history`; its directory is made, readable by its owner only.
fn history_path() -> Option<PathBuf> {
    let dir = Xdg::new().ok()?.state_dir()?.join("coracle");
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).ok()?;
    Some(dir.join("history"))
}

/// Clears the line; on an empty line the key ends the prompt.
struct ClearLine;

impl ConditionalEventHandler for ClearLine {
    fn handle(
        &self,
        _event: &Event,
        _count: RepeatCount,
        _positive: bool,
        context: &EventContext<'_>,
    ) -> Option<Cmd> {
        (!context.line().is_empty()).then_some(Cmd::Kill(Movement::WholeBuffer))
    }
}

/// Completes names of commands.
struct Names(Vec<String>);

impl Completer for Names {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        pos: usize,
        _context: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        Ok((0, candidates(&self.0, &line[..pos])))
    }
}

/// Names that begin like `typed`, in the case it is typed in; none once an argument has begun.
fn candidates(names: &[String], typed: &str) -> Vec<String> {
    let is_upper = typed.chars().any(|c| c.is_ascii_uppercase());
    let wanted = typed.to_ascii_lowercase();
    let names = names.iter().map(String::as_str).chain(["exit", "help"]);
    names
        .filter(|name| name.starts_with(&wanted))
        .map(|name| if is_upper { name.to_ascii_uppercase() } else { name.to_owned() })
        .collect()
}

impl Hinter for Names {
    type Hint = String;
}

impl Highlighter for Names {}
impl Validator for Names {}
impl Helper for Names {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_kept() {
        for line in ["AUTH x", " \"auth\" default x", "hello 3 AUTH default x"] {
            assert!(has_password(line), "{line}");
        }
        assert!(has_password("ACL SETUSER a >b") && has_password("status -u redis://a:b@c"));
        assert!(has_password("KV.USERS IMPORT x") && has_password("config set requirepass x"));
        assert!(!has_password("set author x") && !has_password("smembers users"));
    }

    /// Names complete in the case they are typed in.
    #[test]
    fn names_complete() {
        let names = ["append", "expire", "get"].map(str::to_owned);
        let candidates = |typed| candidates(&names, typed);
        assert_eq!(candidates("app"), ["append"]);
        assert_eq!(candidates("APP"), ["APPEND"]);
        assert_eq!(candidates("ex").last().map(String::as_str), Some("exit"));
        assert!(candidates("get k").is_empty());
        assert!(candidates("").len() > names.len());
    }
}
