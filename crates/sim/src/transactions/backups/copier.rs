//! The state of one client that makes backups.

use std::collections::BTreeMap;

use coracle_engine::Reply;
use coracle_engine::backup::{ViewHead, Words};

use super::pass::{Parts, Pass};
use crate::queue::Micros;
use crate::rng::Rng;

/// One client.
pub(in crate::transactions) struct Copier {
    pub(super) rng: Rng,
    pub(super) parts: Parts,
    pub(super) stage: Stage,
    pub(super) round: Round,
    /// Mean time between the commands of this attempt; 0 if each round is sent at once.
    pub(super) delay: Micros,
    /// Backups that it has completed.
    pub(super) backups: u64,
}

/// What the commands of a round are for.
pub(super) enum Stage {
    /// Nothing follows from their replies.
    Resting,
    Opening,
    Probing,
    Marking,
    /// Has the time of the first mark, and the replies to all.
    Sealing(u64, Vec<Reply>),
    /// Has the views and the times of a cut, whose undecided transactions are asked about.
    Settling(Vec<ViewHead>, (u64, u64)),
    /// Has the times of the cut, if the views are those of one.
    Reading(Pass, Option<(u64, u64)>),
}

/// Commands whose replies are needed for the next step.
#[derive(Default)]
pub(super) struct Round {
    pub(super) commands: Vec<Words>,
    /// Positions of those that were sent last.
    pub(super) sent: std::ops::Range<usize>,
    pub(super) replies: BTreeMap<usize, Reply>,
    pub(super) call_ns: u64,
    pub(super) return_ns: u64,
}

impl Copier {
    pub(in crate::transactions) fn is_waiting(&self) -> bool {
        self.round.replies.len() < self.round.sent.end
    }

    pub(super) fn begin(&mut self, stage: Stage, commands: Vec<Words>) {
        (self.stage, self.round) = (stage, Round { commands, ..Round::default() });
    }
}
