//! `coracle demo --load`: a load instead of the prompt.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::Args;
use coracle_dial::Access;
use coracle_loadgen::{Options, UsageError, sustainable_rate};
use coracle_setup::fatal::{Exit, Fatal};
use coracle_setup::output::{print, printable};

use super::cluster::Supplies;
use crate::cli::style::say;

/// Approximate memory of a key, without its value.
const ENTRY_BYTES: usize = 256;
/// Approximate memory of a node for its log, the entries it keeps and its buffers.
const LOG_MEMORY_BYTES: u64 = 96 << 20;
/// Most memory that is touched in advance; the default budget of one core.
const PREFAULT_BYTES_MAX: u64 = 1 << 30;
/// Log files of a core that reuses old ones, in addition to twice the values in use: two segments
/// less than `wal.max_size` by default.
const LOG_BYTES: u64 = 896 << 20;
/// Most log files that are made for a load: more would delay its start too long.
const LOG_BYTES_MAX: u64 = 3 << 29;

/// The flags of `coracle demo` that describe a load.
#[derive(Args, Clone, Debug)]
pub(super) struct LoadArgs {
    /// Instead of the prompt: send this many requests per second, print a report and end; without
    /// a number, first find a rate that this machine sustains
    #[arg(long, value_name = "RATE", value_parser = rate)]
    load: Option<Option<f64>>,
    /// Length of the load
    #[arg(long, default_value_t = 10.0, requires = "load")]
    seconds: f64,
    /// Bytes of each value of the load
    #[arg(long, default_value_t = 4096, value_name = "BYTES", requires = "load")]
    value_size: usize,
    /// Part of the load that is GET, from 0 to 1
    #[arg(long, default_value_t = 0.0, requires = "load")]
    read_ratio: f64,
    /// Also write the report of the load as a self-contained web page
    #[arg(long, value_name = "FILE", requires = "load")]
    html: Option<PathBuf>,
    /// Also write the result of the load as JSON, for `coracle load compare`
    #[arg(long, value_name = "FILE", requires = "load")]
    json: Option<PathBuf>,
}

impl LoadArgs {
    pub(super) const fn is_wanted(&self) -> bool {
        self.load.is_some()
    }

    /// The memory and files that the load will need. Otherwise its first seconds would measure how
    /// fast this machine provides them; both are slow on a virtual machine.
    ///
    /// A search for the rate gets none: it would find a rate that holds only while they last.
    pub(super) fn supplies(&self) -> Supplies {
        let Some(Some(rate)) = self.load else { return Supplies::default() };
        // Sums saturate: values out of range are refused when the load begins.
        let value_bytes = self.value_size as f64 + ENTRY_BYTES as f64;
        let keys = Options::default().keys as f64;
        let in_use = (keys.min(rate * self.seconds) * value_bytes) as u64;
        let written = rate * self.seconds * (1.0 - self.read_ratio) * value_bytes;
        Supplies {
            memory_bytes: in_use.saturating_add(LOG_MEMORY_BYTES).min(PREFAULT_BYTES_MAX),
            log_bytes: (written as u64)
                .min(in_use.saturating_mul(2).saturating_add(LOG_BYTES))
                .min(LOG_BYTES_MAX),
        }
    }

    /// Loads the cluster at the core endpoints of `access` until the time is over or `stop` is set,
    /// and prints the report.
    pub(super) fn run(&self, access: Access, stop: &Arc<AtomicBool>) -> Result<ExitCode, Fatal> {
        let mut options = Options {
            access,
            cluster: true,
            rate: self.load.flatten(),
            // Room to catch up: if a shared CPU pauses for 23 ms, 460 requests are due at 20,000/s.
            pipeline: 64,
            seconds: self.seconds,
            value_size: self.value_size,
            read_ratio: self.read_ratio,
            html: self.html.clone(),
            json: self.json.clone(),
            fail_on_error: true,
            ..Options::default()
        };
        let failure = |is_usage, cause| {
            let exit = if is_usage { Exit::Usage } else { Exit::Failed };
            Fatal::new(exit, "the load could not be made", cause, "")
        };
        if options.rate.is_none() {
            say("Looking for a rate that this machine sustains:");
            let found = sustainable_rate(&options, stop, |probe| say(&format!("  {probe}")))
                .map_err(|error| failure(error.is::<UsageError>(), format!("{error:#}")))?;
            let rate = found.ok_or_else(|| Fatal::failed("interrupted", "", ""))?;
            say(&format!("Running at {rate} requests/s. `--load {rate}` repeats this.\n"));
            options.rate = Some(rate);
        }
        let report = coracle_loadgen::run(options, Arc::clone(stop))
            .map_err(|error| failure(error.is::<UsageError>(), format!("{error:#}")))?;
        print(printable(format!("{report}\n").as_bytes()).as_bytes());
        Ok(ExitCode::from(report.exit_code()))
    }
}

/// A number of requests per second.
fn rate(text: &str) -> Result<f64, &'static str> {
    let rate = text.parse().ok().filter(|&rate: &f64| rate > 0.0 && rate.is_finite());
    rate.ok_or("it must be a number above 0")
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    /// Senseless numbers are passed to the load, which refuses them.
    #[test]
    fn any_load_has_supplies() {
        let args =
            ["--load", "1e308", "--seconds", "1e308", "--value-size", "18446744073709551615"];
        let command = LoadArgs::augment_args(clap::Command::new("t").no_binary_name(true));
        let matches = command.try_get_matches_from(args).expect("flags");
        let supplies = LoadArgs::from_arg_matches(&matches).expect("the same").supplies();
        assert_eq!(supplies.memory_bytes, PREFAULT_BYTES_MAX);
        assert_eq!(supplies.log_bytes, LOG_BYTES_MAX);
    }
}
