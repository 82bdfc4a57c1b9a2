//! Receipts: the replies to forwarded writes that one bucket has executed, kept until their senders
//! acknowledge them (`docs/internals/forwarding.md`).
//!
//! The invariant: an executed write that is not acknowledged has a receipt, or a number up to the
//! floor. No key depends on receipts, so they are in no digest, and replicas may differ in them.

use std::collections::VecDeque;

use crate::Reply;
use crate::command::forward_tag::{ForwardTag, Resolution, Resolve};
use crate::planted::{Bug, planted};
use crate::store::sessions::saved::SavedReply;
use crate::values::bytes::take_u64;

/// Milliseconds of log time for which receipts outlive their sender's last write to the bucket.
pub(crate) const RECEIPT_LIFE_MS: u64 = 60_000;
/// Expiries are rounded up to this, so that one clock entry ends many.
const EXPIRY_STEP_MS: u64 = 8_000;
/// Bytes of a bucket's receipts. The longest reply fits twice.
const BYTES_MAX: usize = 32 << 20;
/// What a sender costs beside its receipts.
const SENDER_BYTES: usize = 128;
/// What a receipt costs beside the bytes of its reply.
pub(crate) const RECEIPT_BYTES: usize = 48;

#[derive(Debug)]
struct Receipt {
    number: u64,
    reply: SavedReply,
}

impl Receipt {
    fn bytes(&self) -> usize {
        RECEIPT_BYTES + self.reply.heap_bytes()
    }
}

#[derive(Debug)]
struct Sender {
    name: u64,
    /// In log time.
    expires_at: u64,
    /// By ascending number.
    receipts: VecDeque<Receipt>,
}

impl Sender {
    /// Drops the receipts up to a number, and returns their bytes.
    fn drop_up_to(&mut self, number: u64) -> usize {
        let mut bytes = 0;
        while let Some(receipt) = self.receipts.pop_front_if(|it| it.number <= number) {
            bytes += receipt.bytes();
        }
        if self.receipts.capacity() > 8 * (self.receipts.len() + 2) {
            self.receipts.shrink_to(2 * self.receipts.len());
        }
        bytes
    }

    fn reply(&self, number: u64) -> Option<Reply> {
        let at = self.receipts.binary_search_by_key(&number, |it| it.number).ok()?;
        Some(self.receipts[at].reply.to_reply())
    }
}

/// The receipts of one bucket.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    /// By ascending name. Each has a receipt.
    senders: Vec<Sender>,
    /// The highest number that was dropped without an acknowledgement.
    floor: u64,
    bytes: usize,
    /// No sender expires before this.
    next_expiry: Option<u64>,
}

impl Receipts {
    /// Keeps the reply of a write that was executed at log time `now`.
    pub(crate) fn save(&mut self, tag: ForwardTag, reply: &Reply, now: u64) {
        let expires_at = (now + RECEIPT_LIFE_MS).next_multiple_of(EXPIRY_STEP_MS);
        let at = self.position(tag.sender).unwrap_or_else(|at| {
            self.insert(at, Sender { name: tag.sender, expires_at, receipts: VecDeque::new() });
            at
        });
        let sender = &mut self.senders[at];
        sender.expires_at = expires_at;
        self.bytes -= sender.drop_up_to(tag.acknowledged);
        let receipt = Receipt { number: tag.number, reply: SavedReply::new(reply) };
        self.bytes += receipt.bytes();
        // A write that has waited for a lock comes after later ones.
        let later = sender.receipts.iter().rev().take_while(|it| it.number > tag.number).count();
        sender.receipts.insert(sender.receipts.len() - later, receipt);
        while self.bytes > BYTES_MAX {
            self.drop_oldest();
        }
    }

    /// Applies an [`Op::Resolve`](crate::command::encoding::Op::Resolve).
    pub(crate) fn resolve(&mut self, asked: Resolve) -> Resolution {
        let at = self.position(asked.sender).ok();
        let reply = |number| match at.and_then(|at| self.senders[at].reply(number)) {
            None if number <= self.floor => None,
            reply => Some(reply),
        };
        let replies = asked.numbers.map(reply).collect::<Option<_>>();
        if let Some(at) = at {
            self.drop_up_to(at, asked.acknowledged);
        }
        replies.map_or(Resolution::Forgotten { floor: self.floor }, Resolution::Known)
    }

    /// Records that a write with this number may have been executed without a receipt.
    pub(crate) fn raise_floor(&mut self, number: u64) {
        if !planted(Bug::DroppedReceiptForgotten) {
            self.floor = self.floor.max(number);
        }
    }

    /// The floor, or the highest number that may become it.
    pub(crate) fn highest_number(&self) -> u64 {
        let last = self.senders.iter().filter_map(|sender| sender.receipts.back());
        last.map(|receipt| receipt.number).fold(self.floor, u64::max)
    }

    /// Whether [`Self::expire`] may have receipts to drop.
    pub(crate) fn are_due(&self, now: u64) -> bool {
        self.next_expiry.is_some_and(|at| at < now)
    }

    /// Drops the receipts of senders that have not written for [`RECEIPT_LIFE_MS`].
    pub(crate) fn expire(&mut self, now: u64) {
        if !self.are_due(now) {
            return;
        }
        for at in (0..self.senders.len()).rev() {
            let Sender { expires_at, receipts, .. } = &self.senders[at];
            if let Some(last) = receipts.back().map(|it| it.number).filter(|_| *expires_at < now) {
                self.raise_floor(last);
                self.drop_up_to(at, last);
            }
        }
        self.senders.shrink_to_fit();
        self.next_expiry = self.senders.iter().map(|sender| sender.expires_at).min();
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Where the senders are, for a prefetch.
    pub(crate) const fn address(&self) -> *const u8 {
        self.senders.as_ptr().cast()
    }

    /// Whether the bucket has nothing to store about receipts.
    pub(crate) const fn is_unused(&self) -> bool {
        self.senders.is_empty() && self.floor == 0
    }

    /// The format is described in `docs/internals/checkpoint-format.md`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.floor, self.senders.len() as u64].map(u64::to_le_bytes).as_flattened());
        for Sender { name, expires_at, receipts } in &self.senders {
            let words = [*name, *expires_at, receipts.len() as u64];
            out.extend(words.map(u64::to_le_bytes).as_flattened());
            for Receipt { number, reply } in receipts {
                out.extend(number.to_le_bytes());
                reply.encode(out);
            }
        }
    }

    /// Decodes the table at the front of untrusted bytes.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut table = Self { floor: take_u64(bytes)?, ..Self::default() };
        for _ in 0..take_u64(bytes)? {
            let (name, expires_at, count) = (take_u64(bytes)?, take_u64(bytes)?, take_u64(bytes)?);
            let receipt =
                |_| Some(Receipt { number: take_u64(bytes)?, reply: SavedReply::decode(bytes)? });
            let receipts: VecDeque<_> = (0..count).map(receipt).collect::<Option<_>>()?;
            let is_sorted = receipts.iter().is_sorted_by_key(|it| it.number)
                && table.senders.last().is_none_or(|last| last.name < name);
            if !is_sorted || receipts.is_empty() {
                return None;
            }
            table.insert(table.senders.len(), Sender { name, expires_at, receipts });
        }
        Some(table)
    }

    fn position(&self, name: u64) -> Result<usize, usize> {
        self.senders.binary_search_by_key(&name, |sender| sender.name)
    }

    fn insert(&mut self, at: usize, sender: Sender) {
        self.bytes += SENDER_BYTES + sender.receipts.iter().map(Receipt::bytes).sum::<usize>();
        self.next_expiry = Some(self.next_expiry.unwrap_or(u64::MAX).min(sender.expires_at));
        self.senders.insert(at, sender);
    }

    /// Drops receipts of the sender at this position, and the sender with its last one.
    fn drop_up_to(&mut self, at: usize, number: u64) {
        self.bytes -= self.senders[at].drop_up_to(number);
        if self.senders[at].receipts.is_empty() {
            self.senders.remove(at);
            self.bytes -= SENDER_BYTES;
        }
    }

    /// The lowest number raises the floor the least.
    fn drop_oldest(&mut self) {
        let first = |(at, sender): (usize, &Sender)| Some((sender.receipts.front()?.number, at));
        let oldest = self.senders.iter().enumerate().filter_map(first).min();
        let (number, at) = oldest.expect("a table with bytes has receipts");
        self.raise_floor(number);
        self.drop_up_to(at, number);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use coracle_raft::Term;

    use super::*;

    fn save(table: &mut Receipts, sender: u64, number: u64, acknowledged: u64, now: u64) {
        let tag = ForwardTag { sender, number, acknowledged, term: Term::new(1) };
        table.save(tag, &Reply::Integer(number.cast_signed()), now);
    }

    fn ask(table: &mut Receipts, sender: u64, numbers: Range<u64>) -> Resolution {
        table.resolve(Resolve { sender, numbers, acknowledged: 0 })
    }

    fn known<const N: usize>(replies: [Option<i64>; N]) -> Resolution {
        Resolution::Known(replies.map(|reply| reply.map(Reply::Integer)).into())
    }

    #[test]
    fn receipts_stay_until_their_own_sender_acknowledges_them() {
        let mut table = Receipts::default();
        for (sender, number, acknowledged) in [(7, 3, 0), (7, 1, 0), (5, 2, 1), (7, 4, 1)] {
            save(&mut table, sender, number, acknowledged, 0);
        }
        assert_eq!(ask(&mut table, 7, 1..6), known([None, None, Some(3), Some(4), None]));
        assert_eq!(ask(&mut table, 5, 2..4), known([Some(2), None]));
        for sender in [5, 7] {
            table.resolve(Resolve { sender, numbers: 0..0, acknowledged: 4 });
        }
        assert_eq!((table.bytes(), table.is_unused()), (0, true));
    }

    #[test]
    fn an_expired_receipt_is_not_taken_for_a_write_that_was_never_executed() {
        let mut table = Receipts::default();
        save(&mut table, 1, 10, 0, 0);
        save(&mut table, 2, 5, 0, RECEIPT_LIFE_MS);
        assert!(!table.are_due(RECEIPT_LIFE_MS));
        table.expire(RECEIPT_LIFE_MS + EXPIRY_STEP_MS);
        assert_eq!(ask(&mut table, 1, 10..11), Resolution::Forgotten { floor: 10 });
        assert_eq!(ask(&mut table, 1, 11..12), known([None]));
        assert_eq!(ask(&mut table, 2, 5..6), known([Some(5)]));
        table.expire(3 * RECEIPT_LIFE_MS);
        assert_eq!((table.bytes(), table.are_due(u64::MAX)), (0, false));
    }

    #[test]
    fn a_full_table_drops_its_oldest_receipts() {
        let mut table = Receipts::default();
        let long = Reply::Bulk(vec![0; crate::execute::REPLY_BYTES_MAX]);
        for number in 1..=3 {
            let tag = ForwardTag { sender: number, number, acknowledged: 0, term: Term::new(1) };
            table.save(tag, &long, 0);
            assert!(table.bytes() <= BYTES_MAX);
        }
        assert_eq!(ask(&mut table, 1, 1..2), Resolution::Forgotten { floor: 1 });
        assert!(matches!(ask(&mut table, 2, 2..3), Resolution::Known(it) if it[0].is_some()));
    }

    #[test]
    fn the_bytes_of_a_table_stay_and_cut_ones_are_refused() {
        let mut table = Receipts::default();
        table.raise_floor(2);
        save(&mut table, 7, 3, 0, 0);
        let mut bytes = Vec::new();
        table.encode(&mut bytes);
        let words = [2u64, 1, 7, 64_000, 1, 3].map(u64::to_le_bytes);
        assert_eq!(bytes, [words.as_flattened(), &[1], &3u64.to_le_bytes()].concat());
        let mut copy = Receipts::decode(&mut &bytes[..]).unwrap();
        assert_eq!((copy.bytes(), ask(&mut copy, 7, 3..4)), (table.bytes(), known([Some(3)])));
        assert!((0..bytes.len()).all(|len| Receipts::decode(&mut &bytes[..len]).is_none()));
    }
}
