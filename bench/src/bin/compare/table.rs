//! Tables that compare the results of load runs.

use std::collections::HashSet;
use std::fmt::Write as _;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::number;

/// One load run, as `compare SYSTEM` or `loadgen --json` described it.
pub(crate) struct Run {
    name: String,
    /// Rate, percentiles and counts in the order of [`ROWS`].
    values: Vec<f64>,
}

/// The reported figures: title, decimal places, and JSON pointer.
const ROWS: &[(&str, usize, &str)] = &[
    ("writes/s", 0, "/load/answers_per_second"),
    ("P50 ms", 2, "/load/latency/p50_ms"),
    ("P99 ms", 2, "/load/latency/p99_ms"),
    ("P99.9 ms", 2, "/load/latency/p99_9_ms"),
    ("max ms", 2, "/load/latency/max_ms"),
    ("failed", 0, "/load/error_count"),
    ("dropped", 0, "/load/dropped"),
];

impl Run {
    /// Reads a result. `server_cpu_share` is the CPU time that all servers took per second.
    pub(crate) fn read(name: &str, file: &str, server_cpu_share: &str) -> Result<Self> {
        let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {file}"))?;
        let json = serde_json::from_str(&text).with_context(|| format!("{file} is not JSON"))?;
        Self::from_json(name, &json, number(server_cpu_share)?).with_context(|| file.to_owned())
    }

    fn from_json(name: &str, json: &Value, server_cpu_share: f64) -> Result<Self> {
        let value = |(_, _, path): &(&str, usize, &str)| {
            json.pointer(path).and_then(Value::as_f64).with_context(|| format!("no {path}"))
        };
        let mut values = ROWS.iter().map(value).collect::<Result<Vec<_>>>()?;
        ensure!(values[0] > 0.0, "{name} answered nothing");
        values.push(server_cpu_share * 1e6 / values[0]);
        Ok(Self { name: name.to_owned(), values })
    }
}

/// Title and digits of each of a run's values.
fn titles() -> impl Iterator<Item = (&'static str, usize)> {
    ROWS.iter().map(|&(title, digits, _)| (title, digits)).chain([("servers' CPU us/write", 1)])
}

/// A table of both runs and, for rates and times, how many times better the second one is.
pub(crate) fn compare(one: &Run, two: &Run) -> String {
    let mut text = format!("{:<22} {:>15} {:>15} {:>9}\n", "", one.name, two.name, "ratio");
    for ((title, digits), (a, b)) in titles().zip(one.values.iter().zip(&two.values)) {
        let ratio = match title {
            "failed" | "dropped" => String::new(),
            "writes/s" => format!("{:.1}", b / a),
            _ => format!("{:.1}", a / b),
        };
        writeln!(text, "{title:<22} {a:>15.digits$} {b:>15.digits$} {ratio:>9}")
            .expect("writing to a string cannot fail");
    }
    text
}

/// A Markdown table with a row for each load and name, in the order in which they first appear.
pub(crate) fn summary(runs: &[(&str, Run)]) -> String {
    let header = ["load", "system"].into_iter().chain(titles().map(|(title, _)| title));
    let header: Vec<_> = header.chain(["rate ratio"]).collect();
    let mut text = format!("| {} |\n{}|\n", header.join(" | "), "|---".repeat(header.len()));
    for load in distinct(runs.iter().map(|(load, _)| *load)) {
        let runs = || runs.iter().filter(|(of, _)| *of == load).map(|(_, run)| run);
        let values = |name| over_rounds(&runs().filter(|run| run.name == name).collect::<Vec<_>>());
        let names = distinct(runs().map(|run| run.name.as_str()));
        let last_rate = values(names[names.len() - 1])[0];
        for name in names {
            let values = values(name);
            let cells =
                titles().zip(&values).map(|((_, digits), value)| format!("{value:.digits$}"));
            let cells = cells.collect::<Vec<_>>().join(" | ");
            writeln!(text, "| {load} | {name} | {cells} | {:.1} |", last_rate / values[0])
                .expect("writing to a string cannot fail");
        }
    }
    text
}

fn distinct<'a>(words: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = HashSet::new();
    words.filter(|word| seen.insert(*word)).collect()
}

/// Medians, but sums of the counts: a median would hide the failures of a single round.
fn over_rounds(rounds: &[&Run]) -> Vec<f64> {
    let merge = |(at, (title, _))| {
        let mut values: Vec<f64> = rounds.iter().map(|run| run.values[at]).collect();
        values.sort_by(f64::total_cmp);
        match title {
            "failed" | "dropped" => values.iter().sum(),
            _ => values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]),
        }
    };
    titles().enumerate().map(merge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn run(name: &str, rate: f64, p50: f64) -> Run {
        let latency = json!({"p50_ms": p50, "p99_ms": 4.0, "p99_9_ms": 5.0, "max_ms": 6.0});
        let load = json!({
            "answers_per_second": rate, "latency": latency, "error_count": 0, "dropped": 0
        });
        Run::from_json(name, &json!({ "load": load }), 1.0).unwrap()
    }

    /// A ratio above 1 always means that the second one is better.
    #[test]
    fn ratios_say_how_much_better_the_second_one_is() {
        let text = compare(&run("a", 1000.0, 8.0), &run("b", 20_000.0, 2.0));
        let row = |title: &str| {
            let line = text.lines().find(|line| line.starts_with(title)).unwrap();
            line[title.len()..].split_whitespace().collect::<Vec<_>>()
        };
        assert_eq!(row("writes/s"), ["1000", "20000", "20.0"]);
        assert_eq!(row("P50 ms"), ["8.00", "2.00", "4.0"]);
        assert_eq!(row("failed"), ["0", "0"]);
        assert_eq!(row("servers' CPU us/write"), ["1000.0", "50.0", "20.0"]);
    }

    #[test]
    fn a_summary_has_medians_of_rounds_and_hides_no_failure() {
        let rates = [("a", 900.0), ("b", 1000.0), ("a", 100.0), ("b", 3000.0), ("a", 200.0)];
        let mut runs = Vec::from(rates.map(|(name, rate)| ("x", run(name, rate, 1.0))));
        runs[0].1.values[5] = 7.0;
        runs.push(("y", run("a", 50.0, 1.0)));
        assert_eq!(
            summary(&runs).lines().skip(2).collect::<Vec<_>>(),
            [
                "| x | a | 200 | 1.00 | 4.00 | 5.00 | 6.00 | 7 | 0 | 5000.0 | 10.0 |",
                "| x | b | 2000 | 1.00 | 4.00 | 5.00 | 6.00 | 0 | 0 | 666.7 | 1.0 |",
                "| y | a | 50 | 1.00 | 4.00 | 5.00 | 6.00 | 0 | 0 | 20000.0 | 1.0 |",
            ]
        );
    }

    #[test]
    fn a_run_without_answers_is_an_error() {
        assert!(Run::from_json("a", &json!({}), 1.0).is_err());
    }
}
