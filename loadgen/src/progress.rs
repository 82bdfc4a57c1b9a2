//! Progress output during a load: a line per second, on stderr.

use std::io::{IsTerminal, Write};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::meter::Second;
use crate::options::Options;
use crate::words::count_within;

/// Lines between two headings.
const HEADING_EVERY: u32 = 20;

/// Shows progress, or nothing: errors of a terminal that went away are ignored.
#[derive(Debug)]
pub(crate) struct Progress {
    enabled: bool,
    lines: u32,
}

impl Progress {
    pub(crate) fn new(options: &Options) -> Self {
        let enabled = options.progress || (!options.quiet && std::io::stderr().is_terminal());
        Self { enabled, lines: 0 }
    }

    /// A bar for work of known size; hidden off a terminal.
    pub(crate) fn bar(&self, name: &'static str, len: u64) -> ProgressBar {
        let target =
            if self.enabled { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} keys, {eta} left")
            .expect("the template is fixed and valid");
        ProgressBar::with_draw_target(Some(len), target).with_style(style).with_message(name)
    }

    /// Prints the line of a finished second.
    pub(crate) fn second(&mut self, second: &Second) {
        if !self.enabled {
            return;
        }
        let mut err = std::io::stderr().lock();
        if self.lines.is_multiple_of(HEADING_EVERY) {
            let _ = writeln!(err, "{HEADING}");
        }
        self.lines += 1;
        let _ = writeln!(err, "{}", line(second));
    }
}

const HEADING: &str =
    "      s   ops/s  p50 ms  p99 ms p99.9 ms  max ms errors  moved in flight waiting";

/// Formats a second. The cells have fixed widths, so that the line always fits 80 columns.
fn line(second: &Second) -> String {
    let mut line = format!(
        "{:>7} {:>7} {:>7} {:>7} {:>8} {:>7} {:>6} {:>6} {:>9} {:>7}",
        if second.warmup { "warm-up".to_owned() } else { format!("{:.0}", second.t) },
        count_within(second.ops, 7),
        millis(second.p50_ms),
        millis(second.p99_ms),
        millis(second.p99_9_ms),
        millis(second.max_ms),
        count_within(second.errors, 6),
        count_within(second.moved, 6),
        count_within(second.in_flight, 9),
        count_within(second.backlog, 7)
    );
    if second.dropped > 0 {
        line += &format!("\n{:8}{} dropped: too few in flight for this rate", "", second.dropped);
    }
    line
}

/// At most seven columns, up to the hour at which latencies are capped.
fn millis(ms: f64) -> String {
    if ms < 999.0 { format!("{ms:.3}") } else { format!("{ms:.0}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::words::COLUMNS;

    /// The numbers stand under their headings, however large they are.
    #[test]
    fn lines_are_as_wide_as_the_heading() {
        assert_eq!(HEADING.len(), COLUMNS);
        let usual = Second { t: 3.0, ops: 200_000, p50_ms: 0.512, ..Second::default() };
        let most = 100_000_000;
        let extreme = Second {
            t: Options::SECONDS_MAX,
            ops: most,
            p99_ms: 998.9999,
            max_ms: 3.6e6,
            errors: most,
            moved: most,
            backlog: most,
            ..Second::default()
        };
        for second in [&usual, &extreme, &Second { warmup: true, ..usual.clone() }] {
            assert_eq!(line(second).len(), COLUMNS, "\n{HEADING}\n{}", line(second));
        }
        let text = line(&Second { dropped: 5, ..usual });
        assert!(text.ends_with("\n        5 dropped: too few in flight for this rate"), "{text}");
    }
}
