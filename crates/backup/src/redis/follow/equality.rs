//! When a value of the server and one of the cluster count as equal.
//!
//! Both keep keys and fields whose time has passed, and only the cluster shows them.

use std::collections::{BTreeMap, BTreeSet};

use coracle_rdb::{Stream, Value};

/// How far a time may be off that was computed from a duration.
const TIME_ERROR_MS: u64 = 1000;

/// What can be compared.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    /// Whether the server is of version 7 or later: it has `PEXPIRETIME` and counters of streams.
    pub(super) tells_times: bool,
    pub(super) has_field_times: bool,
    /// Consumer groups differ until the cut-over has copied them.
    pub(super) compares_groups: bool,
    /// The server's time when it was read.
    pub(super) now_ms: u64,
}

impl Terms {
    /// How far the expiry of a key may be off.
    pub(super) const fn time_error_ms(&self) -> u64 {
        if self.tells_times { 0 } else { TIME_ERROR_MS }
    }
}

pub(super) fn are_equal(theirs: &Value, ours: &Value, terms: &Terms) -> bool {
    fn living<'a, T: Ord>(fields: &'a [T], times: &[u64], now_ms: u64) -> BTreeSet<(&'a T, u64)> {
        let times = times.iter().copied().chain(std::iter::repeat(0));
        fields.iter().zip(times).filter(|&(_, at)| at == 0 || at > now_ms).collect()
    }
    fn by_name(members: &[(Vec<u8>, f64)]) -> BTreeMap<&[u8], f64> {
        members.iter().map(|(name, score)| (&name[..], *score)).collect()
    }
    match (theirs, ours) {
        (Value::String(theirs), Value::String(ours)) => {
            theirs == ours || registers(theirs).is_some_and(|it| Some(it) == registers(ours))
        }
        (Value::Hash(fields, times), Value::Hash(our_fields, our_times)) => {
            living(fields, times, terms.now_ms) == living(our_fields, our_times, terms.now_ms)
        }
        (Value::Set(theirs), Value::Set(ours)) => {
            BTreeSet::from_iter(theirs) == BTreeSet::from_iter(ours)
        }
        (Value::SortedSet(theirs), Value::SortedSet(ours)) => by_name(theirs) == by_name(ours),
        (Value::Stream(theirs), Value::Stream(ours)) => {
            (&theirs.entries, theirs.head.last_id) == (&ours.entries, ours.head.last_id)
                && (!terms.tells_times || theirs.head == ours.head)
                && (!terms.compares_groups || are_equal_groups(theirs, ours))
        }
        (theirs, ours) => theirs == ours,
    }
}

/// The count from which `XINFO` estimates a lag is left out: Coracle corrects one that is too high.
fn are_equal_groups(theirs: &Stream, ours: &Stream) -> bool {
    let outline = |stream: &Stream| {
        let (mut outline, mut times) = (BTreeMap::new(), BTreeMap::new());
        for group in &stream.groups {
            let mut consumers = BTreeMap::new();
            for consumer in &group.consumers {
                let pending = consumer.pending.iter();
                let counts: Vec<_> = pending.clone().map(|it| (it.id, it.deliveries)).collect();
                consumers.insert(consumer.name.clone(), counts);
                times.extend(pending.map(|it| ((group.name.clone(), it.id), it.delivered_at_ms)));
            }
            outline.insert(group.name.clone(), (group.last_id, consumers));
        }
        (outline, times.into_values())
    };
    let ((groups, times), (our_groups, our_times)) = (outline(theirs), outline(ours));
    groups == our_groups
        && times.zip(our_times).all(|(theirs, ours)| theirs.abs_diff(ours) <= TIME_ERROR_MS)
}

/// The registers of a HyperLogLog. Equal ones may differ in their encoding and cached count.
fn registers(value: &[u8]) -> Option<Vec<u8>> {
    const COUNT: usize = 1 << 14;
    let (header, body) = value.strip_prefix(b"HYLL")?.split_at_checked(12)?;
    let (mut registers, mut bytes) = (Vec::with_capacity(COUNT), body.iter().copied());
    if header[0] == 0 {
        for three in body.as_chunks::<3>().0 {
            let bits = u32::from_le_bytes([three[0], three[1], three[2], 0]);
            registers.extend([0, 6, 12, 18].map(|shift| (bits >> shift & 63) as u8));
        }
    }
    while let Some(byte) = bytes.next().filter(|_| header[0] == 1 && registers.len() <= COUNT) {
        let (value, more) = match byte >> 6 {
            0 => (0, usize::from(byte)),
            1 => (0, usize::from(byte & 63) << 8 | usize::from(bytes.next()?)),
            _ => ((byte >> 2 & 31) + 1, usize::from(byte & 3)),
        };
        registers.extend(std::iter::repeat_n(value, more + 1));
    }
    (registers.len() == COUNT).then_some(registers)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: Terms =
        Terms { tells_times: true, has_field_times: true, compares_groups: true, now_ms: 100 };

    fn equal(theirs: Value, ours: Value) -> bool {
        are_equal(&theirs, &ours, &TERMS)
    }

    #[test]
    fn hyperloglogs_are_equal_by_their_registers() {
        let string = |encoding: u8, body: &[u8]| {
            Value::String([&b"HYLL"[..], &[encoding], &[encoding; 11], body].concat())
        };
        // Register 1 is 5, and all others are 0.
        let (sparse, mut dense) = ([0, 0x90, 0x7f, 0xfd], vec![0; 12_288]);
        dense[..2].copy_from_slice(&(5u16 << 6).to_le_bytes());
        assert!(equal(string(1, &sparse), string(0, &dense)));
        dense[9000] = 1;
        assert!(!equal(string(1, &sparse), string(0, &dense)));
        assert!(!equal(string(1, b"a"), string(1, b"b")));
    }

    #[test]
    fn only_lists_have_an_order_and_only_living_fields_count() {
        let [a, b] = [b"a", b"b"].map(|it| it.to_vec());
        let (forward, back) = (vec![a.clone(), b.clone()], vec![b.clone(), a.clone()]);
        assert!(equal(Value::Set(forward.clone()), Value::Set(back.clone())));
        assert!(!equal(Value::List(forward.clone()), Value::List(back)));
        assert!(!equal(Value::List(forward.clone()), Value::Set(forward)));
        let hash = |field_times: Vec<u64>| {
            let fields = [(a.clone(), b.clone()), (b.clone(), a.clone())];
            Value::Hash(fields[..field_times.len()].to_vec(), field_times)
        };
        assert!(are_equal(&hash(vec![0]), &hash(vec![0, 100]), &TERMS));
        assert!(!are_equal(&hash(vec![0]), &hash(vec![0, 101]), &TERMS));
        assert!(!are_equal(&hash(vec![500]), &hash(vec![501]), &TERMS));
    }
}
