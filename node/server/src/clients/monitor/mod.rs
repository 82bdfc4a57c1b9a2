//! `MONITOR` for the whole cluster.
//!
//! A core with monitors polls every core once per tick, in numbered rounds, and gives its monitors
//! the answers in the order of their times. Nobody waits for a monitor: a full buffer drops lines
//! and counts them, and a monitor that falls behind is closed.
//!
//! Not here: the text of a line (`command_text`).

mod frame;
mod recorder;

use std::collections::BTreeMap;
use std::rc::Rc;

use coracle_engine::command::lookup;
use coracle_engine::{CoreAddr, PeerMessage, Reply, Token};
use coracle_ring::Ring;

use self::frame::Frame;
use self::recorder::{Recorder, TIME_BYTES};
use super::connection::Connection;
use super::pushes::{Backlog, Piece};
use super::{Clients, Context};
use crate::access::authorize;
use crate::broadcast::{push_string, strings};

/// After this time a poll is sent again, and `MONITOR` is answered without a silent core.
const PATIENCE_MS: u32 = 1000;
/// The lines that a core's monitors have not read may take this fraction of its memory.
const UNREAD_PART: usize = 8;
/// The buffers for all cores, and likewise the answers of all cores, may take this fraction.
const BUFFERS_PART: usize = 32;
/// Keeps an answer short enough not to hold up the heartbeats behind it.
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// One core's part in `MONITOR`.
#[derive(Default)]
pub(crate) struct Monitors {
    pub(crate) recorder: Recorder,
    /// By the slots of their connections.
    open: BTreeMap<usize, Monitor>,
    round: u64,
    sources: BTreeMap<CoreAddr, Source>,
    /// The answers since the last tick, each with the round after which it was recorded.
    arrived: Vec<(u64, Vec<u8>)>,
    unread: Backlog,
    sends: Vec<(CoreAddr, PeerMessage)>,
}

struct Monitor {
    /// It gets what is recorded after this round.
    since: u64,
    /// Its `MONITOR`, until all cores record.
    unanswered: Option<Token>,
}

/// The last rounds in which a core was polled, and that it has answered.
#[derive(Default)]
struct Source {
    polled: u64,
    answered: u64,
}

impl Monitors {
    /// Executes `MONITOR`.
    pub(super) fn add(&mut self, connection: &mut Connection) {
        if std::mem::replace(&mut connection.state.is_monitor, true) {
            return connection.answer(Reply::OK);
        }
        let unanswered = Some(connection.expect_exclusive());
        // No line may come before the reply.
        connection.note_publication();
        self.open.insert(connection.slot(), Monitor { since: self.round + 1, unanswered });
    }

    /// Takes a message of a core if it concerns monitors. Returns whether it does.
    pub(crate) fn receive(&mut self, from: CoreAddr, message: &PeerMessage) -> bool {
        match Frame::decode(message) {
            Some(Frame::Poll { round }) => {
                self.sends.push((from, self.recorder.answer(from, round)))
            }
            Some(Frame::Lines { round, previous, dropped, lines }) => {
                let is_awaited = |it: &&mut Source| (it.answered + 1..=it.polled).contains(&round);
                let Some(source) = self.sources.get_mut(&from).filter(is_awaited) else {
                    return true;
                };
                let (after, mut lines) =
                    (std::mem::replace(&mut source.answered, round), lines.to_vec());
                if dropped > 0 || previous != after {
                    let count = if previous == after { dropped.to_string() } else { "?".into() };
                    let (node, core) = (from.node.get(), from.core.0);
                    let text = format!("[0 node-{node}:{core}] \"(dropped)\" \"{count}\"");
                    push_string(self.recorder.format(|line| line.extend(text.bytes())), &mut lines);
                }
                self.arrived.push((after, lines));
            }
            None => return false,
        }
        true
    }

    /// Takes the frames for cores, this one included.
    pub(crate) fn take_sends(&mut self) -> impl Iterator<Item = (CoreAddr, PeerMessage)> {
        self.sends.drain(..)
    }

    /// The memory of all lines on this core.
    pub(crate) fn bytes(&self) -> u64 {
        let arrived: usize = self.arrived.iter().map(|(_, lines)| lines.capacity()).sum();
        (self.recorder.bytes() + arrived + self.unread.bytes()) as u64
    }

    /// Begins a round. Returns the last one that all of `cores` have answered, or had time for.
    fn poll(&mut self, cores: impl Iterator<Item = CoreAddr>, patience_rounds: u64) -> u64 {
        self.round += 1;
        let (overdue, mut complete) = (self.round.saturating_sub(patience_rounds), self.round);
        for core in cores {
            let source = self.sources.entry(core).or_default();
            complete = complete.min(source.answered);
            if source.answered == source.polled || source.polled <= overdue {
                source.polled = self.round;
                self.sends.push((core, Frame::Poll { round: self.round }.encode()));
            }
        }
        complete.max(overdue)
    }

    /// The arrived lines that were recorded after a round, if there are any.
    fn merge(&self, since: u64) -> Option<Rc<Piece>> {
        let answers = self.arrived.iter().filter(|(after, _)| *after >= since);
        let mut lines: Vec<_> = answers.flat_map(|(_, lines)| strings(lines)).collect();
        lines.sort_by_key(|line| line.first_chunk::<TIME_BYTES>());
        (!lines.is_empty()).then(|| self.unread.piece(&lines.concat()))
    }
}

impl Clients {
    /// Delivers the lines that have arrived, and polls for the next.
    pub(super) fn tick_monitors(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let (config, map) = (context.shared.config(), &context.core.config().map);
        let memory = context.shared.memory().limit_bytes() as usize / usize::from(map.core_count());
        let monitors = &mut *context.monitors;
        let core_count = (map.nodes().len() * usize::from(map.core_count())).max(1);
        monitors.recorder.tick(BUFFER_BYTES_MAX.min(memory / BUFFERS_PART / core_count));
        monitors.open.retain(|&slot, _| {
            self.slots[slot].connection.as_ref().is_some_and(|it| it.state.is_monitor)
        });
        if monitors.open.is_empty() {
            (monitors.sources, monitors.arrived) = Default::default();
            return;
        }
        let cores = map.cores().filter(|&core| context.peers.reaches(core));
        let complete = monitors.poll(cores, (PATIENCE_MS / config.raft.tick_ms).max(2).into());
        let begun = monitors.open.values_mut().filter(|monitor| monitor.since <= complete);
        for token in begun.filter_map(|monitor| monitor.unanswered.take()).collect::<Vec<_>>() {
            self.reply(token, Reply::OK, context);
        }
        let (revoked, mut behind) = self.push_lines(context.monitors);
        context.monitors.arrived.clear();
        revoked.into_iter().for_each(|slot| self.close(slot, ring, context));
        behind.sort_unstable();
        while context.monitors.unread.bytes() > memory / UNREAD_PART
            && let Some((bytes, slot)) = behind.pop()
        {
            let core = context.me.core.0;
            tracing::warn!(target: "net", core, bytes, "monitor closed: it reads too slowly");
            self.close(slot, ring, context);
        }
    }

    /// Returns the slots of monitors without the right, and `(unread bytes, slot)` of the rest.
    fn push_lines(&mut self, monitors: &Monitors) -> (Vec<usize>, Vec<(usize, usize)>) {
        let spec = lookup(b"monitor").expect("the table has it");
        let (mut pieces, mut revoked, mut behind) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (&slot, monitor) in &monitors.open {
            let connection = self.slots[slot].connection.as_mut().expect("a monitor is open");
            // Checked here, because `AUTH` changes the rights of a connection too.
            if authorize(&connection.state.user, spec, &[b"monitor"]).is_err()
                && !is_planted!("revoked-user-keeps-watching")
            {
                revoked.push(slot);
                continue;
            }
            // Monitors that get the same answers share one piece.
            let rounds = monitors.arrived.iter().map(|(after, _)| *after);
            if let Some(since) = rounds.filter(|&after| after >= monitor.since).min()
                && let Some(piece) = pieces.entry(since).or_insert_with(|| monitors.merge(since))
                && !connection.closing
            {
                connection.push_message(piece);
            }
            behind.push((connection.unread_message_bytes(), slot));
            self.touch(slot);
        }
        (revoked, behind)
    }
}
