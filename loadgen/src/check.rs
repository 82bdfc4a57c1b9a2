//! The check for lost writes (`--check-acked`): reads back every key of a ledger file.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::bail;
use coracle_dial::Dialer;
use coracle_engine::Reply;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::ledger::{self, KeyRecord};
use crate::options::{Command, Options};
use crate::per_key::PerKey;
use crate::request::filler;
use crate::stamp::{STAMP_BYTES, read_stamp};

/// Number of keys read in one pipeline.
const BATCH: usize = 128;

/// Maximum number of losses described in the report; all are counted.
const EXAMPLES_MAX: usize = 20;

/// Result of the check for lost writes. Counts are of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    /// Keys with a record.
    pub keys: u64,
    /// The value is the last acknowledged one.
    pub exact: u64,
    /// The value is newer than the last acknowledged one: a write of unknown outcome, or of a later
    /// run.
    pub newer: u64,
    /// The value is older, but its write had an unknown outcome: either it happened late, or the
    /// acknowledged write is lost. Which of the two cannot be told.
    pub late: u64,
    /// No write was acknowledged, and the key is missing.
    pub empty: u64,
    /// The last acknowledged value is gone: the key is missing or has an older value.
    pub lost: u64,
    /// The value is not what this generator wrote to this key.
    pub damaged: u64,
    /// Descriptions of the first lost and damaged keys.
    pub examples: Vec<String>,
}

impl CheckReport {
    /// Whether nothing is lost or damaged.
    pub const fn is_clean(&self) -> bool {
        self.lost == 0 && self.damaged == 0
    }

    fn example(&mut self, text: String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text);
        }
    }

    /// Classifies and counts one key. `tail` is what must follow the stamp in its value.
    fn judge(
        &mut self,
        key: &str,
        number: u64,
        record: &KeyRecord,
        value: Option<&[u8]>,
        tail: &[u8],
    ) {
        self.keys += 1;
        let acked = record.acked;
        let sequence = match value {
            None if acked == 0 => {
                self.empty += 1;
                return;
            }
            None => {
                self.lost += 1;
                self.example(format!("{key} is missing; write {acked} was acknowledged"));
                return;
            }
            Some(bytes) => match read_stamp(bytes) {
                Some((stamped, sequence))
                    if stamped == number && bytes.get(STAMP_BYTES..) == Some(tail) =>
                {
                    sequence
                }
                _ => {
                    self.damaged += 1;
                    self.example(format!(
                        "{key} has {} bytes that were not written to it: {}…",
                        bytes.len(),
                        bytes[..bytes.len().min(STAMP_BYTES)].escape_ascii()
                    ));
                    return;
                }
            },
        };
        if sequence == acked {
            self.exact += 1;
        } else if sequence > acked {
            self.newer += 1;
        } else if record.unknown.binary_search(&sequence).is_ok() {
            self.late += 1;
        } else {
            self.lost += 1;
            self.example(format!("{key} has write {sequence}; write {acked} was acknowledged"));
        }
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "checked {} keys with recorded writes", self.keys)?;
        let rows = [
            ("last acknowledged", self.exact),
            ("newer", self.newer),
            ("late unknown outcome", self.late),
            ("never acknowledged", self.empty),
            ("LOST", self.lost),
            ("DAMAGED", self.damaged),
        ];
        for (name, count) in rows {
            writeln!(f, "{name:<22}{count:>16}")?;
        }
        for example in &self.examples {
            writeln!(f, "  {example}")?;
        }
        if !self.is_clean() {
            writeln!(f, "Acknowledged writes are lost or damaged.")
        } else if self.late > 0 {
            writeln!(
                f,
                "No acknowledged write is certainly lost, but {} keys have an older value whose \
                 write had an unknown outcome. Either it happened late, or the acknowledged write \
                 after it is lost.",
                self.late
            )
        } else {
            writeln!(f, "No acknowledged write is lost.")
        }
    }
}

/// Reads back every key of the file.
pub(crate) fn run(
    path: &Path,
    options: &Options,
    dialer: &Dialer,
    stop: &AtomicBool,
    bar: &ProgressBar,
) -> anyhow::Result<CheckReport> {
    let (header, records) = ledger::read(path)?;
    anyhow::ensure!(
        records.values().any(|record| record.acked > 0),
        "{} has no acknowledged write: there is nothing to check",
        path.display()
    );
    bar.set_length(records.len() as u64);
    let mut writer = Options {
        keys: header.keys,
        key_prefix: header.key_prefix,
        command: Command::Set,
        ..options.clone()
    };
    writer.access.database = options.access.database.or(header.database);
    let mut reader = PerKey::new(b"GET", &writer, dialer)?;
    let tail = filler(header.value_size).split_off(STAMP_BYTES.min(header.value_size));
    let mut report = CheckReport::default();
    let numbers: Vec<u64> = records.keys().copied().collect();
    for batch in numbers.chunks(BATCH) {
        if stop.load(Ordering::Relaxed) {
            bail!("stopped after {} of {} keys", report.keys, records.len());
        }
        for (number, reply) in reader.run(batch)? {
            let key = String::from_utf8_lossy(reader.key(number)).into_owned();
            let value = match &reply {
                Reply::Null => None,
                Reply::Bulk(bytes) => Some(&bytes[..]),
                other => bail!("GET {key} was answered with {other:?}"),
            };
            report.judge(&key, number, &records[&number], value, &tail);
        }
        bar.inc(batch.len() as u64);
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::stamp;

    /// Every possible value of a key against its record.
    #[test]
    fn judgement_is_exact() {
        let tail = filler(40).split_off(STAMP_BYTES);
        let value = |number, sequence, tail: &[u8]| [&stamp(number, sequence)[..], tail].concat();
        let record = KeyRecord { acked: 10, unknown: vec![8, 11] };
        let nothing = KeyRecord { acked: 0, unknown: vec![8] };
        let stamped = |number, sequence| Some(value(number, sequence, &tail));
        let long = [&tail[..], b"x"].concat();
        type Count = fn(&mut CheckReport) -> &mut u64;
        let cases: &[(&str, &KeyRecord, Option<Vec<u8>>, Count)] = &[
            ("the last", &record, stamped(3, 10), |report| &mut report.exact),
            ("unknown, newer", &record, stamped(3, 11), |report| &mut report.newer),
            ("unknown, older", &record, stamped(3, 8), |report| &mut report.late),
            ("older", &record, stamped(3, 9), |report| &mut report.lost),
            ("missing", &record, None, |report| &mut report.lost),
            ("missing, no ack", &nothing, None, |report| &mut report.empty),
            ("unknown only", &nothing, stamped(3, 8), |report| &mut report.newer),
            ("other key", &record, stamped(4, 10), |report| &mut report.damaged),
            ("short", &record, Some(value(3, 10, b"")), |report| &mut report.damaged),
            ("long", &record, Some(value(3, 10, &long)), |report| &mut report.damaged),
            ("foreign", &record, Some(b"hi".to_vec()), |report| &mut report.damaged),
        ];
        for (name, record, bytes, count) in cases {
            let mut report = CheckReport::default();
            report.judge("key:3", 3, record, bytes.as_deref(), &tail);
            assert_eq!(report.is_clean(), report.examples.is_empty(), "{name}");
            report.examples.clear();
            let mut want = CheckReport { keys: 1, ..CheckReport::default() };
            *count(&mut want) = 1;
            assert_eq!(report, want, "{name}");
            let is_sure = report.to_string().contains("No acknowledged write is lost.");
            assert_eq!(is_sure, report.is_clean() && report.late == 0, "{name}");
        }
    }
}
