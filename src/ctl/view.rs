//! The live output of `ctl status` and `ctl top`.

use std::io::{self, IsTerminal as _};

use coracle_setup::output;

use crate::interrupt::Wait;

/// Lines of a terminal that are drawn again in place.
pub(super) struct View {
    pub(super) is_live: bool,
    lines: usize,
    wait: Wait,
}

impl View {
    /// It draws nothing if the output `is_plain`, or goes to no terminal.
    pub(super) fn open(is_plain: bool) -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            is_live: !is_plain && !is_dumb && io::stdout().is_terminal(),
            lines: 0,
            wait: Wait::begin(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.wait.goes_on()
    }

    /// The height of the terminal, if it is drawn on.
    pub(super) fn rows(&self) -> Option<usize> {
        self.is_live.then(|| size().0)
    }

    /// What does not fit is cut off: the cursor cannot return to a line that has scrolled away.
    pub(super) fn draw(&mut self, frame: &str) {
        if !self.is_live {
            return;
        }
        let (rows, columns) = size();
        let escaped = |line: &str| output::one_line(line.as_bytes()).into_owned();
        let mut lines: Vec<String> = frame.lines().map(escaped).collect();
        if lines.len() >= rows {
            let hidden = lines.drain(rows - 2..).len();
            lines.push(format!("and {hidden} more lines"));
        }
        let mut text = "\x1b[A".repeat(self.lines) + "\r\x1b[J";
        text.extend(lines.iter().map(|line| format!("{line:.columns$}\n")));
        self.lines = lines.len();
        output::print(text.as_bytes());
    }
}

/// Rows and columns.
fn size() -> (usize, usize) {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_row > 2);
    size.map_or((24, 80), |size| (size.ws_row.into(), size.ws_col.into()))
}
