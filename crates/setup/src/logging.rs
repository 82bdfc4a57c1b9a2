//! Log lines: levels per component, text or JSON, written by a thread of their own.
//!
//! A log sink that blocks never blocks the data path: lines that find the queue full are dropped
//! and counted.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fmt, io, thread};

use clap::ValueEnum;
use coracle_raft::NodeId;
use coracle_text::{one_line, printable_json};
use serde::Deserialize;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
pub use tracing_appender::non_blocking::ErrorCounter as DroppedLines;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::fatal::{Fatal, contain_panic};
use crate::spelling::closest;

/// The components whose levels can be set, used as `target` of every log line. `audit` logs who has
/// flushed keys, or changed users or settings.
const COMPONENTS: [&str; 6] = ["raft", "engine", "wal", "net", "node", "audit"];

/// The levels, the quietest first.
const LEVELS: [&str; 5] = ["off", "error", "warn", "info", "debug"];

/// Lines that wait for the writer before more of them are dropped.
const QUEUED_LINES_MAX: usize = 16_384;
/// How long the end of the process waits for a sink that is stuck.
const END_PATIENCE: Duration = Duration::from_secs(1);

/// Form of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

/// Guard of the writer thread; dropping it flushes the queued lines.
pub struct Logging {
    dropped: DroppedLines,
    node: Arc<AtomicU32>,
    flush: Option<WorkerGuard>,
}

impl Logging {
    /// The counter of lines that were dropped because the sink was too slow.
    pub fn dropped_lines(&self) -> DroppedLines {
        self.dropped.clone()
    }

    /// Changes the id in JSON lines: a node that joins may learn it only from its cluster.
    pub fn set_node(&self, node: NodeId) {
        self.node.store(node.get(), Ordering::Relaxed);
    }
}

impl Drop for Logging {
    /// A guard that finds the queue full says so on stdout, which is often the same blocked pipe as
    /// stderr. So another thread drops it.
    fn drop(&mut self) {
        let (flush, (running, ended)) = (self.flush.take(), mpsc::channel::<()>());
        let _ = thread::Builder::new().spawn(move || drop((flush, running)));
        let _ = ended.recv_timeout(END_PATIENCE);
    }
}

/// Starts logging to stderr, for `node`, at these levels. At most once per process.
pub fn start(levels: &str, format: LogFormat, node: NodeId) -> Result<Logging, Fatal> {
    let filter = filter(levels)?;
    let failed = |cause: String| Fatal::failed("cannot start logging", cause, "");
    let queue = NonBlockingBuilder::default().buffered_lines_limit(QUEUED_LINES_MAX);
    // The library panics if it gets no thread. This is a node's first one, so a container's limits
    // show here.
    let (writer, flush) = contain_panic(|| queue.thread_name("log").finish(io::stderr()))
        .ok_or_else(|| Fatal::thread("logging", &io::Error::other("the system has refused it")))?;
    let (dropped, node) = (writer.error_counter(), Arc::new(AtomicU32::new(node.get())));
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    let registry = tracing_subscriber::registry();
    let started = match format {
        LogFormat::Text => {
            let color = console::colors_enabled_stderr();
            registry.with(lines.with_ansi(color).fmt_fields(EscapedFields)).with(filter).try_init()
        }
        LogFormat::Json => {
            let lines = lines.event_format(JsonLines { node: Arc::clone(&node) });
            registry.with(lines).with(filter).try_init()
        }
    };
    started.map_err(|error| failed(error.to_string()))?;
    Ok(Logging { dropped, node, flush: Some(flush) })
}

/// Parses levels such as `info,raft=debug`. Unknown components and levels are errors.
pub fn filter(levels: &str) -> Result<Targets, Fatal> {
    let wrong = |cause: String, fix: String| {
        Fatal::usage(format!("log levels '{levels}' are not valid"), cause, fix)
    };
    // Glommio warns at length about buffers that it cannot lock when little memory may be locked.
    let mut filter = Targets::new().with_target("glommio_ng", LevelFilter::ERROR);
    for directive in levels.split(',') {
        let level = directive.rsplit('=').next().unwrap_or_default().trim();
        if level.eq_ignore_ascii_case("trace") {
            let fix = "debug is the finest level".to_owned();
            return Err(wrong("no component writes lines of the level trace".to_owned(), fix));
        }
        let known = level.parse().ok();
        let is_name = LEVELS.iter().any(|name| name.eq_ignore_ascii_case(level));
        let Some(known) = known.filter(|_: &LevelFilter| is_name) else {
            let fix = format!("levels are {}", LEVELS.join(", "));
            return Err(wrong(format!("there is no level '{level}'"), fix));
        };
        let Some((component, _)) = directive.split_once('=') else {
            filter = filter.with_default(known);
            continue;
        };
        let component = component.trim();
        if !COMPONENTS.contains(&component) {
            let fix = closest(component, COMPONENTS.into_iter()).map_or_else(
                || format!("components are {}", COMPONENTS.join(", ")),
                |name| format!("did you mean `{name}`?"),
            );
            return Err(wrong(format!("there is no component '{component}'"), fix));
        }
        filter = filter.with_target(component, known);
    }
    Ok(filter)
}

/// The message and the fields of a text line. They may quote settings, keys and other nodes, and
/// none of those may begin another line or control a terminal.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&one_line(text.as_bytes()))
    }
}

/// One JSON object per line: time, level, component, thread, node, message and fields.
struct JsonLines {
    node: Arc<AtomicU32>,
}

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let mut object = serde_json::Map::new();
        let meta = event.metadata();
        object.insert("time".to_owned(), time.into());
        object.insert("level".to_owned(), meta.level().as_str().into());
        object.insert("component".to_owned(), meta.target().into());
        if let Some(thread) = std::thread::current().name() {
            object.insert("thread".to_owned(), thread.into());
        }
        object.insert("node".to_owned(), self.node.load(Ordering::Relaxed).into());
        event.record(&mut JsonFields(&mut object));
        writeln!(writer, "{}", printable_json(&serde_json::Value::Object(object).to_string()))
    }
}

struct JsonFields<'a>(&'a mut serde_json::Map<String, serde_json::Value>);

impl JsonFields<'_> {
    fn put(&mut self, field: &Field, value: impl Into<serde_json::Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for JsonFields<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().expect("not poisoned").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn lines(levels: &str, log: impl FnOnce()) -> Vec<serde_json::Value> {
        let sink = Sink::default();
        let writer = sink.clone();
        let layer = tracing_subscriber::fmt::layer()
            .with_writer(move || writer.clone())
            .event_format(JsonLines { node: Arc::new(3.into()) });
        let subscriber =
            tracing_subscriber::registry().with(layer).with(filter(levels).expect("valid"));
        tracing::subscriber::with_default(subscriber, log);
        let bytes = sink.0.lock().expect("not poisoned").clone();
        let text = String::from_utf8(bytes).expect("UTF-8");
        text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    /// Each component has its own level.
    #[test]
    fn levels_apply_per_component() {
        let seen = lines("warn,raft=debug", || {
            tracing::debug!(target: "raft", "a");
            tracing::debug!(target: "wal", "b");
            tracing::warn!(target: "wal", "c");
        });
        let components: Vec<_> = seen.iter().map(|line| line["message"].as_str()).collect();
        assert_eq!(components, [Some("a"), Some("c")]);
    }

    /// A JSON line keeps numbers as numbers and quotes text.
    #[test]
    fn json_lines_keep_their_fields() {
        let seen = lines("info", || {
            tracing::info!(target: "node", core = 1u64, name = "a\"b\n", "started {}", 5);
        });
        let line = &seen[0];
        assert_eq!(line["core"], 1);
        assert_eq!(line["name"], "a\"b\n");
        assert_eq!(line["message"], "started 5");
        assert_eq!(
            (line["component"].as_str(), line["level"].as_str()),
            (Some("node"), Some("INFO"))
        );
        assert_eq!(line["node"], 3);
    }

    /// Mistakes in levels are explained.
    #[test]
    fn wrong_levels_are_refused() {
        assert_eq!(filter("rafft=debug").expect_err("typo").fix, "did you mean `raft`?");
        let error = filter("info,raft=loud").expect_err("no such level");
        assert!(error.fix.contains("levels are"), "{error}");
        for trace in ["trace", "info,wal=TRACE"] {
            assert_eq!(filter(trace).expect_err("nobody logs it").fix, "debug is the finest level");
        }
        for typo in ["warning", "inof", "", "info,"] {
            assert!(filter(typo).is_err(), "'{typo}' would switch the log off");
        }
        filter("off").expect("valid");
    }
}
