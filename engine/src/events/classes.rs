//! The classes of keyspace notifications (Redis, "Keyspace notifications").

use std::fmt::{self, Write};
use std::ops::BitOr;

/// A value of `notify-keyspace-events`: a set of event classes, and of the two kinds of channels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct EventClasses(u16);

/// The letter of each bit from the lowest on, which is the order in which Redis prints them.
/// Coracle has no events of the classes `e` and `d`: it evicts no keys, and has no modules.
const LETTERS: &[u8] = b"g$lshzxetdnKE";

impl EventClasses {
    /// No notifications.
    pub const NONE: Self = Self(0);
    /// `g`: commands on keys of any type.
    pub const GENERIC: Self = Self(1);
    /// `$`: commands on strings.
    pub const STRING: Self = Self(1 << 1);
    /// `l`: commands on lists.
    pub const LIST: Self = Self(1 << 2);
    /// `s`: commands on sets.
    pub const SET: Self = Self(1 << 3);
    /// `h`: commands on hashes.
    pub const HASH: Self = Self(1 << 4);
    /// `z`: commands on sorted sets.
    pub const SORTED_SET: Self = Self(1 << 5);
    /// `x`: keys that expire.
    pub const EXPIRED: Self = Self(1 << 6);
    /// `t`: commands on streams.
    pub const STREAM: Self = Self(1 << 8);
    /// `n`: keys that are created.
    pub const NEW: Self = Self(1 << 10);
    /// `K`: publish on `__keyspace@<db>__:<key>`.
    pub const KEYSPACE: Self = Self(1 << 11);
    /// `E`: publish on `__keyevent@<db>__:<event>`.
    pub const KEYEVENT: Self = Self(1 << 12);
    /// `A`: the classes `g$lshzxetd`.
    pub const ALL: Self = Self(Self::NEW.0 - 1);

    /// Parses letters in any order.
    ///
    /// # Errors
    /// The reason, if a letter is unknown or is `m`.
    pub fn parse(text: &[u8]) -> Result<Self, &'static str> {
        text.iter().try_fold(Self::NONE, |classes, letter| {
            match LETTERS.iter().position(|known| known == letter) {
                Some(bit) => Ok(classes | Self(1 << bit)),
                None if *letter == b'A' => Ok(classes | Self::ALL),
                None if *letter == b'm' => {
                    Err("the class 'm' is not supported, because reads leave no events; omit it")
                }
                None => Err("Invalid event class character. Use 'Ag$lshzxeKEtdn'."),
            }
        })
    }

    /// Whether it has all of `other`.
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether it has any of `other`.
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The set as a number, whose bits never change their meaning.
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// The inverse of [`Self::bits`]. Unknown bits are dropped.
    pub const fn from_bits(bits: u16) -> Self {
        Self(bits & ((1 << LETTERS.len()) - 1))
    }
}

impl BitOr for EventClasses {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// As `CONFIG GET` of Redis 7.2, which omits `n` beside `A`. `{:#}` omits nothing.
impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bits = self.0;
        if self.contains(Self::ALL) {
            f.write_char('A')?;
            bits &= !if f.alternate() { Self::ALL } else { Self::ALL | Self::NEW }.0;
        }
        let mut shown = (0..).zip(LETTERS).filter(|(bit, _)| bits & (1 << bit) != 0);
        shown.try_for_each(|(_, &letter)| f.write_char(letter.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_printed_as_by_redis_and_read_back() {
        let cases =
            [("", ""), ("Egx", "gxE"), ("nKg$", "g$nK"), ("EnKA", "AKE"), ("dtexzhsl$g", "A")];
        for (given, shown) in cases {
            let classes = EventClasses::parse(given.as_bytes()).expect(given);
            assert_eq!(classes.to_string(), shown);
            assert_eq!(EventClasses::parse(format!("{classes:#}").as_bytes()), Ok(classes));
        }
        assert!(EventClasses::parse(b"Km").is_err() && EventClasses::parse(b"k").is_err());
    }
}
