//! What came of the steps: counts, times, and everything that was skipped with its reason.

use std::ops::AddAssign;
use std::time::{Duration, Instant};

use anyhow::Result;

/// How many checks passed, failed, were skipped. A check is a test function, a bench, a client
/// case, or a whole step that knows no smaller unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) skipped: u64,
}

impl Tally {
    /// One check that passed.
    pub(crate) const PASSED: Self = Self { passed: 1, failed: 0, skipped: 0 };

    /// Reads one line of a test program's output; lines that report nothing count nothing.
    ///
    /// Understood are the summaries of libtest and nextest, criterion's `Success` in test mode, and
    /// the `ok | FAIL | skip` lines of the scripts in `tests/clients`.
    pub(crate) fn of_line(line: &str) -> Self {
        if let Some(summary) = line.strip_prefix("test result: ") {
            let count = |what: &str| {
                let mut parts = summary.split([';', '.']).map(str::trim);
                parts.find_map(|part| part.strip_suffix(what)?.trim().parse().ok()).unwrap_or(0)
            };
            return Self {
                passed: count("passed"),
                failed: count("failed"),
                skipped: count("ignored"),
            };
        }
        if let Some(summary) = line.trim_start().strip_prefix("Summary [") {
            return Self::of_nextest(summary).unwrap_or_default();
        }
        match line.split(' ').next() {
            Some("ok" | "Success") => Self::PASSED,
            Some("FAIL") => Self { failed: 1, ..Self::default() },
            Some("skip") => Self { skipped: 1, ..Self::default() },
            _ => Self::default(),
        }
    }

    /// Reads `1.5s] 7/9 tests run: 6 passed (1 slow), 1 timed out, 80 skipped`. Nextest calls the
    /// tests of other steps skipped, so that number is left out.
    fn of_nextest(summary: &str) -> Option<Self> {
        let (run, results) = summary.split_once("] ")?.1.split_once(" run: ")?;
        let number = |text: &str| text.split([' ', '/']).next()?.parse::<u64>().ok();
        let passed = number(results)?;
        Some(Self { passed, failed: number(run)?.checked_sub(passed)?, skipped: 0 })
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

/// The lines of a test program's output that say which tests failed and where, each indented on a
/// line of its own. The report repeats them, since a log of CI may keep only its end.
pub(crate) fn causes(lines: &[String]) -> String {
    const COUNT_MAX: usize = 8;
    const CHARS_MAX: usize = 400;
    // Behind its summary, nextest lists the tests that failed, also by a signal or a timeout.
    let summary = lines.iter().position(|line| line.trim_start().starts_with("Summary ["));
    let causes = lines.iter().enumerate().filter_map(|(at, line)| {
        if line.contains(" panicked at ") {
            return Some(format!("{} {}", line.trim(), lines.get(at + 1)?.trim()));
        }
        let is_listed = summary.is_some_and(|summary| at > summary) && line.contains("s] ");
        (is_listed || line.starts_with("FAIL ")).then(|| line.trim().to_owned())
    });
    let causes: Vec<_> = causes.collect();
    let last = &causes[causes.len().saturating_sub(COUNT_MAX)..];
    last.iter().fold(String::new(), |all, cause| format!("{all}\n    {cause:.CHARS_MAX$}"))
}

/// What a step hands back, also when it fails.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) tally: Tally,
    /// What could not be run here, and why.
    pub(crate) skips: Vec<String>,
    /// Why the step failed, if it did.
    pub(crate) failure: Option<String>,
}

impl Outcome {
    /// One check that passed.
    pub(crate) fn passed() -> Self {
        Self { tally: Tally::PASSED, ..Self::default() }
    }

    /// Says loudly that something cannot be run here and counts it.
    pub(crate) fn skip(&mut self, what: &str, why: &str) {
        println!("!! SKIPPED {what}: {why}");
        self.tally.skipped += 1;
        self.skips.push(format!("{what}: {why}"));
    }

    /// Counts one check. The first error becomes the step's failure.
    pub(crate) fn count(&mut self, result: Result<()>) {
        match result {
            Ok(()) => self.tally += Tally::PASSED,
            Err(error) => {
                self.tally.failed += 1;
                self.failure.get_or_insert(format!("{error:#}"));
            }
        }
    }

    /// Takes over what a part of the step came to.
    pub(crate) fn absorb(&mut self, part: Self) {
        self.tally += part.tally;
        self.skips.extend(part.skips);
        self.failure = self.failure.take().or(part.failure);
    }
}

struct Row {
    name: &'static str,
    state: &'static str,
    took: Option<Duration>,
    tally: Tally,
}

/// The rows of the final table.
pub(crate) struct Report {
    began: Instant,
    rows: Vec<Row>,
    skips: Vec<String>,
    failures: Vec<String>,
}

impl Report {
    /// An empty table. Its clock starts now.
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), rows: Vec::new(), skips: Vec::new(), failures: Vec::new() }
    }

    /// Adds a row, with the state that it keeps unless its step runs.
    pub(crate) fn list(&mut self, name: &'static str, state: &'static str) {
        self.rows.push(Row { name, state, took: None, tally: Tally::default() });
    }

    /// Records the result of a listed step.
    pub(crate) fn finish(&mut self, name: &'static str, result: Result<Outcome>, took: Duration) {
        let mut outcome = result.unwrap_or_else(|error| Outcome {
            failure: Some(format!("{error:#}")),
            ..Outcome::default()
        });
        if let Some(failure) = &outcome.failure {
            println!("error: step '{}' failed: {failure}", name);
            outcome.tally.failed = outcome.tally.failed.max(1);
            self.failures.push(format!("{}: {failure}", name));
        }
        let state = match (&outcome.failure, outcome.tally) {
            (Some(_), _) => "FAILED",
            (None, Tally { passed: 0, skipped: 1.., .. }) => "skipped",
            (None, Tally { skipped: 1.., .. }) => "ok, in part",
            (None, _) => "ok",
        };
        println!("<== {name}: {state}, {:.1} s", took.as_secs_f64());
        let row = self.rows.iter_mut().find(|row| row.name == name).expect("it was listed");
        *row = Row { name, state, took: Some(took), tally: outcome.tally };
        self.skips.extend(outcome.skips);
    }

    #[cfg(test)]
    pub(crate) fn states(&self) -> Vec<&str> {
        self.rows.iter().map(|row| row.state).collect()
    }

    /// Whether a step failed.
    pub(crate) fn has_failed(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Prints the table of steps, what was skipped, what failed, and the totals as the last line.
    pub(crate) fn print(&self) {
        let seconds = |took: Option<Duration>| {
            took.map_or_else(|| "-".into(), |took| format!("{:.1}", took.as_secs_f64()))
        };
        println!(
            "\n{:<12} {:<14} {:>8} {:>7} {:>7} {:>7}",
            "step", "state", "seconds", "passed", "failed", "skipped"
        );
        let mut total = Tally::default();
        for row in &self.rows {
            let Tally { passed, failed, skipped } = row.tally;
            let took = seconds(row.took);
            println!(
                "{:<12} {:<14} {took:>8} {passed:>7} {failed:>7} {skipped:>7}",
                row.name, row.state
            );
            total += row.tally;
        }
        // Less than the sum, because steps overlap.
        println!("{:<12} {:<14} {:>8}", "wall clock", "", seconds(Some(self.began.elapsed())));
        for skip in &self.skips {
            println!("SKIPPED {skip}");
        }
        for failure in &self.failures {
            println!("FAILED {failure}");
        }
        println!("{} passed, {} failed, {} skipped", total.passed, total.failed, total.skipped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_the_failed_tests_and_their_panics() {
        let output = "        PASS [   0.1s] (1/3) it good
        FAIL [   0.2s] (2/3) it bad
    thread 'bad' (7) panicked at it.rs:3:5:
    no leader
    note: run with `RUST_BACKTRACE=1`
     TIMEOUT [ 600.0s] (3/3) it hung
     Summary [ 600.1s] 3 tests run: 1 passed, 1 failed, 1 timed out
        FAIL [   0.2s] (2/3) it bad
     TIMEOUT [ 600.0s] (3/3) it hung
error: test run failed";
        let want = "
    thread 'bad' (7) panicked at it.rs:3:5: no leader
    FAIL [   0.2s] (2/3) it bad
    TIMEOUT [ 600.0s] (3/3) it hung";
        assert_eq!(causes(&output.lines().map(str::to_owned).collect::<Vec<_>>()), want);
        let flood = causes(&vec![format!("FAIL {}", "é".repeat(1000)); 100]);
        assert_eq!(flood.chars().count(), 8 * (5 + 400));
    }

    /// The lines of libtest, criterion and the client scripts, and lines that report nothing.
    #[test]
    fn tally_reads_every_reporter() {
        let tally = |passed, failed, skipped| Tally { passed, failed, skipped };
        let libtest =
            "3 passed; 1 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.01s";
        let cases = [
            (format!("test result: FAILED. {libtest}"), tally(3, 1, 2)),
            (format!("test result: ok. {libtest}"), tally(3, 1, 2)),
            ("  Summary [ 1.5s] 1 test run: 1 passed, 80 skipped".into(), tally(1, 0, 0)),
            ("Summary [9s] 7/9 tests run: 5 passed (1 slow), 2 timed out".into(), tally(5, 2, 0)),
            ("Success".into(), tally(1, 0, 0)),
            ("ok redis-cli ping".into(), tally(1, 0, 0)),
            ("FAIL redis-cli ping: no answer".into(), tally(0, 1, 0)),
            ("skip ioredis: no node".into(), tally(0, 0, 1)),
            ("test a::b ... ok".into(), tally(0, 0, 0)),
            ("okay".into(), tally(0, 0, 0)),
            (String::new(), tally(0, 0, 0)),
        ];
        for (line, want) in cases {
            assert_eq!(Tally::of_line(&line), want, "{line}");
        }
    }

    /// A failed step is never reported with zero failures, and stops the rest.
    #[test]
    fn a_failed_step_counts_at_least_once() {
        let mut report = Report::new();
        report.list("x", "not reached");
        report.finish("x", Err(anyhow::anyhow!("no")), Duration::ZERO);
        assert!(report.has_failed());
        assert_eq!(report.rows[0].tally, Tally { passed: 0, failed: 1, skipped: 0 });
        assert_eq!(report.failures, ["x: no"]);
    }
}
