//! Scores and ranges of sorted sets, and how commands encode them.

use std::ops::Range;

/// A score as a number that sorts like it. It is never NaN, and -0 is the same as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Score(u64);

impl Score {
    /// The length of [`Score::to_bytes`].
    pub(crate) const BYTES: usize = 8;
    const SIGN: u64 = 1 << 63;

    /// `number` must not be NaN.
    pub(crate) fn new(number: f64) -> Self {
        assert!(!number.is_nan(), "a score must be a number");
        let bits = if number == 0.0 { 0 } else { number.to_bits() };
        Self(if bits & Self::SIGN == 0 { bits | Self::SIGN } else { !bits })
    }

    pub(crate) const fn get(self) -> f64 {
        f64::from_bits(if self.0 & Self::SIGN == 0 { !self.0 } else { self.0 ^ Self::SIGN })
    }

    /// The least bound above it. That of infinity is no score, and serves only to end a range.
    pub(super) const fn successor(self) -> Self {
        Self(self.0 + 1)
    }

    /// Bytes that sort like it. They are stored in the log and in checkpoints.
    pub(crate) const fn to_bytes(self) -> [u8; Self::BYTES] {
        self.0.to_be_bytes()
    }

    pub(crate) const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(u64::from_be_bytes(bytes))
    }

    /// As [`Score::from_bytes`], for bytes from another node; `None` if they are no score.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let number = Self::from_bytes(bytes.try_into().ok()?).get();
        (!number.is_nan()).then(|| Self::new(number))
    }
}

/// A place between two members in bytewise order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut<'a> {
    Before(&'a [u8]),
    After(&'a [u8]),
    /// After all members.
    End,
}

impl<'a> Cut<'a> {
    /// Whether `member` comes before it.
    pub(crate) fn follows(self, member: &[u8]) -> bool {
        match self {
            Self::Before(other) => member < other,
            Self::After(other) => member <= other,
            Self::End => true,
        }
    }

    fn encode(self, out: &mut Vec<u8>) {
        let (kind, member): (u8, &[u8]) = match self {
            Self::Before(member) => (0, member),
            Self::After(member) => (1, member),
            Self::End => (2, &[]),
        };
        out.push(kind);
        out.extend_from_slice(member);
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        match bytes {
            [0, member @ ..] => Some(Self::Before(member)),
            [1, member @ ..] => Some(Self::After(member)),
            [2] => Some(Self::End),
            _ => None,
        }
    }
}

/// Consecutive members of a sorted set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Span<'a> {
    /// The first and the last rank. A negative one counts from the end.
    Ranks(i64, i64),
    Scores(Range<Score>),
    /// The members between two cuts, in a set whose scores are all equal.
    Members(Cut<'a>, Cut<'a>),
}

impl<'a> Span<'a> {
    /// Layout: a byte for the kind, 8 bytes, and the rest. Those two are the ranks (little-endian),
    /// or the scores, or the length of the first cut and both cuts. It is stored in the log.
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Ranks(start, stop) => {
                [&[0][..], &start.to_le_bytes(), &stop.to_le_bytes()].concat()
            }
            Self::Scores(range) => {
                [&[1][..], &range.start.to_bytes(), &range.end.to_bytes()].concat()
            }
            Self::Members(from, to) => {
                let mut cuts = Vec::new();
                from.encode(&mut cuts);
                let first_bytes = cuts.len() as u64;
                to.encode(&mut cuts);
                [&[2][..], &first_bytes.to_le_bytes(), &cuts].concat()
            }
        }
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (kind, bytes) = bytes.split_first()?;
        let (&first, rest) = bytes.split_first_chunk()?;
        let second = || <[u8; 8]>::try_from(rest).ok();
        match kind {
            0 => Some(Self::Ranks(i64::from_le_bytes(first), i64::from_le_bytes(second()?))),
            1 => Some(Self::Scores(Score::from_bytes(first)..Score::from_bytes(second()?))),
            2 => {
                let first_bytes = usize::try_from(u64::from_le_bytes(first)).ok()?;
                let (from, to) = rest.split_at_checked(first_bytes)?;
                Some(Self::Members(Cut::decode(from)?, Cut::decode(to)?))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_scores_sort_like_the_numbers() {
        let numbers = [f64::NEG_INFINITY, f64::MIN, -1.0, -5e-324, 0.0, 5e-324, 1.0, f64::INFINITY];
        let bytes = numbers.map(|number| Score::new(number).to_bytes());
        assert!(bytes.is_sorted_by(|a, b| a < b));
        assert_eq!(bytes.map(|bytes| Score::decode(&bytes).unwrap().get()), numbers);
        assert_eq!(Score::new(-0.0), Score::new(0.0));
        assert_eq!(Score::decode(&Score::new(f64::INFINITY).successor().to_bytes()), None);
    }

    /// These bytes are stored in the log.
    #[test]
    fn spans_keep_their_encoding() {
        let scores = Span::Scores(Score::new(-2.0)..Score::new(1.0));
        let cases: [(Span<'_>, &[u8]); 4] = [
            (Span::Ranks(1, -1), b"\0\x01\0\0\0\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff"),
            (scores, b"\x01\x3f\xff\xff\xff\xff\xff\xff\xff\xbf\xf0\0\0\0\0\0\0"),
            (Span::Members(Cut::Before(b"x"), Cut::End), b"\x02\x02\0\0\0\0\0\0\0\0x\x02"),
            (Span::Members(Cut::End, Cut::After(b"")), b"\x02\x01\0\0\0\0\0\0\0\x02\x01"),
        ];
        for (span, golden) in cases {
            assert_eq!(span.encode(), golden);
            assert_eq!(Span::decode(golden), Some(span));
            assert!((0..golden.len()).all(|len| Span::decode(&golden[..len]).is_none()));
        }
    }
}
