//! What the core of a client tells a leader about a hold (`docs/internals/holds.md`).

use crate::SlotId;

/// All but the first are final. Their order gives their codes in messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Verdict {
    /// The reply is under way, or the client has not acknowledged it.
    Keep,
    Delivered,
    /// The reply has not left, and never will.
    Unsent,
    /// Nobody can know whether the client has its elements.
    Abandoned,
}

/// A hold by the slot of its queue and its number. In a question the verdict means nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) struct Judged {
    pub(in crate::core) slot: SlotId,
    pub(in crate::core) number: u64,
    pub(in crate::core) verdict: Verdict,
}

/// Two words for each: the code of the verdict above the 16 bits of the slot, and the number.
pub(super) fn encode(holds: &[Judged]) -> Vec<u64> {
    let words = |it: &Judged| [(it.verdict as u64) << 16 | u64::from(it.slot.get()), it.number];
    holds.iter().flat_map(words).collect()
}

pub(super) fn parse(words: &[u64]) -> Option<Vec<Judged>> {
    let all = [Verdict::Keep, Verdict::Delivered, Verdict::Unsent, Verdict::Abandoned];
    let (pairs, []) = words.as_chunks() else { return None };
    let parse = |&[word, number]: &[u64; 2]| {
        let verdict = *all.get(usize::try_from(word >> 16).ok()?)?;
        Some(Judged { slot: SlotId::new(word as u16)?, number, verdict })
    };
    pairs.iter().map(parse).collect()
}
