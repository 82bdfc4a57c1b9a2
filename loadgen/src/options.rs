//! Options of a load: the command line, its defaults and its limits.

use std::mem;
use std::path::{Path, PathBuf};

use clap::{Args, FromArgMatches as _};
use coracle_dial::{Access, DEFAULT_ENDPOINT, Dialer, FileError, Secret};
use serde::Serialize;

use crate::collections::Kind;
use crate::keys::Distribution;
use crate::stamp::STAMP_BYTES;

/// No application has such keys.
const KEY_PREFIX: &str = "coracle-load:";

/// Everything that can be chosen. `Options::default()` is what an empty command line means.
#[derive(Clone, Debug, PartialEq, Serialize, Args)]
pub struct Options {
    /// Where to connect; with `cluster`, where to ask for the layout. A run replaces them with
    /// those of `access`, if that has any.
    #[arg(skip = vec![DEFAULT_ENDPOINT.to_owned()])]
    pub endpoints: Vec<String>,

    /// Ask CLUSTER SLOTS and send each key straight to the endpoint that owns it.
    #[arg(long)]
    pub cluster: bool,

    /// Open loop: requests per second, sent on schedule whatever the server does. Latency counts
    /// from the scheduled time. Without it: closed loop, connections x pipeline in flight.
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<f64>,

    /// How an open loop spaces its requests.
    #[arg(long, value_enum, default_value_t = Arrival::Constant)]
    pub arrival: Arrival,

    /// Length of the measurement; 0 runs until stopped.
    #[arg(long, default_value_t = 10.0)]
    pub seconds: f64,

    /// Load before the measurement that is not counted.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    pub warmup: f64,

    /// Connections, at least one per endpoint.
    #[arg(long, default_value_t = 16)]
    pub connections: usize,

    /// Most requests in flight per connection.
    #[arg(long, default_value_t = 16)]
    pub pipeline: usize,

    /// Number of different keys.
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,

    /// Different fields of each hash, or members of each sorted set. --preload writes this many
    /// elements to each hash, list or sorted set.
    #[arg(long, default_value_t = 10)]
    pub elements: u64,

    /// What every key starts with; its number follows. The load overwrites keys of these names.
    #[arg(long, default_value = KEY_PREFIX)]
    pub key_prefix: String,

    /// Bytes of a written value.
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    pub value_size: usize,

    /// How requests spread over keys: uniform, zipf:EXPONENT, hotset or hotset:KEYS:REQUESTS
    /// (parts of 1).
    #[arg(long, default_value = "uniform")]
    pub dist: Distribution,

    /// Part of the requests that read (GET, HGET, RPOP or ZSCORE), from 0 to 1.
    #[arg(long, default_value_t = 0.0)]
    pub read_ratio: f64,

    /// What the other requests are.
    #[arg(long, value_enum, default_value_t = Command::Set)]
    pub command: Command,

    /// Send writes in KV.ONCE, with a session per connection, to measure what sessions cost.
    /// Writes with an unknown outcome still count as failed and are not sent again.
    #[arg(long)]
    pub sessions: bool,

    /// Write every key, or every element of every key, once before the warm-up.
    #[arg(long)]
    pub preload: bool,

    /// Seed of keys, mix and Poisson arrivals.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,

    /// A connection whose oldest request is unanswered this long is given up.
    #[arg(long, value_name = "MILLIS", default_value_t = 10_000)]
    pub timeout_ms: u64,

    /// Scheduled requests that may wait for a free connection; the ones beyond it are dropped
    /// and counted.
    #[arg(long, value_name = "REQUESTS", default_value_t = 1_000_000)]
    pub backlog: usize,

    /// Write the whole result as JSON, for programs and for `compare`. - is stdout, here and in
    /// --hgrm and --html; the text then goes to stderr.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,

    /// Write the latency distribution (ms) in the text form that HdrHistogram's plotter reads.
    #[arg(long, value_name = "FILE")]
    pub hgrm: Option<PathBuf>,

    /// Write the report as a self-contained web page, with the latency distribution and the rate
    /// over time.
    #[arg(long, value_name = "FILE", conflicts_with = "check_acked")]
    pub html: Option<PathBuf>,

    /// Record every acknowledged write in FILE, for --check-acked.
    #[arg(long, value_name = "FILE")]
    pub verify_acked: Option<PathBuf>,

    /// Record every operation of the whole run in FILE, one line of JSON each, for a check of
    /// linearizability. The keys must not exist before. FILE appears when the run is complete.
    #[arg(long, value_name = "FILE", conflicts_with = "check_acked")]
    pub history: Option<PathBuf>,

    /// No load: check that no write recorded in FILE is lost. An older value whose write had an
    /// unknown outcome counts as late: it cannot be told from a loss.
    #[arg(long, value_name = "FILE", conflicts_with = "verify_acked")]
    pub check_acked: Option<PathBuf>,

    /// Show the line of every second also when stderr is not a terminal.
    #[arg(long, conflicts_with = "quiet")]
    pub progress: bool,

    /// Show nothing while running.
    #[arg(long)]
    pub quiet: bool,

    /// Exit with 1 if any request failed or was dropped, also in preload and warm-up.
    #[arg(long)]
    pub fail_on_error: bool,

    /// The endpoints of the command line, TLS, the login and the database.
    #[command(flatten)]
    #[serde(rename = "database", serialize_with = "serialize_database")]
    pub access: Access,
}

fn serialize_database<S: serde::Serializer>(access: &Access, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u32(access.database.unwrap_or(0))
}

/// Whether it stands for standard input or output.
pub(crate) fn is_dash(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// How an open loop spaces its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Arrival {
    /// All gaps are equal.
    Constant,
    /// Independent arrivals: gaps are exponentially distributed.
    Poisson,
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Command {
    /// `SET key value`.
    Set,
    /// `GET key`: all requests are reads.
    Get,
    /// `INCR key`, on its own keys (`:n` is appended) because a stamped value is no number.
    Incr,
    /// `APPEND key value`.
    Append,
    /// `HSET key field value` of a random field, on keys that end in `:h`; reads are `HGET`.
    Hset,
    /// `LPUSH key value`, on keys that end in `:l`; reads are `RPOP`.
    Lpush,
    /// `ZADD key score member`, both random, on keys that end in `:z`; reads are `ZSCORE`.
    Zadd,
    /// `EVAL` of a script that calls `INCR`, on the keys of `incr`.
    Eval,
}

impl Command {
    /// What its keys end with, so that loads on different data types do not meet.
    pub(crate) const fn key_suffix(self) -> &'static str {
        match self {
            Self::Set | Self::Get | Self::Append => "",
            Self::Incr | Self::Eval => ":n",
            Self::Hset => ":h",
            Self::Lpush => ":l",
            Self::Zadd => ":z",
        }
    }

    const fn is_on_collections(self) -> bool {
        Kind::of(self).is_some()
    }
}

impl Default for Options {
    fn default() -> Self {
        // No variable of the environment counts.
        let flags = Self::augment_args(clap::Command::new("load"));
        let matches = flags.mut_args(|flag| flag.env(None::<&str>)).get_matches_from(["load"]);
        let options = Self::from_arg_matches(&matches).expect("no flag is required");
        Self { access: Access::default(), ..options }
    }
}

/// Error for options that conflict or are out of range. The text names the option and the limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

impl Options {
    /// Maximum number of connections.
    pub const CONNECTIONS_MAX: usize = 10_000;
    /// Maximum pipeline depth.
    pub const PIPELINE_MAX: usize = 10_000;
    /// Maximum number of keys when writes are recorded: each needs a few bytes of memory.
    pub const VERIFIED_KEYS_MAX: u64 = 1 << 24;
    /// Maximum length of a run.
    pub const SECONDS_MAX: f64 = 7.0 * 86_400.0;

    /// Validates the options, and returns the first error.
    pub fn validate(&self) -> Result<(), UsageError> {
        let range = |name: &str, value: f64, min: f64, max: f64| {
            if (min..=max).contains(&value) {
                Ok(())
            } else {
                Err(UsageError(format!("--{name} is {value}, but must be from {min} to {max}")))
            }
        };
        if self.endpoints.is_empty() && self.access.endpoints.is_empty() {
            return Err(UsageError("--endpoints needs at least one HOST:PORT".to_owned()));
        }
        if self.cluster && self.database() != 0 {
            let fix = "cluster clients have only database 0: leave out --cluster";
            return Err(UsageError(fix.to_owned()));
        }
        range("rate", self.rate.unwrap_or(1.0), 0.001, 1e8)?;
        range("seconds", self.seconds, 0.0, Self::SECONDS_MAX)?;
        range("warmup", self.warmup, 0.0, Self::SECONDS_MAX)?;
        range("connections", self.connections as f64, 1.0, Self::CONNECTIONS_MAX as f64)?;
        range("pipeline", self.pipeline as f64, 1.0, Self::PIPELINE_MAX as f64)?;
        range("in-flight", (self.connections * self.pipeline) as f64, 1.0, 1e6)
            .map_err(|_| UsageError("--connections x --pipeline is above 1000000".to_owned()))?;
        range("keys", self.keys as f64, 1.0, 1e12)?;
        range("elements", self.elements as f64, 1.0, 1e9)?;
        if self.preload && self.command.is_on_collections() {
            range("keys x --elements", self.keys as f64 * self.elements as f64, 1.0, 1e12)?;
        }
        range("key-prefix length", self.key_prefix.len() as f64, 0.0, 1024.0)?;
        range("value-size", self.value_size as f64, 0.0, f64::from(8 << 20))?;
        range("read-ratio", self.read_ratio, 0.0, 1.0)?;
        range("timeout-ms", self.timeout_ms as f64, 1.0, 3_600_000.0)?;
        range("backlog", self.backlog as f64, 1.0, 1e8)?;
        self.validate_history()?;
        self.validate_verify()
    }

    /// Whether a result takes the place of the text on stdout.
    pub(crate) fn writes_stdout(&self) -> bool {
        [&self.json, &self.hgrm, &self.html].into_iter().flatten().any(|it| is_dash(it))
    }

    pub(crate) fn database(&self) -> u32 {
        self.access.database.unwrap_or(0)
    }

    /// Settles the endpoints, and reads the password and the certificates.
    pub(crate) fn dialer(&mut self) -> Result<Dialer, UsageError> {
        let unusable = |error: FileError| UsageError(error.to_string());
        if !self.access.endpoints.is_empty() {
            self.endpoints = mem::take(&mut self.access.endpoints);
        }
        // The file may be a pipe, which cannot be read again for the removal of the keys.
        if let Some(secret) = &mut self.access.password {
            *secret = Secret::Given(secret.read().map_err(unusable)?);
        }
        Dialer::new(&self.access).map_err(unusable)
    }

    /// The same load, but it reads and writes no file.
    pub(crate) fn without_files(&self) -> Self {
        Self {
            json: None,
            hgrm: None,
            html: None,
            verify_acked: None,
            history: None,
            check_acked: None,
            ..self.clone()
        }
    }

    fn validate_history(&self) -> Result<(), UsageError> {
        if self.history.is_none() {
            return Ok(());
        }
        if self.command.is_on_collections() {
            return Err(UsageError("--history needs a --command on strings".to_owned()));
        }
        if !matches!(self.command, Command::Incr | Command::Eval) && self.value_size < STAMP_BYTES {
            return Err(UsageError(format!(
                "--history needs a value of its own for every write: --value-size is {}, but must \
                 be at least {STAMP_BYTES}",
                self.value_size
            )));
        }
        Ok(())
    }

    fn validate_verify(&self) -> Result<(), UsageError> {
        let wrong = |text: String| Err(UsageError(text));
        if self.verify_acked.is_none() {
            return Ok(());
        }
        if self.command != Command::Set {
            return wrong("--verify-acked needs --command set".to_owned());
        }
        if self.value_size < STAMP_BYTES {
            return wrong(format!(
                "--verify-acked marks every value: --value-size is {}, but must be at least \
                 {STAMP_BYTES}",
                self.value_size
            ));
        }
        if self.keys > Self::VERIFIED_KEYS_MAX {
            return wrong(format!(
                "--verify-acked remembers every key: --keys is {}, but must be at most {}",
                self.keys,
                Self::VERIFIED_KEYS_MAX
            ));
        }
        // Connections are never fewer than endpoints; a key is never written twice at a time.
        let in_flight = (self.connections * self.pipeline) as u64;
        if self.keys < in_flight.saturating_mul(2) {
            return wrong(format!(
                "--verify-acked never has a key in flight twice: --keys is {}, but must be at \
                 least twice the {in_flight} requests in flight",
                self.keys
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use coracle_dial::Password;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn parse(line: &str) -> Options {
        let words = std::iter::once("loadgen").chain(line.split_whitespace());
        Line::try_parse_from(words).expect(line).options
    }

    #[test]
    fn an_empty_command_line_means_the_defaults() {
        let it = parse("");
        assert_eq!(it, Options::default());
        assert_eq!((it.rate, it.seconds, it.warmup, it.read_ratio), (None, 10.0, 1.0, 0.0));
        assert_eq!((it.connections, it.pipeline, it.backlog), (16, 16, 1_000_000));
        assert_eq!((it.keys, it.elements, it.value_size), (100_000, 10, 1024));
        assert_eq!((it.seed, it.timeout_ms), (1, 10_000));
        assert_eq!((it.arrival, it.command), (Arrival::Constant, Command::Set));
        assert_eq!(it.dist, Distribution::Uniform);
        Options::default().validate().expect("defaults are valid");
    }

    #[test]
    fn a_full_command_line_is_understood() {
        let options = parse(
            "--endpoints a:1,b:2 --cluster --rate 5e4 --arrival poisson --dist zipf:0.8 \
             --read-ratio 0.5 --command incr --hgrm x.hgrm",
        );
        assert_eq!(options.access.endpoints, ["a:1", "b:2"]);
        assert_eq!(options.rate, Some(50_000.0));
        assert_eq!(options.dist, Distribution::Zipf { exponent: 0.8 });
        assert_eq!((options.arrival, options.command), (Arrival::Poisson, Command::Incr));
        options.validate().expect("valid");
    }

    #[test]
    fn the_endpoints_and_the_password_are_settled_once() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "secret\n").expect("write");
        let by_file = format!("--endpoints a:1 --requirepass-file {}", file.path().display());
        for line in [&by_file, "--url redis://:secret@a:1"] {
            let mut options = parse(line);
            options.dialer().expect(line);
            assert_eq!(options.endpoints, ["a:1"], "{line}");
            let password = Secret::Given(Password::new("secret".into()));
            assert_eq!(options.access.password, Some(password), "{line}");
            options.endpoints = vec!["b:2".to_owned()];
            options.dialer().expect(line);
            assert_eq!(options.endpoints, ["b:2"], "{line}");
        }
    }

    #[test]
    fn limits_are_named() {
        let cases: &[(&str, &str)] = &[
            ("--rate 0", "--rate is 0"),
            ("--read-ratio 1.5", "--read-ratio is 1.5, but must be from 0 to 1"),
            ("-u redis://a/1 --cluster", "only database 0"),
            ("--keys 0", "--keys is 0"),
            ("--elements 0", "--elements is 0"),
            ("--command zadd --preload --elements 1000000000", "--keys x --elements is"),
            ("--history f --command hset", "--command on strings"),
            ("--connections 0", "--connections is 0"),
            ("--pipeline 20000", "--pipeline is 20000"),
            ("--connections 10000 --pipeline 1000", "--connections x --pipeline"),
            ("--value-size 9000000", "--value-size is 9000000"),
            ("--history f --value-size 31", "--history needs a value of its own"),
            ("--verify-acked f --command incr", "--command set"),
            ("--verify-acked f --value-size 8", "must be at least 32"),
            ("--verify-acked f --keys 300", "at least twice the 256"),
        ];
        for (line, want) in cases {
            let error = parse(line).validate().expect_err(line).to_string();
            assert!(error.contains(want), "{line}: {error}");
        }
    }
}
