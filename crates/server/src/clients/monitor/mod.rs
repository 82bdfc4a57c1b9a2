//! `MONITOR` for the whole cluster.
//!
//! A core with monitors polls every core once per tick, in numbered rounds, and gives its monitors
//! the answers in the order of their times. Nobody waits for a monitor: a full buffer drops lines
//! and counts them, and a monitor that falls behind is closed.
//!
//! Not here: the text of a line (`command_text`).

mod delivery;
mod frame;
mod recorder;

use std::collections::BTreeMap;
use std::rc::Rc;

use coracle_engine::{CoreAddr, PeerMessage, Reply, Token};

use self::frame::Frame;
use self::recorder::{Recorder, TIME_BYTES};
use super::connection::Connection;
use super::output::pushes::{Backlog, Piece};
use crate::broadcast::{push_string, strings};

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
        connection.replies.note_publication();
        self.open.insert(connection.slot(), Monitor { since: self.round + 1, unanswered });
    }

    /// Takes a message of a core if it concerns monitors. Returns whether it does.
    pub(crate) fn receive(&mut self, from: CoreAddr, message: &PeerMessage) -> bool {
        match Frame::decode(message) {
            Some(Frame::Poll { round }) => {
                self.sends.push((from, self.recorder.answer(from, round)));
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

    pub(crate) fn has_sends(&self) -> bool {
        !self.sends.is_empty()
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
