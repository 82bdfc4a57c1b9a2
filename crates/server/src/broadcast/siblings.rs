//! A core that receives a stream for its node passes the items on to the siblings that need them,
//! and acknowledges each when those have. Nothing is lost between the cores of a node.

use std::collections::VecDeque;
use std::sync::Arc;

use coracle_engine::{CoreAddr, CoreId};

use super::frame::Frame;
use super::{Broadcast, Filter};

/// The channel of an item by its body, if only subscribers of that need it.
pub(crate) type ChannelOf = fn(&[u8]) -> Option<&[u8]>;

/// The other cores of the node.
pub(crate) struct Siblings {
    pub(super) filter: Arc<Filter>,
    channel_of: ChannelOf,
    /// By the number of the core.
    passed: Vec<Passed>,
    #[cfg(test)]
    pub(super) planted: Option<super::tests::Bug>,
}

/// The items that a sibling has got.
#[derive(Clone, Default)]
struct Passed {
    acked: u64,
    /// The later ones: the sender, epoch and position of each.
    open: VecDeque<(CoreAddr, u64, u64)>,
}

/// An item that has gone to siblings.
pub(super) struct Open {
    pub(super) position: u64,
    /// The cores that have not answered, this one included.
    missing: usize,
    answers: Vec<Vec<u8>>,
}

impl Siblings {
    pub(crate) fn new(filter: Arc<Filter>, channel_of: ChannelOf) -> Self {
        let passed = vec![Passed::default(); filter.core_count()];
        Self {
            filter,
            channel_of,
            passed,
            #[cfg(test)]
            planted: None,
        }
    }
}

impl<W> Broadcast<W> {
    /// Passes on the next item of a stream.
    pub(super) fn pass_item(&mut self, from: CoreAddr, body: &[u8]) {
        #[cfg(test)]
        let planted = self.siblings.planted;
        let Siblings { filter, channel_of, passed, .. } = &mut self.siblings;
        if passed.len() == 1 {
            return;
        }
        let sender = &mut self.peers.get_mut(&from).expect("it has sent the item").sender;
        let (matches, mut frame, mut missing) =
            (channel_of(body).map(|it| filter.matcher(it)), None, 1);
        sender.owed.resize(passed.len(), 0);
        for core in (0..passed.len()).filter(|&core| core != usize::from(self.me.core.0)) {
            // Whoever subscribes there now may still get an earlier item, and must not see a gap.
            let is_behind = sender.owed[core] > 0;
            #[cfg(test)]
            let is_behind = is_behind && planted != Some(super::tests::Bug::FilterLeavesGap);
            if is_behind || matches.as_ref().is_none_or(|matches| matches(core)) {
                let frame =
                    frame.get_or_insert_with(|| Frame::Pass { from, body }.encode(self.epoch));
                self.sends.push((CoreAddr { core: CoreId(core as u16), ..self.me }, frame.clone()));
                passed[core].open.push_back((from, sender.epoch, sender.next));
                (sender.owed[core], missing) = (sender.owed[core] + 1, missing + 1);
            }
        }
        #[cfg(test)]
        if planted == Some(super::tests::Bug::NodeAcknowledgesEarly) {
            return;
        }
        if missing > 1 {
            sender.open.push_back(Open { position: sender.next, missing, answers: Vec::new() });
        }
    }

    /// Tells all siblings that messages of a stream were missed.
    pub(super) fn pass_loss(&mut self, from: CoreAddr) {
        let frame = Frame::Pass { from, body: &[] }.encode(self.epoch);
        let siblings = self.peers.keys().filter(|it| it.node == self.me.node && **it != self.me);
        self.sends.extend(siblings.map(|&to| (to, frame.clone())));
    }

    /// A sibling is done with the first `next` items that it has got from this core.
    pub(super) fn handle_sibling_ack(&mut self, core: CoreId, next: u64, answers: &[(u64, &[u8])]) {
        let (core, mut answers) = (usize::from(core.0), answers.iter().peekable());
        for number in std::mem::replace(&mut self.siblings.passed[core].acked, next)..next {
            let open = self.siblings.passed[core].open.pop_front();
            let (from, epoch, position) = open.expect("a sibling answers only what it has got");
            let answer = answers.next_if(|it| it.0 == number).map_or(&[][..], |it| it.1);
            let sender = self.peers.get_mut(&from).map(|peer| &mut peer.sender);
            if let Some(owed) =
                sender.filter(|it| it.epoch == epoch).and_then(|it| it.owed.get_mut(core))
            {
                *owed = owed.saturating_sub(1);
                self.answer_open(from, position, answer.to_vec());
            }
        }
    }

    /// Takes a core's answer to an item that was passed on, and ends those that all have answered.
    pub(super) fn answer_open(&mut self, from: CoreAddr, position: u64, answer: Vec<u8>) {
        let sender = &mut self.peers.get_mut(&from).expect("the caller has seen it").sender;
        let Ok(at) = sender.open.binary_search_by_key(&position, |it| it.position) else { return };
        sender.open[at].missing -= 1;
        sender.open[at].answers.extend(Some(answer).filter(|it| !it.is_empty()));
        while let Some(done) = sender.open.front_mut().filter(|it| it.missing == 0) {
            let position = done.position;
            for answer in std::mem::take(&mut done.answers) {
                sender.add_answer(position, answer);
                self.sends.extend(sender.take_full_ack().map(|ack| (from, ack)));
            }
            sender.open.pop_front();
            sender.owes_ack = true;
        }
    }
}
