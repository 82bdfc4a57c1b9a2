//! `cargo xtask picture`: the picture in the README, from a real demo in a real terminal.
//!
//! It types the commands of the README's quick start into tmux, and draws the screen as SVG.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context as _, Result, ensure};

use crate::context::{Context, read};
use crate::process::{self, CARGO_LIMIT};

const COLUMNS: usize = 80;
/// More than the demo prints; empty rows are left out.
const ROWS: usize = 60;
/// Longest wait for a prompt.
const PROMPT_LIMIT: Duration = Duration::from_secs(90);

/// Pixels of a character cell, and around the text.
const CELL_WIDTH: f64 = 8.4;
const CELL_HEIGHT: usize = 17;
const MARGIN: usize = 14;
/// The eight colours of a terminal. White is also the colour of plain text.
const PALETTE: [&str; 8] =
    ["#14181f", "#ff7b72", "#6fdd8b", "#f0c454", "#79b8ff", "#d2a8ff", "#66d4e0", "#dde3ea"];

/// Writes `docs/demo.svg`.
pub(crate) fn draw(context: &Context) -> Result<()> {
    process::run(&mut context.cargo(&["build", "--locked", "--package", "coracle"]), CARGO_LIMIT)?;
    let readme = read(&context.root().join("README.md"))?;
    let typed = readme.lines().filter_map(|line| line.strip_prefix("demo")?.split_once("> "));
    let terminal = Terminal::open(context)?;
    let mut screen = terminal.wait_for_prompt(1)?;
    for (done, (_, command)) in typed.take_while(|it| it.1 != "exit").enumerate() {
        terminal.enter(command)?;
        screen = terminal.wait_for_prompt(done + 2)?;
    }
    let path = context.root().join("docs/demo.svg");
    fs::write(&path, svg(&format!("$ coracle demo\n{screen}")))
        .with_context(|| format!("cannot write {}", path.display()))?;
    println!("{} is written", path.display());
    Ok(())
}

/// A tmux server of its own, with a demo in its only window.
struct Terminal<'a> {
    context: &'a Context,
    socket: PathBuf,
}

impl<'a> Terminal<'a> {
    fn open(context: &'a Context) -> Result<Self> {
        let terminal = Self { context, socket: context.target().join("picture.tmux") };
        // As after an install: the demo prints its own path unless it is in PATH.
        let binary = context.binary("coracle");
        let folder = binary.parent().context("a binary is in a folder")?;
        let path = format!("PATH={}:{}", folder.display(), env::var("PATH").unwrap_or_default());
        let history = format!("XDG_STATE_HOME={}", context.target().display());
        let (columns, rows) = (COLUMNS.to_string(), ROWS.to_string());
        let session = ["new-session", "-d", "-x", &columns, "-y", &rows];
        let demo = ["env", "-u", "NO_COLOR", "-u", "TMPDIR", &path, &history, "coracle", "demo"];
        terminal.tmux(&[&session[..], &demo].concat())?;
        Ok(terminal)
    }

    fn enter(&self, line: &str) -> Result<()> {
        self.tmux(&["send-keys", "-l", &format!("{line}\r")]).map(drop)
    }

    /// The screen with its colours, once it ends with the prompt of this number.
    fn wait_for_prompt(&self, number: usize) -> Result<String> {
        let start = Instant::now();
        loop {
            let screen = self.tmux(&["capture-pane", "-p"])?;
            let prompts = screen.lines().filter(|it| it.starts_with("demo") && it.contains('>'));
            if prompts.count() == number && screen.trim_end().ends_with('>') {
                return self.tmux(&["capture-pane", "-p", "-e"]);
            }
            ensure!(start.elapsed() < PROMPT_LIMIT, "the demo shows no prompt:\n{screen}");
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn tmux(&self, args: &[&str]) -> Result<String> {
        let mut tmux = self.context.command("tmux");
        tmux.args(["-u", "-f", "/dev/null", "-S"]).arg(&self.socket).args(args);
        let output = tmux.output().context("cannot start tmux; install it")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "tmux {} failed: {}", args[0], error.trim_end());
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for Terminal<'_> {
    /// The demo takes the hang-up as its end, and removes its data.
    fn drop(&mut self) {
        let _ = self.tmux(&["kill-server"]);
    }
}

/// How text is drawn.
#[derive(Clone, Copy)]
struct Pen {
    colour: usize,
    is_bold: bool,
}

impl Pen {
    const PLAIN: Self = Self { colour: 7, is_bold: false };

    /// Follows the parameters of an escape sequence `ESC [ … m`.
    fn change(&mut self, parameters: &str) {
        for code in parameters.split(';').map(|code| code.parse().unwrap_or(0)) {
            match code {
                0 => *self = Self::PLAIN,
                1 | 22 => self.is_bold = code == 1,
                30..=37 => self.colour = code - 30,
                39 => self.colour = Self::PLAIN.colour,
                _ => {}
            }
        }
    }
}

/// Each run of text is stretched to its cells, so that columns line up in any font.
fn svg(screen: &str) -> String {
    let lines: Vec<_> = screen.trim_end().lines().collect();
    let width = COLUMNS as f64 * CELL_WIDTH + 2.0 * MARGIN as f64;
    let height = lines.len() * CELL_HEIGHT + 2 * MARGIN;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width:.0}\" height=\"{height}\" \
         viewBox=\"0 0 {width:.0} {height}\" font-size=\"14\" \
         font-family=\"'DejaVu Sans Mono',Menlo,Consolas,monospace\">\n\
         <!-- Written by `cargo xtask picture`. -->\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"{}\"/>\n",
        PALETTE[0]
    );
    let mut pen = Pen::PLAIN;
    for (row, line) in lines.iter().enumerate() {
        let mut column = 0;
        for (index, mut text) in line.split("\x1b[").enumerate() {
            if let Some((parameters, rest)) = text.split_once('m').filter(|_| index > 0) {
                pen.change(parameters);
                text = rest;
            }
            let cells = text.chars().count();
            if !text.trim().is_empty() {
                let _ = writeln!(
                    svg,
                    "<text x=\"{:.1}\" y=\"{}\" textLength=\"{:.1}\" fill=\"{}\"{} \
                     xml:space=\"preserve\">{}</text>",
                    MARGIN as f64 + column as f64 * CELL_WIDTH,
                    MARGIN + (row + 1) * CELL_HEIGHT - 4,
                    cells as f64 * CELL_WIDTH,
                    PALETTE[pen.colour],
                    if pen.is_bold { " font-weight=\"bold\"" } else { "" },
                    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
                );
            }
            column += cells;
        }
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_keeps_its_place_and_colour() {
        let svg = svg("me\n\x1b[1;31mdemo>\x1b[0m a<b\n\n");
        let runs: Vec<_> = svg.lines().filter(|line| line.starts_with("<text")).collect();
        let want = [
            ["x=\"14.0\" y=\"27\"", PALETTE[7], ">me<"],
            ["x=\"14.0\" y=\"44\"", "#ff7b72\" font-weight", ">demo&gt;<"],
            ["x=\"56.0\" y=\"44\"", "#dde3ea\" xml", "> a&lt;b<"],
        ];
        assert_eq!(runs.len(), want.len(), "{svg}");
        for (run, parts) in runs.iter().zip(want) {
            assert!(parts.iter().all(|part| run.contains(part)), "{run}");
        }
    }
}
