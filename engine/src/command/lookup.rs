//! Finds the row of a command or subcommand by its name.

use crate::command::row::{Family, Mark, Row};
use crate::command::spec::Spec;
use crate::command::table::{CommandId, ROWS, SPECS, SUBCOMMANDS, TREATMENTS};
use crate::command::treatment::Treatment;

/// Slots of the hash table. At most half are used, which keeps probe sequences short.
const LOOKUP_SLOTS: usize = (2 * ROWS.len()).next_power_of_two();

/// Marks a free slot.
const FREE: u16 = u16::MAX;

/// Names up to this length differ in their [`Word`]s.
const WORD_BYTES: usize = 16;
/// By [`Spec::index`].
static WORDS: [Word; ROWS.len()] = {
    let (mut words, mut i) = ([Word(0, 0); ROWS.len()], 0);
    while i < ROWS.len() {
        words[i] = Word::of(ROWS[i].name.as_bytes());
        i += 1;
    }
    words
};
/// Open addressing over [`SPECS`], made at compile time.
static LOOKUP: [u16; LOOKUP_SLOTS] = lookup_table();

impl CommandId {
    /// How a node treats the command or subcommand.
    #[inline]
    pub fn treatment(self) -> &'static Treatment {
        &TREATMENTS[self as usize]
    }
}

impl Spec {
    /// Its position in [`SPECS`]; for a subcommand, that of its command.
    #[inline(always)]
    pub const fn index(&self) -> usize {
        self.command as usize
    }

    /// Whether it has the flag `noscript`.
    pub(crate) const fn is_noscript(&self) -> bool {
        self.row().marks.has(Mark::NoScript)
    }

    /// Whether it is a command of pub/sub.
    #[inline]
    pub const fn is_pubsub(&self) -> bool {
        matches!(self.row().family, Family::PubSub)
    }

    /// The subcommands, with names such as `client|list`; empty if there are none.
    #[inline(always)]
    pub fn subcommands(&self) -> &'static [Self] {
        if self.id == self.command { SUBCOMMANDS[self.index()] } else { &[] }
    }

    /// Finds a subcommand by its own name, such as `list`, in any case.
    #[inline]
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        let own_name = |sub: &'static Self| &sub.name.as_bytes()[self.name.len() + 1..];
        self.subcommands().iter().find(|sub| own_name(sub).eq_ignore_ascii_case(name))
    }

    #[inline(always)]
    pub(super) const fn row(&self) -> &'static Row {
        &ROWS[self.index()]
    }
}

/// The first and the last bytes of a name in lower case, which are compared as numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Word(u64, u64);

impl Word {
    #[inline]
    const fn of(name: &[u8]) -> Self {
        if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
            return Self(lower(u64::from_le_bytes(*first)), lower(u64::from_le_bytes(*last)));
        }
        let ends = match (name.first_chunk(), name.last_chunk(), name) {
            (Some(first), Some(last), _) => {
                u32::from_le_bytes(*first) as u64 | (u32::from_le_bytes(*last) as u64) << 32
            }
            (.., [first, ..]) => {
                u32::from_le_bytes([*first, name[name.len() / 2], name[name.len() - 1], 0]) as u64
            }
            _ => 0,
        };
        Self(lower(ends), 0)
    }

    const fn slot(self) -> usize {
        let hash = (self.0 ^ self.1.rotate_left(29)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (hash >> (u64::BITS - LOOKUP_SLOTS.ilog2())) as usize
    }
}

/// Eight bytes with their ASCII letters in lower case.
#[inline]
const fn lower(bytes: u64) -> u64 {
    const EACH: u64 = u64::MAX / 0xFF;
    // The top bit of each byte gets the result of its comparison.
    let low = bytes & (EACH * 0x7F);
    let from_a = low.wrapping_add(EACH * (0x80 - b'A' as u64));
    let past_z = low.wrapping_add(EACH * (0x7F - b'Z' as u64));
    bytes | (from_a & !past_z & !bytes & (EACH * 0x80)) >> 2
}

const fn lookup_table() -> [u16; LOOKUP_SLOTS] {
    let mut table = [FREE; LOOKUP_SLOTS];
    let mut i = 0;
    while i < ROWS.len() {
        let mut slot = Word::of(ROWS[i].name.as_bytes()).slot();
        while table[slot] != FREE {
            slot = (slot + 1) % LOOKUP_SLOTS;
        }
        table[slot] = i as u16;
        i += 1;
    }
    table
}

/// Finds a command by name, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    let word = Word::of(name);
    let mut slot = word.slot();
    loop {
        let index = usize::from(LOOKUP[slot]);
        let spec = SPECS.get(index)?;
        if WORDS[index] == word
            && spec.name.len() == name.len()
            && (name.len() <= WORD_BYTES || spec.name.as_bytes().eq_ignore_ascii_case(name))
        {
            return Some(spec);
        }
        slot = (slot + 1) % LOOKUP_SLOTS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_tells_apart_names_that_differ_in_any_byte() {
        for spec in SPECS {
            for (at, byte) in (0..spec.name.len()).flat_map(|at| (0..=255).map(move |it| (at, it)))
            {
                let mut name = spec.name.as_bytes().to_vec();
                name[at] = byte;
                let is_it = lookup(&name).is_some_and(|found| found.name == spec.name);
                assert_eq!(is_it, name.eq_ignore_ascii_case(spec.name.as_bytes()), "{name:?}");
            }
            assert_eq!(spec.is_noscript(), spec.has_flag("noscript"), "{}", spec.name);
        }
    }
    use crate::command::Scope;

    /// Every command is found by its name in both cases, and nothing else is found.
    #[test]
    fn lookup_finds_every_command_in_any_case() {
        for spec in SPECS {
            for name in [spec.name.to_owned(), spec.name.to_uppercase()] {
                assert_eq!(lookup(name.as_bytes()).map(|s| s.id), Some(spec.id), "{name}");
            }
        }
        let long = [b'g'; 4096];
        for name in [&b""[..], b"ge", b"gett", b"\x47\x45\x14", b"flushal", &long] {
            assert!(lookup(name).is_none(), "{name:?}");
        }
    }

    #[test]
    fn each_row_has_an_id_of_its_own() {
        for (position, spec) in
            SPECS.iter().chain(SPECS.iter().flat_map(Spec::subcommands)).enumerate()
        {
            assert_eq!(spec.id as usize, position, "{}", spec.name);
        }
    }

    /// The table agrees with itself: flags say what scope and keys say.
    #[test]
    fn specs_are_consistent() {
        for spec in SPECS {
            let name = spec.name;
            assert_eq!(name, name.to_lowercase(), "names are lower case");
            assert_ne!(spec.arity, 0, "{name}");
            let is_data = spec.scope == Scope::Data;
            let has_key = spec.first_key > 0 || (is_data && spec.has_flag("movablekeys"));
            assert_eq!(is_data || name == "watch", has_key, "{name}: keys mean data");
            if is_data || spec.scope == Scope::Keyspace {
                assert_ne!(spec.has_flag("write"), spec.has_flag("readonly"), "{name}");
                assert_eq!(spec.has_flag("write"), spec.acl.contains(&"@write"), "{name}");
                assert!(!spec.has_flag("denyoom") || spec.has_flag("write"), "{name}");
            }
            assert!(spec.summary.ends_with('.'), "{name}: the summary is a sentence");
        }
    }

    /// Key positions of the shapes that exist.
    #[test]
    fn key_positions_follow_first_last_and_step() {
        let cases: &[(&str, usize, &[usize])] = &[
            ("get", 2, &[1]),
            ("set", 7, &[1]),
            ("mget", 4, &[1, 2, 3]),
            ("mset", 5, &[1, 3]),
            ("copy", 4, &[1, 2]),
            ("bitop", 5, &[2, 3, 4]),
            ("object", 3, &[2]),
            ("object", 2, &[]),
            ("ping", 2, &[]),
            ("get", 1, &[]),
        ];
        for &(name, count, want) in cases {
            let spec = lookup(name.as_bytes()).unwrap();
            assert_eq!(spec.key_positions(count).collect::<Vec<_>>(), want, "{name} {count}");
        }
    }

    #[test]
    fn subcommands_have_rows_of_their_own() {
        let find = |name: &str, sub: &str| lookup(name.as_bytes())?.subcommand(sub.as_bytes());
        let kill = find("client", "KILL").unwrap();
        assert_eq!((kill.name, kill.arity, kill.scope), ("client|kill", -3, Scope::Node));
        assert_eq!(kill.acl, ["@admin", "@slow", "@dangerous", "@connection"]);
        assert_eq!(find("client", "id").unwrap().acl, ["@slow", "@connection"]);
        let usage = find("memory", "usage").unwrap();
        assert_eq!(usage.key_positions(5).collect::<Vec<_>>(), [2]);
        assert!(kill.subcommands().is_empty() && find("client", "kil").is_none());
        assert!(find("get", "help").is_none());
    }
}
