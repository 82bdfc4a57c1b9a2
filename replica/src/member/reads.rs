//! Linearizable reads with ReadIndex (thesis §6.4). Reads and read index requests take their
//! numbers from one counter: a read index serves all reads with lower numbers.

use std::collections::VecDeque;

use coracle_raft::{LogIndex, ReadState};

use super::context::Context;
use crate::error::Error;
use crate::request::Caller;

#[derive(Default)]
pub(super) struct Reads {
    unconfirmed: VecDeque<(u64, Caller<()>)>,
    confirmed: VecDeque<(LogIndex, Caller<()>)>,
    /// Number of the newest read index request; 0 if another one is needed.
    asked: u64,
    was_refused: bool,
}

impl Reads {
    pub(super) fn push(&mut self, caller: Caller<()>, context: &mut Context) {
        self.unconfirmed.push_back((context.next_call().number, caller));
    }

    /// Requests a read index if reads need one, or if `wants_round`: the request makes the leader
    /// send heartbeats.
    pub(super) fn ask(&mut self, wants_round: bool, context: &mut Context) {
        let is_needed = self.unconfirmed.back().is_some_and(|(number, _)| *number > self.asked);
        let is_reachable = |id| id == context.raft.node() || context.network.is_connected(id);
        if (is_needed || wants_round) && context.raft.leader().is_some_and(is_reachable) {
            self.asked = context.next_call().number;
            context.raft.read_index(self.asked);
        }
    }

    pub(super) fn handle_index(&mut self, state: ReadState) {
        let Some(index) = state.index else {
            self.was_refused = true;
            return;
        };
        while let Some((_, caller)) = self.unconfirmed.pop_front_if(|read| read.0 < state.context) {
            self.confirmed.push_back((index, caller));
        }
    }

    pub(super) fn serve(&mut self, applied: LogIndex) {
        while let Some((_, caller)) = self.confirmed.pop_front_if(|read| read.0 <= applied) {
            caller.answer(Ok(()));
        }
    }

    pub(super) fn tick(&mut self, context: &Context) {
        if std::mem::take(&mut self.was_refused) {
            self.asked = 0;
        }
        expire(&mut self.unconfirmed, context);
        expire(&mut self.confirmed, context);
    }
}

fn expire<T>(reads: &mut VecDeque<(T, Caller<()>)>, context: &Context) {
    while let Some((_, caller)) = reads.pop_front_if(|read| read.1.deadline <= context.now) {
        caller.answer(Err(Error::Unavailable));
    }
}
