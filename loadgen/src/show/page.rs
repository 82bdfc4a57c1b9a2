//! The HTML report: one self-contained file, without scripts.

use std::time::{Duration, UNIX_EPOCH};

use html_escape::{encode_double_quoted_attribute, encode_text};

use super::chart::{Across, Chart, Line, Up};
use super::comparison::{Comparison, LETTERS};
use super::conclusion::conclusion;
use super::run::{Run, Step};
use crate::words::{duration, grouped, rate};

/// Every chart is drawn in both sizes, and the style shows one. Scaled down to a phone, the labels
/// of the wide one would be too small.
const SIZES: [(&str, (u32, u32)); 2] = [("wide", (760, 260)), ("narrow", (350, 220))];

/// Most points of a line over time.
const STEPS_MAX: usize = 300;

const LATENCY_NOTE: &str = "From the time at which a request was due to its answer.";

/// The page of one run.
pub(crate) fn run_page(run: &Run) -> String {
    let load = &run.load;
    let mut page = Page::new("Load report", &conclusion(run));
    page.warnings(load.warnings.iter().cloned());
    page.charts(&[run], &[]);
    let lines = vec![line(run, |step| step.p50_ms), line(run, |step| step.p99_ms)];
    let chart = Chart { across: Across::Seconds, up: Up::Millis, lines };
    page.chart("Latency over time", &time_note(&[run]), &["50 %", "99 %"], &chart);
    if run.has_answers() {
        let rows = load.latency.rows().into_iter().zip(load.service.rows());
        let rows = rows.map(|((name, ms), (_, sent))| [name.into(), duration(ms), duration(sent)]);
        page.table("Latency", ["", "from intended", "from actual send"], rows);
    }
    let counts = [
        ["answers/s".to_owned(), rate(load.answers_per_second)],
        ["answered".to_owned(), grouped(load.latency.count as f64)],
        ["errors".to_owned(), grouped(load.error_count as f64)],
        ["dropped".to_owned(), grouped(load.dropped as f64)],
    ];
    page.table("Requests", [""; 2], counts);
    page.errors("Errors", run);
    let settings = run.settings().map(|(flag, value)| [flag, value]);
    let more = [["generator".to_owned(), run.machine()], ["started".to_owned(), started(run)]];
    page.table("Settings", [""; 2], settings.chain(more));
    page.finish()
}

/// The page of two runs.
pub(crate) fn comparison_page(comparison: &Comparison) -> String {
    let runs = comparison.runs.each_ref();
    let mut page = Page::new("Comparison of two loads", &comparison.conclusion());
    let names = [0, 1].map(|at| format!("{}: {}", LETTERS[at], comparison.names[at]));
    page.legend(&names.each_ref().map(String::as_str));
    let (differing, same): (Vec<_>, Vec<_>) =
        comparison.conditions().into_iter().partition(|[_, a, b]| a != b);
    page.warnings(comparison.warnings());
    page.table("Settings that differ", ["", "A", "B"], differing);
    page.charts(&runs, &LETTERS);
    let lines = runs.map(|run| line(run, |step| step.p99_ms)).into();
    let chart = Chart { across: Across::Seconds, up: Up::Millis, lines };
    page.chart("99 % latency over time", &time_note(&runs), &LETTERS, &chart);
    page.table("Figures", ["", "A", "B", "change"], comparison.figures());
    for (letter, run) in LETTERS.iter().zip(runs) {
        page.errors(&format!("Errors of {letter}"), run);
    }
    let starts = [0, 1].map(|at| [format!("{} started", LETTERS[at]), started(runs[at])]);
    let same = same.into_iter().map(|[name, value, _]| [name, value]);
    page.table("Settings of both", [""; 2], same.chain(starts));
    page.finish()
}

fn line(run: &Run, value: fn(&Step) -> Option<f64>) -> Line {
    run.steps(STEPS_MAX).iter().map(|step| (step.end, value(step))).collect()
}

fn time_note(runs: &[&Run]) -> String {
    let merged = runs.iter().any(|run| run.steps(usize::MAX).len() > STEPS_MAX);
    let point = if merged { "the worst of several seconds" } else { "one second" };
    format!("Each point is {point}. The warm-up is left out.")
}

fn started(run: &Run) -> String {
    // `humantime` writes no year above 9999.
    let ms = run.started_unix_ms.min(253_402_300_799_000);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}

/// An HTML page being built. Its methods escape all text: servers and files supply some of it.
struct Page(String);

impl Page {
    fn new(title: &str, conclusion: &str) -> Self {
        let mut page = Self(format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <link rel=\"icon\" href=\"data:,\">\n\
             <title>{}</title>\n<style>\n{}</style>\n</head>\n<body>\n",
            encode_text(title),
            include_str!("page.css")
        ));
        // A number stays in one line with its unit.
        let conclusion = conclusion.replace(" %", "\u{a0}%").replace(" ms", "\u{a0}ms");
        page.element("h1", "", &conclusion);
        page
    }

    fn finish(self) -> String {
        self.0 + "</body>\n</html>\n"
    }

    fn element(&mut self, tag: &str, class: &str, text: &str) {
        let class = if class.is_empty() { String::new() } else { format!(" class=\"{class}\"") };
        self.0 += &format!("<{tag}{class}>{}</{tag}>\n", encode_text(text));
    }

    fn warnings(&mut self, warnings: impl Iterator<Item = String>) {
        for warning in warnings {
            self.element("p", "warning", &warning);
        }
    }

    fn legend(&mut self, names: &[&str]) {
        self.0 += "<p>";
        for name in names {
            self.element("span", "key", name);
        }
        self.0 += "</p>\n";
    }

    /// The charts that have one line for each run.
    fn charts(&mut self, runs: &[&Run], legend: &[&str]) {
        let tail = |run: &&Run| run.tail().into_iter().map(|(x, ms)| (x, Some(ms))).collect();
        let lines = runs.iter().map(tail).collect();
        let chart = Chart { across: Across::Nines, up: Up::Millis, lines };
        self.chart("Latency distribution", LATENCY_NOTE, legend, &chart);
        let over_time = |value| {
            let lines = runs.iter().map(|run| line(run, value)).collect();
            Chart { across: Across::Seconds, up: Up::Count, lines }
        };
        let note = time_note(runs);
        self.chart("Answers per second", &note, legend, &over_time(|step| Some(step.answers)));
        if runs.iter().any(|run| run.failed() > 0) {
            let chart = over_time(|step| Some(step.failures));
            self.chart("Failed requests per second", &note, legend, &chart);
        }
    }

    fn chart(&mut self, title: &str, note: &str, legend: &[&str], chart: &Chart) {
        self.element("h2", "", title);
        if chart.is_empty() {
            let why = match chart.across {
                Across::Seconds => {
                    "Nothing to plot: no whole second of the measurement has a value."
                }
                Across::Nines => "Nothing to plot: no request succeeded.",
            };
            return self.element("p", "note", why);
        }
        self.element("p", "note", note);
        if !legend.is_empty() {
            self.legend(legend);
        }
        let label = encode_double_quoted_attribute(title);
        for (class, size) in SIZES {
            self.0 += &format!(
                "<figure class=\"{class}\" role=\"img\" aria-label=\"{label}\">{}</figure>\n",
                chart.svg(size)
            );
        }
    }

    fn errors(&mut self, title: &str, run: &Run) {
        let rows = run.load.errors.iter().map(|(kind, error)| {
            [grouped(error.count as f64), format!("{kind}: {}", error.example)]
        });
        self.table(title, [""; 2], rows);
    }

    /// The first cell names its row. Without rows there is no table, and an empty head is left out.
    fn table<const N: usize>(
        &mut self,
        title: &str,
        head: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        let mut rows = rows.into_iter().peekable();
        if rows.peek().is_none() {
            return;
        }
        self.element("h2", "", title);
        self.0 += "<table>\n";
        if head.iter().any(|cell| !cell.is_empty()) {
            self.0 += "<thead><tr>";
            for cell in head {
                self.element("th", "", cell);
            }
            self.0 += "</tr></thead>\n";
        }
        self.0 += "<tbody>\n";
        for row in rows {
            self.0 += "<tr>";
            for (column, cell) in row.iter().enumerate() {
                self.element(if column == 0 { "th" } else { "td" }, "", cell);
            }
            self.0 += "</tr>\n";
        }
        self.0 += "</tbody>\n</table>\n";
    }
}
