//! The report of one run as text.

use std::fmt;

use super::conclusion::conclusion;
use super::plot::{Bars, Timeline, side_by_side};
use super::run::Run;
use crate::options::Options;
use crate::report::{LoadReport, Report};
use crate::words::paragraph;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(load) = &self.load {
            let run = Run::of(self, load);
            paragraph(f, "", &conclusion(&run))?;
            write_mode(f, &self.options, load)?;
            write_latency(f, load)?;
            let answers = Timeline::answers("answers/s", &run);
            if let Some((answers, p99)) = answers.zip(Timeline::p99("99 % latency (ms)", &run)) {
                side_by_side(f, &answers, &p99)?;
            }
            write_counts(f, load)?;
            write_generator(f, &self.options, load)?;
            for warning in &load.warnings {
                writeln!(f)?;
                paragraph(f, "  ", &format!("warning: {warning}"))?;
            }
        }
        if let (Some(recorded), Some(path)) = (&self.recorded, &self.options.verify_acked) {
            let (acked, unknown, path) = (recorded.acked, recorded.unknown, path.display());
            let text = format!(
                "Recorded {acked} acknowledged writes and {unknown} of unknown outcome in {path}."
            );
            writeln!(f)?;
            paragraph(f, "  ", &text)?;
        }
        if let Some(check) = &self.check {
            write!(f, "{check}")?;
        }
        Ok(())
    }
}

fn write_mode(f: &mut fmt::Formatter<'_>, options: &Options, load: &LoadReport) -> fmt::Result {
    let mode = match options.rate {
        Some(rate) => format!("open loop at {rate} requests/s"),
        None => format!(
            "closed loop with {} requests in flight",
            options.connections * options.pipeline
        ),
    };
    let sessions = if options.sessions { ", with sessions" } else { "" };
    writeln!(f)?;
    paragraph(f, "  ", &format!("{mode}{sessions}, measured for {:.1} s", load.seconds))
}

fn write_latency(f: &mut fmt::Formatter<'_>, load: &LoadReport) -> fmt::Result {
    if load.latency.count == 0 {
        return Ok(());
    }
    writeln!(f, "\nlatency (ms)   from intended   from actual send  from intended, log scale")?;
    let rows = load.latency.rows();
    let bars = Bars::of(rows.iter().map(|&(_, ms)| ms));
    for ((name, ms), (_, service)) in rows.into_iter().zip(load.service.rows()) {
        writeln!(f, "{name:>12} {ms:15.3} {service:18.3}  {}", bars.bar(ms))?;
    }
    Ok(())
}

fn write_counts(f: &mut fmt::Formatter<'_>, load: &LoadReport) -> fmt::Result {
    writeln!(f)?;
    let mut row = |name: &str, value: String| writeln!(f, "{name:<22}{value:>16}");
    row("answers/s", format!("{:.0}", load.answers_per_second))?;
    row("reads", load.reads.to_string())?;
    if load.reads_missing > 0 {
        row("  without a value", load.reads_missing.to_string())?;
    }
    if load.reads_stale > 0 {
        row("  STALE", load.reads_stale.to_string())?;
    }
    row("writes", load.writes.to_string())?;
    row("sent MB/s", format!("{:.1}", load.sent_bytes_per_second / 1e6))?;
    row("received MB/s", format!("{:.1}", load.received_bytes_per_second / 1e6))?;
    row("redirected", load.moved.to_string())?;
    for (code, count) in &load.retried {
        row(&format!("retried after {code}"), count.to_string())?;
    }
    row("dropped", load.dropped.to_string())?;
    row("connections lost", load.connections_lost.to_string())?;
    row("errors", load.error_count.to_string())?;
    for (kind, error) in &load.errors {
        let text = format!("  {:>12}  {kind}: {}", error.count, error.example);
        paragraph(f, &" ".repeat(16), &text)?;
    }
    let before = load.failures - load.error_count - load.dropped;
    if before > 0 {
        writeln!(f, "{:<22}{before:>16}", "failed beforehand")?;
    }
    Ok(())
}

fn write_generator(
    f: &mut fmt::Formatter<'_>,
    options: &Options,
    load: &LoadReport,
) -> fmt::Result {
    let own = &load.generator;
    let cost = format!(
        "generator: {:.2} CPU s ({:.2} us/answer), {:.0} % running, {:.0} % waiting for a CPU",
        own.cpu_seconds,
        own.cpu_micros_per_answer,
        own.running_share * 100.0,
        own.waiting_share * 100.0
    );
    writeln!(f)?;
    paragraph(f, "  ", &cost)?;
    if options.rate.is_some() {
        writeln!(
            f,
            "generator's own lag (ms): 50 % {:.3}, 99 % {:.3}, max {:.3}",
            own.lag_p50_ms, own.lag_p99_ms, own.lag_max_ms
        )?;
    }
    Ok(())
}
