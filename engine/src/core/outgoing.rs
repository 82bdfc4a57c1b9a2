//! Queues for what a core hands to its driver with the next drain.
//!
//! Not here: the outcomes of commands, which the core routes first (`request::Outbox`).

use coracle_raft::{BatchSeq, GroupId, LoadRange, Message};

use crate::api::peer::PeerMessage;
use crate::api::signal::Signal;
use crate::group::signal_queue::SignalQueue;
use crate::{ClusterMap, CoreAddr, Divergence, Document, Effects, RepairNews, StoredDocument};

/// Messages, read requests and events that were produced since the last drain.
pub(super) struct Outgoing {
    sends: Vec<(CoreAddr, PeerMessage)>,
    signals: SignalQueue,
    loads: Vec<(GroupId, LoadRange)>,
    repairs: Vec<RepairNews>,
    divergences: Vec<Divergence>,
    released: Vec<(GroupId, BatchSeq)>,
    /// One test in each drain covers all of these.
    rare: Option<Box<Rare>>,
}

/// The fields of [`Effects`] that few drains have.
#[derive(Default)]
pub(super) struct Rare {
    pub(super) rebuilt: usize,
    pub(super) policy_decision: Option<String>,
    pub(super) has_failover_news: bool,
    pub(super) has_split: bool,
    pub(super) documents: Vec<(Document, StoredDocument)>,
}

impl Outgoing {
    /// `divergences` are those that recovery found in the log.
    pub(super) const fn new(divergences: Vec<Divergence>) -> Self {
        Self {
            sends: Vec::new(),
            signals: SignalQueue::new(),
            loads: Vec::new(),
            repairs: Vec::new(),
            divergences,
            released: Vec::new(),
            rare: None,
        }
    }

    pub(super) fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    #[inline]
    pub(super) fn send(&mut self, to: CoreAddr, message: PeerMessage) {
        self.sends.push((to, message));
    }

    /// Sends a copy of `message` to each of `cores`.
    pub(super) fn broadcast(
        &mut self,
        cores: impl IntoIterator<Item = CoreAddr>,
        message: &PeerMessage,
    ) {
        self.sends.extend(cores.into_iter().map(|to| (to, message.clone())));
    }

    /// Sends a Raft message, as a signal if it has that form.
    #[inline]
    pub(super) fn send_raft(&mut self, map: &ClusterMap, group: GroupId, message: Message) {
        self.signals.send(map, group, message, &mut self.sends);
    }

    #[inline]
    pub(super) fn signal(&mut self, to: CoreAddr, signal: Signal) {
        self.signals.push(to, signal);
    }

    /// The queue of signals, for groups and read rounds.
    #[inline]
    pub(super) const fn signals(&mut self) -> &mut SignalQueue {
        &mut self.signals
    }

    /// Asks the driver to read log entries from the disk.
    pub(super) fn load(&mut self, group: GroupId, range: LoadRange) {
        self.loads.push((group, range));
    }

    pub(super) fn report_repair(&mut self, news: RepairNews) {
        self.repairs.push(news);
    }

    /// The queue of divergences, for a group that compares digests.
    pub(super) const fn divergences(&mut self) -> &mut Vec<Divergence> {
        &mut self.divergences
    }

    /// Tells the driver that a group needs no state records from before `batch`.
    pub(super) fn release(&mut self, group: GroupId, batch: BatchSeq) {
        self.released.push((group, batch));
    }

    /// Drops the loads and releases of a deleted replica, which must not reach its successor.
    pub(super) fn forget(&mut self, id: GroupId) {
        self.loads.retain(|(group, _)| *group != id);
        self.released.retain(|&(group, _)| group != id);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.sends.is_empty()
            && self.rare.is_none()
            && !self.signals.has_any()
            && self.released.is_empty()
            && self.divergences.is_empty()
            && self.repairs.is_empty()
            && self.loads.is_empty()
    }

    /// Empties all queues into `effects`.
    pub(super) fn hand_out(&mut self, effects: &mut Effects) {
        hand_over(&mut self.released, &mut effects.released);
        hand_over(&mut self.repairs, &mut effects.repairs);
        hand_over(&mut self.loads, &mut effects.loads);
        hand_over(&mut self.sends, &mut effects.sends);
        self.signals.flush(&mut effects.sends);
        hand_over(&mut self.divergences, &mut effects.divergences);
        if let Some(mut rare) = self.rare.take() {
            effects.rebuilt += rare.rebuilt;
            effects.policy_decision = rare.policy_decision.or(effects.policy_decision.take());
            effects.has_failover_news |= rare.has_failover_news;
            effects.has_split |= rare.has_split;
            effects.documents.append(&mut rare.documents);
        }
    }
}

/// As [`Vec::append`], for effects that few drains have.
#[inline]
pub(super) fn hand_over<T>(from: &mut Vec<T>, effects: &mut Vec<T>) {
    if !from.is_empty() {
        effects.append(from);
    }
}
