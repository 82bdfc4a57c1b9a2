//! Comparison of two runs: the changes from A to B, and their text form.

use std::fmt;

use super::plot::{Bars, Timeline, side_by_side};
use super::run::Run;
use crate::report::RATE_SHARE_MIN;
use crate::words::{counted, duration, grouped, paragraph, rate, short};

/// Rates and latencies that differ by less than these parts are called about the same.
const SAME_RATE_SHARE: f64 = 0.02;
const SAME_LATENCY_SHARE: f64 = 0.05;

/// Labels of the two runs.
pub(super) const LETTERS: [&str; 2] = ["A", "B"];

/// The rows of the table that also get bars.
const PLOTTED: [&str; 4] = ["50 %", "99 %", "99.9 %", "max"];

/// A run, and the one that it is compared with.
pub(crate) struct Comparison {
    /// The files as the user named them.
    pub(crate) names: [String; 2],
    pub(crate) runs: [Run; 2],
}

impl Comparison {
    /// The comparison in a sentence or two.
    pub(super) fn conclusion(&self) -> String {
        let [a, b] = &self.runs;
        if let Some(who) = self.those(|run| run.load.reads_stale > 0) {
            return format!("The server was not linearizable in {who}: reads found old values.");
        }
        if let Some(who) = self.those(|run| !run.has_answers()) {
            return format!("The runs cannot be compared, because no request succeeded in {who}.");
        }
        let (from, to) = (a.load.answers_per_second, b.load.answers_per_second);
        let rates = match ratio(from, to) {
            Some(ratio) if (ratio - 1.0).abs() < SAME_RATE_SHARE => {
                "about as many requests/s as".to_owned()
            }
            Some(ratio) if ratio >= 2.0 => format!("{} times as many requests/s as", short(ratio)),
            Some(ratio) => format!("{} requests/s than", percent(ratio, "more", "fewer")),
            None if to > 0.0 => "more requests/s than".to_owned(),
            None => "as few requests/s as".to_owned(),
        };
        let rates = format!("{rates} A ({} against {})", rate(to), rate(from));
        let (from, to) = (a.load.latency.p99_ms, b.load.latency.p99_ms);
        let latency = match ratio(from, to) {
            Some(ratio) if (ratio - 1.0).abs() < SAME_LATENCY_SHARE => "about the same".to_owned(),
            Some(ratio) if ratio >= 2.0 => format!("{} times as high", short(ratio)),
            Some(ratio) => percent(ratio, "higher", "lower"),
            None => "not comparable".to_owned(),
        };
        let failures = match (a.failed(), b.failed()) {
            (0, 0) => "no request failed".to_owned(),
            (a, b) => format!("{} failed (A: {})", counted(b, "request"), grouped(a as f64)),
        };
        let latency = format!("{latency} ({} against {})", duration(to), duration(from));
        // A rate that was asked for says nothing about what the server could do.
        if a.rate() != b.rate() {
            let (a, b) = (throughput(a), throughput(b));
            return format!(
                "The loads differ: A {a}, and B {b}. The 99th percentile of B was {latency}, and \
                 {failures}."
            );
        }
        format!("B answered {rates}, its 99th percentile was {latency}, and {failures}.")
    }

    /// Rows of a name, the figures of A and B, and the change.
    pub(super) fn figures(&self) -> Vec<[String; 4]> {
        let [a, b] = &self.runs;
        let (from, to) = (a.load.answers_per_second, b.load.answers_per_second);
        let mut rows = vec![["answers/s".to_owned(), rate(from), rate(to), change(from, to)]];
        let latencies = a.load.latency.rows().into_iter().zip(b.load.latency.rows());
        for ((name, from), (_, to)) in latencies {
            let shown = |run: &Run, ms| if run.has_answers() { duration(ms) } else { "-".into() };
            let change = if b.has_answers() { change(from, to) } else { String::new() };
            rows.push([format!("latency {name}"), shown(a, from), shown(b, to), change]);
        }
        let counts = [
            ("errors", a.load.error_count, b.load.error_count),
            ("dropped", a.load.dropped, b.load.dropped),
        ];
        for (name, a, b) in counts {
            rows.push([name.to_owned(), grouped(a as f64), grouped(b as f64), String::new()]);
        }
        rows
    }

    /// Rows of a name and its values in A and B, for the settings and the machine.
    pub(super) fn conditions(&self) -> Vec<[String; 3]> {
        let [a, b] = &self.runs;
        let settings = a.settings().zip(b.settings()).map(|((flag, a), (_, b))| [flag, a, b]);
        settings.chain([["generator".to_owned(), a.machine(), b.machine()]]).collect()
    }

    /// The warnings of both runs, each with its letter.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        LETTERS.iter().zip(&self.runs).flat_map(|(letter, run)| {
            run.load.warnings.iter().map(move |warning| format!("{letter}: {warning}"))
        })
    }

    fn those(&self, test: impl Fn(&Run) -> bool) -> Option<&'static str> {
        match self.runs.each_ref().map(test) {
            [true, true] => Some("A and B"),
            [true, false] => Some("A"),
            [false, true] => Some("B"),
            [false, false] => None,
        }
    }

    fn write_bars(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b] = self.runs.each_ref().map(|run| run.load.latency.rows());
        let rows = a.iter().zip(&b).filter(|((name, _), _)| PLOTTED.contains(name));
        let bars = Bars::of(rows.clone().flat_map(|(a, b)| [a.1, b.1]));
        writeln!(f, "\nlatency, log scale")?;
        for (&(name, a), &(_, b)) in rows {
            writeln!(f, "{name:>7} A {} {}", bars.bar(a), duration(a))?;
            writeln!(f, "{:>7} B {} {}", "", bars.bar(b), duration(b))?;
        }
        Ok(())
    }

    fn write_timelines(
        &self,
        f: &mut fmt::Formatter<'_>,
        title: &str,
        timeline: fn(&str, &Run) -> Option<Timeline>,
    ) -> fmt::Result {
        let of = |at: usize| timeline(&format!("{}: {title}", LETTERS[at]), &self.runs[at]);
        let Some((mut a, mut b)) = of(0).zip(of(1)) else { return Ok(()) };
        // One scale, or the heights could not be compared.
        a.top = a.top.max(b.top);
        b.top = a.top;
        side_by_side(f, &a, &b)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        paragraph(f, "", &self.conclusion())?;
        writeln!(f)?;
        for (letter, name) in LETTERS.iter().zip(&self.names) {
            paragraph(f, "   ", &format!("{letter}: {name}"))?;
        }
        for [name, a, b] in self.conditions().iter().filter(|[_, a, b]| a != b) {
            paragraph(f, "  ", &format!("{name} differs: {a} in A; {b} in B"))?;
        }
        writeln!(f, "\n{:<16}{:>16}{:>16}{:>14}", "", "A", "B", "change")?;
        for [name, a, b, change] in self.figures() {
            writeln!(f, "{}", format!("{name:<16}{a:>16}{b:>16}{change:>14}").trim_end())?;
        }
        if self.runs.iter().all(Run::has_answers) {
            self.write_bars(f)?;
        }
        self.write_timelines(f, "answers/s", Timeline::answers)?;
        self.write_timelines(f, "99 % latency (ms)", Timeline::p99)?;
        for warning in self.warnings() {
            writeln!(f)?;
            paragraph(f, "  ", &format!("warning: {warning}"))?;
        }
        Ok(())
    }
}

fn throughput(run: &Run) -> String {
    let answers = run.load.answers_per_second;
    match run.rate() {
        None => format!("answered {} requests/s at full speed", rate(answers)),
        Some(asked) if answers < asked * RATE_SHARE_MIN => {
            format!("answered only {} of {} requests/s", rate(answers), rate(asked))
        }
        Some(asked) => format!("sustained {} requests/s", rate(asked)),
    }
}

fn ratio(from: f64, to: f64) -> Option<f64> {
    (from > 0.0).then(|| to / from)
}

/// `12 % more` for 1.12.
fn percent(ratio: f64, up: &str, down: &str) -> String {
    let percent = (ratio - 1.0).abs() * 100.0;
    // "100 % lower" would say that nothing is left.
    let decimals = usize::from(ratio < 0.01);
    format!("{percent:.decimals$} % {}", if ratio > 1.0 { up } else { down })
}

/// `+12.0 %`, and from twice as much on `x 3.5`.
fn change(from: f64, to: f64) -> String {
    match ratio(from, to) {
        None => String::new(),
        Some(ratio) if ratio >= 2.0 => format!("x {}", short(ratio)),
        Some(ratio) => format!("{:+.1} %", (ratio - 1.0) * 100.0),
    }
}
