//! One run from options to report.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use coracle_dial::Dialer;

use crate::check;
use crate::client::{self, Unreachable};
use crate::driver::{Driver, OwnTime};
use crate::hgrm;
use crate::history::History;
use crate::host::Host;
use crate::ledger::Ledger;
use crate::meter::{Meter, millis};
use crate::options::Options;
use crate::output::{Output, check_file, check_own};
use crate::progress::Progress;
use crate::report::{Generator, Latency, LoadReport, Percentile, Report};
use crate::show::{self, Run};

/// Runs the load, or the check, that the options ask for, and writes the files they name.
///
/// Returns soon after `stop` is set, with what was measured until then.
///
/// # Errors
/// [`UsageError`](crate::UsageError) for invalid options, [`Unreachable`](crate::Unreachable) if no
/// endpoint answers, or an error of the operating system. Failed requests are no error here: they
/// are counted in the report.
pub fn run(mut options: Options, stop: Arc<AtomicBool>) -> anyhow::Result<Report> {
    options.validate()?;
    let dialer = options.dialer()?;
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut report = Report {
        version: env!("CARGO_PKG_VERSION"),
        started_unix_ms: since_epoch.as_millis() as u64,
        host: Host::here(),
        options,
        load: None,
        recorded: None,
        check: None,
    };
    let files = Files::open(&report.options)?;
    let (answering, silent) =
        client::greet(&report.options.endpoints, report.options.database(), &dialer)?;
    report.options.endpoints = answering;
    for Unreachable(why) in silent {
        let why = coracle_text::one_line(why.as_bytes());
        // Said at once: the report may be hours away. A closed stderr changes nothing.
        let _ = writeln!(io::stderr(), "warning: going on without {why}");
    }
    let mut progress = Progress::new(&report.options);
    if let Some(path) = &report.options.check_acked {
        let bar = progress.bar("checking", 0);
        let checked = check::run(path, &report.options, &dialer, &stop, &bar);
        bar.finish_and_clear();
        report.check = Some(checked?);
    } else {
        // Later runs begin with higher numbers, so values tell which of two is older.
        let first_sequence = since_epoch.as_nanos() as u64;
        load(&mut report, &dialer, &stop, &mut progress, first_sequence)?;
    }
    files.write(&report)?;
    Ok(report)
}

/// The output files of the report.
struct Files {
    json: Option<Output>,
    hgrm: Option<Output>,
    html: Option<Output>,
}

impl Files {
    fn open(options: &Options) -> anyhow::Result<Self> {
        let mut earlier = Vec::new();
        for (flag, path) in [
            ("check-acked", &options.check_acked),
            ("verify-acked", &options.verify_acked),
            ("history", &options.history),
            ("json", &options.json),
            ("hgrm", &options.hgrm),
            ("html", &options.html),
        ] {
            let Some(path) = path else { continue };
            if !matches!(flag, "json" | "hgrm" | "html") {
                check_file(&format!("--{flag}"), path, flag != "check-acked")?;
            }
            check_own(flag, path, earlier.iter().copied())?;
            earlier.push(path);
        }
        Ok(Self {
            json: options.json.as_deref().map(Output::open).transpose()?,
            hgrm: options.hgrm.as_deref().map(Output::open).transpose()?,
            html: options.html.as_deref().map(Output::open).transpose()?,
        })
    }

    fn write(self, report: &Report) -> anyhow::Result<()> {
        if let Some(file) = self.json {
            file.replace(&serde_json::to_vec_pretty(report)?)?;
        }
        let Some(load) = &report.load else { return Ok(()) };
        if let Some(file) = self.hgrm {
            let mut bytes = Vec::new();
            hgrm::write(&load.histogram, &mut bytes)?;
            file.replace(&bytes)?;
        }
        if let Some(file) = self.html {
            file.replace(show::run_page(&Run::of(report, load)).as_bytes())?;
        }
        Ok(())
    }
}

fn load(
    report: &mut Report,
    dialer: &Dialer,
    stop: &AtomicBool,
    progress: &mut Progress,
    first_sequence: u64,
) -> anyhow::Result<()> {
    let options = &report.options;
    let mut driver = Driver::connect(options, dialer, stop, first_sequence)?;
    // Created only once an endpoint answers: an earlier run's ledger may still have to be checked.
    if let Some(path) = &options.verify_acked {
        let created = Ledger::create(path, options, first_sequence);
        driver.ledger = Some(created.with_context(|| format!("cannot create {}", path.display()))?);
    }
    if let Some(path) = &options.history {
        driver.history = Some(History::create(path, options)?);
    }
    if options.preload && !stop.load(Ordering::Relaxed) {
        let bar = progress.bar("writing", options.keys);
        let preloaded = driver.preload(&bar);
        bar.finish_and_clear();
        preloaded?;
    }
    let own = driver.load(progress)?;
    let recorded = match driver.ledger.take() {
        Some(ledger) => Some(ledger.finish().context("cannot record acknowledged writes")?),
        None => None,
    };
    if let Some(history) = driver.history.take() {
        history.finish()?;
    }
    let warnings = std::mem::take(&mut driver.warnings);
    let mut found = summary(&driver.meter, own, warnings);
    found.judge(options);
    report.recorded = recorded;
    report.load = Some(found);
    Ok(())
}

fn summary(meter: &Meter, own: OwnTime, warnings: Vec<String>) -> LoadReport {
    let seconds = (meter.window.end - meter.window.start) as f64 / 1e9;
    let per_second = |count: u64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
    let share = |nanos: u64| per_second(nanos) / 1e9;
    let answers = meter.answers_in_window.max(1) as f64;
    let lag = |q| millis(meter.lag.value_at_quantile(q));
    LoadReport {
        seconds,
        reads: meter.reads,
        reads_missing: meter.missing,
        reads_stale: meter.stale,
        writes: meter.writes,
        answers_per_second: per_second(meter.answers_in_window),
        sent_bytes_per_second: per_second(meter.sent_bytes),
        received_bytes_per_second: per_second(meter.received_bytes),
        latency: Latency::of(&meter.latency),
        service: Latency::of(&meter.service),
        errors: meter.errors.clone(),
        error_count: meter.error_count(),
        failures: meter.failures,
        moved: meter.moved,
        retried: meter.retried.clone(),
        dropped: meter.dropped,
        connections_lost: meter.connections_lost,
        connects_failed: meter.connects_failed,
        generator: Generator {
            cpu_seconds: own.spent.running_ns as f64 / 1e9,
            cpu_micros_per_answer: own.spent.running_ns as f64 / 1e3 / answers,
            running_share: share(own.spent.running_ns),
            waiting_share: share(own.spent.waiting_ns),
            lag_p50_ms: lag(0.5),
            lag_p99_ms: lag(0.99),
            lag_max_ms: millis(meter.lag.max()),
        },
        warnings,
        series: meter.series.clone(),
        distribution: Percentile::all_of(&meter.latency),
        histogram: meter.latency.clone(),
    }
}
