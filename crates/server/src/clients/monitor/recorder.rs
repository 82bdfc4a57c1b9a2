//! Records the commands of this core's clients for the cores that poll it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::{Duration, Instant, SystemTime};

use coracle_engine::command::Spec;
use coracle_engine::{CoreAddr, PeerMessage};

use super::frame::Frame;
use crate::broadcast::push_string;
use crate::clients::state::ClientState;
use crate::command_text::{is_monitored, write_arguments};

/// Recording for a core ends so long after its last poll.
const INTEREST: Duration = Duration::from_secs(3);
/// The length of the start of a line, by which lines sort: `+1700000000.000000`.
pub(super) const TIME_BYTES: usize = 18;

/// The lines that no poll has fetched yet.
#[derive(Default)]
pub(crate) struct Recorder {
    buffers: BTreeMap<CoreAddr, Buffer>,
    /// A longer buffer takes no further line.
    buffer_bytes_max: usize,
    /// The time of the last line. It never falls, so that sorting keeps a connection's order.
    time: Duration,
    line: Vec<u8>,
}

struct Buffer {
    /// The last poll, and when it came.
    round: u64,
    polled: Instant,
    lines: Vec<u8>,
    dropped: u64,
}

impl Recorder {
    /// Whether any core has monitors.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        !self.buffers.is_empty()
    }

    /// Records an authorized command. `args` may be only the first of `count`.
    #[cold]
    pub(crate) fn command(
        &mut self,
        client: &ClientState,
        spec: &Spec,
        args: &[&[u8]],
        count: usize,
    ) {
        if is_monitored(spec, args) {
            let database = client.transaction.caller(client.caller()).selection.database();
            self.record(|line| {
                // Writing to a vector cannot fail.
                let _ = write!(line, "[{} {}]", database.get(), client.peer);
                write_arguments(spec, args, count, line);
            });
        }
    }

    /// Records the [calls](crate::command_text::ScriptTrace) of a script that has taken effect.
    pub(crate) fn script(&mut self, trace: &[u8]) {
        for call in trace.split(|&byte| byte == b'\n').filter(|call| !call.is_empty()) {
            self.record(|line| line.extend_from_slice(call));
        }
    }

    /// Answers a poll.
    pub(super) fn answer(&mut self, from: CoreAddr, round: u64) -> PeerMessage {
        let next = Buffer { round, polled: Instant::now(), lines: Vec::new(), dropped: 0 };
        let last = self.buffers.insert(from, next).map(|it| (it.round, it.dropped, it.lines));
        let (previous, dropped, lines) = last.unwrap_or_default();
        Frame::Lines { round, previous, dropped, lines: &lines }.encode()
    }

    pub(super) fn tick(&mut self, buffer_bytes_max: usize) {
        self.buffer_bytes_max = buffer_bytes_max;
        self.buffers.retain(|_, buffer| buffer.polled.elapsed() < INTEREST);
    }

    pub(super) fn bytes(&self) -> usize {
        self.buffers.values().map(|buffer| buffer.lines.capacity()).sum()
    }

    /// Encodes a line with the current time. `write` appends the rest.
    pub(super) fn format(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> &[u8] {
        self.time = self.time.max(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        self.line.clear();
        // Writing to a vector cannot fail.
        let _ = write!(self.line, "+{:010}.{:06} ", self.time.as_secs(), self.time.subsec_micros());
        write(&mut self.line);
        self.line.extend_from_slice(b"\r\n");
        &self.line
    }

    fn record(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let max = self.buffer_bytes_max;
        if self.buffers.values().any(|buffer| buffer.lines.len() <= max) {
            self.format(write);
        }
        for buffer in self.buffers.values_mut() {
            match buffer.lines.len() <= max {
                true => push_string(&self.line, &mut buffer.lines),
                false => buffer.dropped += 1,
            }
        }
    }
}
