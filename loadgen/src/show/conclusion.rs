//! The one-sentence summary of a run.

use super::run::Run;
use crate::report::RATE_SHARE_MIN;
use crate::words::{counted, duration, rate, short};

/// A second with less than this part of the rate is a dip.
const DIP_SHARE: f64 = 0.5;

/// Below this rate, random arrivals alone make dips.
const DIP_RATE_MIN: f64 = 100.0;

/// Summarizes a run, worst news first: stale reads, then no answers, then too few.
pub(super) fn conclusion(run: &Run) -> String {
    let load = &run.load;
    if load.reads_stale > 0 {
        return format!(
            "The server is not linearizable: {} found an older value than was acknowledged.",
            counted(load.reads_stale, "read")
        );
    }
    if !run.has_answers() {
        return match run.failed() {
            0 => "Nothing was measured: no request was due after the warm-up.".to_owned(),
            failed => format!("No request succeeded, and {} failed.", counted(failed, "request")),
        };
    }
    let failures = match (run.failed(), load.failures) {
        (0, 0) => "no request failed".to_owned(),
        (0, before) => format!("{} failed before the measurement", counted(before, "request")),
        (failed, _) => format!("{} failed", counted(failed, "request")),
    };
    let p99 = duration(load.latency.p99_ms);
    format!("{}: 99 % of the answers came within {p99}, and {failures}.", throughput(run))
}

fn throughput(run: &Run) -> String {
    let (answers, seconds) = (run.load.answers_per_second, short(run.load.seconds));
    let Some(asked) = run.rate() else {
        return format!("The server answered {} requests/s for {seconds} s", rate(answers));
    };
    let load = format!("The load of {} requests/s", rate(asked));
    if answers < asked * RATE_SHARE_MIN {
        return format!("{load} was not sustained, only {}/s", rate(answers));
    }
    match run.steps(1).first() {
        Some(worst) if asked >= DIP_RATE_MIN && worst.answers < asked * DIP_SHARE => {
            format!("{load} was met on average but fell to {}/s", rate(worst.answers))
        }
        _ => format!("{load} was sustained for {seconds} s"),
    }
}
