//! Progress on stderr: a bar at a terminal, and a line now and then in a log.

use std::io::{self, IsTerminal as _};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coracle_backup::{Lag, LeftOut, Progress};
use coracle_text::one_line;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::cli::style::say;
use crate::text::{counted, duration, size};

const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// An import that has not been caught up for so long says that it is behind again.
const BEHIND_AFTER: Duration = Duration::from_secs(5);

/// The bar of the current screen is among them, so that any thread can print without breaking it.
static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// Prints a warning, whether or not there is a [`Screen`].
pub(super) fn warn(text: &str) {
    BARS.suspend(|| say(&format!("warning: {text}")));
}

/// Shows progress until it is dropped.
pub(crate) struct Screen {
    bar: ProgressBar,
    /// When the next line is due; `None` at a terminal.
    line_due: Option<Mutex<Instant>>,
    shown_lag: Mutex<Option<ShownLag>>,
}

/// The last report about a server that is followed.
#[derive(Clone, Copy)]
struct ShownLag {
    at: Instant,
    writes: u64,
    /// When it was last caught up, unless it has said since that it is behind.
    caught_up_at: Option<Instant>,
}

impl Screen {
    pub(crate) fn new() -> Self {
        let template = "{msg:10} {bar:30} {bytes}/{total_bytes}, {eta} left";
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        let line_due = (!io::stderr().is_terminal()).then(|| Instant::now() + LINE_INTERVAL);
        let bar = BARS.add(ProgressBar::new(0).with_style(style));
        Self { bar, line_due: line_due.map(Mutex::new), shown_lag: Mutex::new(None) }
    }

    /// Hides the bar while something else is printed.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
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
        warn(text);
    }

    fn leave_out(&self, database: u32, key: &[u8], why: LeftOut) {
        let text = format!("left out: key '{}' of database {database}: {why}", one_line(key));
        self.bar.suspend(|| say(&text));
    }

    fn follow(&self, lag: &Lag) {
        let mut shown = self.shown_lag.lock().unwrap_or_else(PoisonError::into_inner);
        let last = shown.and_then(|it| it.caught_up_at);
        let caught_up_at = match lag.has_caught_up {
            true => Some(Instant::now()),
            false => last.filter(|at| at.elapsed() < BEHIND_AFTER),
        };
        shown.iter_mut().for_each(|it| it.caught_up_at = caught_up_at);
        let is_news = caught_up_at.is_some() != last.is_some();
        let interval = self.line_due.as_ref().map_or(Duration::from_secs(1), |_| LINE_INTERVAL);
        if !is_news && shown.is_some_and(|it| it.at.elapsed() < interval) {
            return;
        }
        let rate = shown.map_or(String::new(), |it| {
            let count = lag.writes.saturating_sub(it.writes);
            format!(", {:.0}/s", count as f64 / it.at.elapsed().as_secs_f64())
        });
        let text = format!(
            "following: {} replayed{rate}; lag {}, {:.1} s{}; {} to compare",
            counted(lag.writes as usize, "write"),
            size(lag.bytes),
            lag.age.as_secs_f64(),
            if lag.is_receiving { "" } else { " or more: no writes arrive" },
            counted(lag.keys_to_compare as usize, "key"),
        );
        if self.line_due.is_some() {
            say(&text);
        } else {
            self.bar.set_style(ProgressStyle::with_template("{msg}").expect("it is valid"));
            self.bar.set_message(text);
        }
        if is_news {
            let text = match caught_up_at {
                Some(_) => "caught up: pause the server's writes and run --cutover",
                None => "behind again: do not pause the server now",
            };
            self.bar.suspend(|| say(text));
        }
        *shown = Some(ShownLag { at: Instant::now(), writes: lag.writes, caught_up_at });
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        BARS.remove(&self.bar);
    }
}
