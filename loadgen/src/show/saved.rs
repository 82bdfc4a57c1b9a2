//! Reads a result that `--json` wrote, of this version or an earlier one.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::run::Run;
use crate::options::UsageError;

/// The longest series takes about 35 MB, which is more than `coracle_text::read_file` accepts.
const RESULT_BYTES_MAX: u64 = 64 << 20;

/// No time or rate of a real run is larger, and the plots need a bound.
const FIGURE_MAX: f64 = 1e12;

const FIX: &str = "name a file that a load wrote with --json";

/// The keys that tell the result of a load from that of a check.
#[derive(Deserialize)]
struct Kind {
    load: Option<IgnoredAny>,
    check: Option<IgnoredAny>,
}

/// Reads a saved result. The error names the file, the problem and a fix.
pub(crate) fn read(path: &Path) -> Result<Run, UsageError> {
    let run = text(path).map_err(|error| format!("{error}; {FIX}")).and_then(|text| parse(&text));
    run.map_err(|why| UsageError(format!("cannot compare {}: {why}", path.display())))
}

fn text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    coracle_text::decoded(File::open(path)?).take(RESULT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > RESULT_BYTES_MAX {
        return Err(io::Error::other("it is longer than 64 MiB"));
    }
    coracle_text::to_text(&bytes).map_err(io::Error::other)
}

fn parse(text: &str) -> Result<Run, String> {
    if text.trim().is_empty() {
        return Err("it is empty, as after a load that did not finish; run the load again".into());
    }
    if !text.trim_start().starts_with('{') {
        return Err(format!("it does not start with `{{`, as JSON results do; {FIX}"));
    }
    let kind: Kind = serde_json::from_str(text).map_err(|error| {
        if error.is_eof() {
            return format!("it is cut off in line {}; copy it again, or {FIX}", error.line());
        }
        format!("it is not valid JSON ({error}); {FIX}")
    })?;
    match (kind.load, kind.check) {
        (Some(_), _) => {}
        (None, Some(_)) => return Err(format!("it is the result of --check-acked; {FIX}")),
        (None, None) => return Err(format!("it has no key \"load\"; {FIX}")),
    }
    let run: Run = serde_json::from_str(text)
        .map_err(|error| format!("it is not a whole result ({error}); {FIX}"))?;
    // Options are not typed, and these two decide what the figures mean.
    for key in ["rate", "warmup"] {
        if let Some(value) = run.options.get(key).filter(|v| !v.is_null() && !v.is_number()) {
            return Err(format!("\"{key}\" is {value}, which is not a number; {FIX}"));
        }
    }
    match impossible(&run) {
        Some((key, value)) => {
            Err(format!("\"{key}\" has {value:?}, which no load measures; {FIX}"))
        }
        None => Ok(run),
    }
}

/// The first figure that is out of its range, with the key that it is under.
fn impossible(run: &Run) -> Option<(&'static str, f64)> {
    let load = &run.load;
    let mut figures =
        vec![("seconds", load.seconds), ("answers_per_second", load.answers_per_second)];
    figures.extend(run.rate().map(|rate| ("rate", rate)));
    figures.extend(run.options.get("warmup").and_then(|value| Some(("warmup", value.as_f64()?))));
    figures.extend(load.latency.rows().map(|(_, ms)| ("latency", ms)));
    figures.extend(load.service.rows().map(|(_, ms)| ("service", ms)));
    figures.extend(load.distribution.iter().map(|at| ("distribution", at.ms)));
    for second in &load.series {
        figures.extend([second.t, second.p50_ms, second.p99_ms].map(|value| ("series", value)));
    }
    let mut percents = load.distribution.iter().map(|at| ("distribution", at.percent));
    let figure = figures.into_iter().find(|(_, value)| !(0.0..=FIGURE_MAX).contains(value));
    figure.or_else(|| percents.find(|(_, percent)| !(0.0..=100.0).contains(percent)))
}
