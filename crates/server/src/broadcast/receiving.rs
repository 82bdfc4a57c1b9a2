//! A core as the receiver of streams: frames become events, and answers acknowledgements.

use std::collections::VecDeque;

use coracle_engine::CoreAddr;
use coracle_raft::Payload;

use super::frame::Frame;
use super::siblings::Open;
use super::{Broadcast, EACH_BYTES, Event, Item, Peer};

/// Answers are sent as soon as they have this many bytes, so that they fit into a peer frame.
const ANSWERS_BYTES_MAX: usize = 1 << 20;

/// A core as a sender.
#[derive(Default)]
pub(super) struct Sender {
    pub(super) epoch: u64,
    /// The position of its next item.
    pub(super) next: u64,
    /// The items before that one that siblings have not answered, and how many each of those owes.
    pub(super) open: VecDeque<Open>,
    pub(super) owed: Vec<usize>,
    /// One of its probes has arrived.
    pub(super) is_heard: bool,
    /// Frames that wait for their turn. Its limit on unfinished items bounds them.
    pub(super) inbox: VecDeque<Payload>,
    pub(super) owes_ack: bool,
    answers: Vec<(u64, Vec<u8>)>,
    answer_bytes: usize,
}

impl<W> Broadcast<W> {
    /// Handles waiting frames up to the next event.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        self.loop_back();
        while let Some(from) = self.turns.pop_front() {
            let sender = &mut self.peers.get_mut(&from).expect("only peers have turns").sender;
            let frame = sender.inbox.pop_front().expect("a turn is for a frame");
            if !sender.inbox.is_empty() {
                self.turns.push_back(from);
            }
            if let Some(event) = self.handle_stream(from, frame) {
                return Some(event);
            }
        }
        None
    }

    /// Ends the work on an item. An answer that is not empty goes to its sender.
    pub(crate) fn answer(&mut self, item: &Item, answer: Vec<u8>) {
        let Some(Peer { sender, .. }) = self.peers.get_mut(&item.via) else { return };
        let position = sender.next;
        sender.next += 1;
        if sender.open.back().is_some_and(|it| it.position == position) {
            return self.answer_open(item.via, position, answer);
        }
        sender.owes_ack = true;
        if !answer.is_empty() {
            sender.add_answer(position, answer);
            self.sends.extend(sender.take_full_ack().map(|ack| (item.via, ack)));
        }
    }

    /// Acknowledges what was handled since the last call.
    pub(crate) fn acknowledge(&mut self) {
        for (&core, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.sender.owes_ack) {
            self.sends.push((core, peer.sender.take_ack()));
        }
        self.loop_back();
    }

    /// Handles a frame about the stream of `from`.
    fn handle_stream(&mut self, from: CoreAddr, payload: Payload) -> Option<Event> {
        let own_end = self.end();
        let Peer { receiver, sender, is_source, .. } = self.peers.get_mut(&from)?;
        let (epoch, frame) = Frame::decode(payload.bytes())?;
        if sender.epoch != epoch {
            *sender =
                Sender { epoch, inbox: std::mem::take(&mut sender.inbox), ..Sender::default() };
            sender.is_heard = from == self.me;
        }
        match frame {
            Frame::Pass { .. } if from.node != self.me.node => {}
            Frame::Pass { from, body: [] } => return Some(Event::Loss(from)),
            Frame::Pass { from: sender, body } => {
                let body_bytes = body.len();
                return Some(Event::Item(Item {
                    from: sender,
                    via: from,
                    frame: payload,
                    body_bytes,
                }));
            }
            // The sender has another layout, and takes this core for its relay.
            Frame::Item { .. } | Frame::Resume { .. } if !*is_source && from != self.me => {}
            Frame::Item { position, .. } if position != sender.next => {}
            Frame::Item { body: [], .. } => {
                (sender.next, sender.owes_ack) = (sender.next + 1, true);
            }
            Frame::Item { body, .. } => {
                let body_bytes = body.len();
                self.pass_item(from, body);
                return Some(Event::Item(Item { from, via: from, frame: payload, body_bytes }));
            }
            Frame::Probe { round, end, is_starting } => {
                sender.is_heard = true;
                if self.is_starting {
                    sender.next = sender.next.max(end);
                }
                self.sends.push((from, sender.take_ack()));
                // More items would only pile up at a sibling that does not answer.
                if sender.next < end && sender.open.is_empty() {
                    let want = Frame::Want { round, next: sender.next };
                    self.sends.push((from, want.encode(epoch)));
                }
                if is_starting {
                    let probe =
                        Frame::Probe { round: receiver.round, end: own_end, is_starting: false };
                    self.sends.push((from, probe.encode(self.epoch)));
                }
            }
            Frame::Resume { from: position, lost_end } => {
                let is_loss = sender.next < lost_end;
                (sender.next, sender.owes_ack) = (sender.next.max(position), true);
                if is_loss {
                    self.pass_loss(from);
                }
                return is_loss.then_some(Event::Loss(from));
            }
            Frame::Ack { .. } | Frame::Want { .. } => {}
        }
        None
    }
}

impl Sender {
    pub(super) fn add_answer(&mut self, position: u64, answer: Vec<u8>) {
        self.answer_bytes += answer.len() + EACH_BYTES;
        self.answers.push((position, answer));
    }

    /// An acknowledgement, if no further answer may join it.
    pub(super) fn take_full_ack(&mut self) -> Option<Payload> {
        (self.answer_bytes >= ANSWERS_BYTES_MAX).then(|| self.take_ack())
    }

    fn take_ack(&mut self) -> Payload {
        let answers = self.answers.iter().map(|(position, answer)| (*position, &answer[..]));
        let next = self.open.front().map_or(self.next, |it| it.position);
        let ack = Frame::Ack { next, answers: answers.collect() }.encode(self.epoch);
        self.answers.clear();
        (self.owes_ack, self.answer_bytes) = (false, 0);
        ack
    }
}
