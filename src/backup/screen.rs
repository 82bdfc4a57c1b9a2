//! Progress on stderr: a bar at a terminal, and a line now and then in a log.

use std::io::{self, IsTerminal as _};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use coracle_backup::{LeftOut, Progress};
use coracle_text::one_line;
use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::style::say;
use crate::text::{duration, size};

const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Shows progress until it is dropped.
pub(crate) struct Screen {
    bar: ProgressBar,
    /// When the next line is due; `None` at a terminal.
    line_due: Option<Mutex<Instant>>,
}

impl Screen {
    pub(crate) fn new() -> Self {
        let template = "{msg:10} {bar:30} {bytes}/{total_bytes}, {eta} left";
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        let line_due = (!io::stderr().is_terminal()).then(|| Instant::now() + LINE_INTERVAL);
        Self { bar: ProgressBar::new(0).with_style(style), line_due: line_due.map(Mutex::new) }
    }
}

impl Progress for Screen {
    fn begin(&self, stage: &str, total_bytes: u64) {
        self.bar.reset();
        self.bar.set_length(total_bytes);
        self.bar.set_message(stage.to_owned());
    }

    fn advance(&self, bytes: u64) {
        self.bar.inc(bytes);
        if let Some(mut due) = self.line_due.as_ref().and_then(|due| due.try_lock().ok())
            && Instant::now() >= *due
        {
            *due = Instant::now() + LINE_INTERVAL;
            let (done, total) = (self.bar.position(), self.bar.length().unwrap_or(0));
            let (stage, left) = (self.bar.message(), duration(self.bar.eta().as_secs()));
            say(&format!("{stage}: {} of {}, {left} left", size(done), size(total.max(done))));
        }
    }

    fn warn(&self, text: &str) {
        self.bar.suspend(|| say(&format!("warning: {text}")));
    }

    fn leave_out(&self, database: u32, key: &[u8], why: LeftOut) {
        let text = format!("left out: key '{}' of database {database}: {why}", one_line(key));
        self.bar.suspend(|| say(&text));
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
