//! Chooses the format of a dump by what the data needs, and knows which servers load it.

use std::fmt;
use std::str::FromStr;

use coracle_rdb::{DisputedForm, Needs, Version};
use coracle_setup::fatal::Fatal;

use super::library::{Library, Quirk};

/// What the operator has said about the format.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choices {
    /// The server that must load the dump.
    pub taker: Option<Taker>,
    /// Version 9 and no other, or the least of the later ones.
    pub version: Option<Version>,
    /// Whether to leave out what those two have no place for.
    pub skips_unsupported: bool,
}

/// A server, written as `valkey` or `redis-7.2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taker {
    family: Family,
    /// `None`: whichever the data needs.
    release: Option<Release>,
}

/// Redis or Valkey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Redis.
    Redis,
    /// Valkey.
    Valkey,
}

/// The first two numbers of a server's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(u16, u16);

/// The servers of one family that load a dump.
#[derive(Clone, Copy, Debug)]
pub struct Releases {
    /// Which.
    pub family: Family,
    /// The first that does.
    pub from: Release,
    /// The first that does not any more.
    pub before: Option<Release>,
}

/// The format of a dump.
#[derive(Debug)]
pub struct Plan {
    /// The lowest that holds the data, within the choices.
    pub version: Version,
    pub(super) form: DisputedForm,
    /// The libraries that it has.
    pub libraries: Vec<Library>,
    /// The stream entries that not all releases read.
    pub disputed_entries: u64,
    /// All that may be left out, each with its name in JSON, how many are, and a text for people.
    pub dropped: [(&'static str, u64, String); 5],
}

impl Plan {
    /// Fails if something would be lost without consent, or misread by a server.
    pub(super) fn new(choices: Choices, needs: Needs, all: Vec<Vec<u8>>) -> Result<Self, Fatal> {
        let highest = choices.highest()?;
        let objection = |library: &Library| {
            let quirk = library
                .quirks
                .iter()
                .find(|&&it| choices.taker.is_some_and(|taker| taker.refuses(it)));
            let too_old = (highest == Version::V9).then(|| format!("the library {}", library.name));
            too_old.or(quirk.map(|&it| library.explain(it)))
        };
        let (mut libraries, mut left_out) = (Vec::new(), Vec::new());
        for library in all.into_iter().map(Library::examine) {
            match objection(&library) {
                Some(text) => left_out.push(text),
                None => libraries.push(library),
            }
        }
        let is_for_valkey = choices.taker.is_some_and(|it| it.family == Family::Valkey)
            || libraries.iter().any(|it| it.quirks.contains(&Quirk::ValkeyName));
        let for_times = if is_for_valkey { Version::V80 } else { Version::V12 };

        let least = if libraries.is_empty() { Version::V9 } else { Version::V10 };
        let mut version = least.max(choices.version.unwrap_or(least));
        // Raises the version, or else counts the loss.
        let mut keep = |name, count: u64, needed: Version, what: &str| {
            if count > 0 && needed <= highest {
                version = version.max(needed);
            }
            (name, if needed <= highest { 0 } else { count }, format!("{what} ({count})"))
        };
        let counters = "entries-added and max-deleted-entry-id of streams";
        let dropped = [
            keep("stream_counters", needs.stream_counters, Version::V10, counters),
            keep("group_counters", needs.group_counters, Version::V10, "entries-read of groups"),
            keep("active_times", needs.active_times, Version::V11, "active-time of consumers"),
            keep("field_times", needs.timed_hashes, for_times, "the times of fields in hashes"),
            ("libraries", left_out.len() as u64, left_out.join("; ")),
        ];
        let disputed_entries = needs.disputed_entries;
        let form = choices.form(disputed_entries)?;
        let plan = Self { version, form, libraries, disputed_entries, dropped };
        if plan.takers().next().is_none() {
            let fix = "name the server with its release, like --for valkey-9.0";
            return Err(Fatal::failed(
                "no server would load the dump",
                plan.quirks().join("; "),
                fix,
            ));
        }
        if choices.skips_unsupported || plan.losses().next().is_none() {
            return Ok(plan);
        }
        Err(Fatal::failed(
            "the dump would lose data",
            format!("what was chosen does not take: {}", Vec::from_iter(plan.losses()).join("; ")),
            "export without --for and --rdb-version, and use a server that the last line names; \
             or accept the loss with --skip-unsupported",
        ))
    }

    /// What the dump lacks.
    pub fn losses(&self) -> impl Iterator<Item = &str> {
        self.dropped.iter().filter(|it| it.1 > 0).map(|it| it.2.as_str())
    }

    /// A sentence for each reason in its libraries why a server does not load the dump.
    pub fn quirks(&self) -> Vec<String> {
        let quirks = self.libraries.iter().flat_map(|it| it.quirks.iter().map(move |&q| (it, q)));
        quirks.map(|(library, quirk)| library.explain(quirk)).collect()
    }

    /// The servers that load the dump, and understand all of it.
    pub fn takers(&self) -> impl Iterator<Item = Releases> {
        [Family::Redis, Family::Valkey].into_iter().filter_map(|family| {
            let &(_, from) = family.versions().iter().find(|it| it.0 == self.version)?;
            let (from, before) = match self.form {
                _ if self.disputed_entries == 0 => (from, None),
                DisputedForm::Old => (from, Some(family.first_with_new_form())),
                DisputedForm::New => (from.max(family.first_with_new_form()), None),
            };
            let quirks = self.libraries.iter().flat_map(|it| &it.quirks);
            let before = quirks.filter_map(|&it| family.first_to_refuse(it)).chain(before).min();
            before.is_none_or(|it| it > from).then_some(Releases { family, from, before })
        })
    }
}

impl Choices {
    /// The highest version that they allow.
    fn highest(self) -> Result<Version, Fatal> {
        let read = self.taker.and_then(Taker::highest).unwrap_or(Version::V80);
        match self.version {
            Some(version) if version > read => Err(Fatal::usage(
                format!("cannot write RDB version {}", version as u16),
                format!("the server of --for reads at most version {}", read as u16),
                "leave out --rdb-version",
            )),
            Some(Version::V9) => Ok(Version::V9),
            _ => Ok(read),
        }
    }

    /// The wrong form crashes a server, or is misread. So it is never guessed.
    fn form(self, disputed_entries: u64) -> Result<DisputedForm, Fatal> {
        let is_new = match (self.taker, self.version) {
            (Some(Taker { family, release: Some(it) }), _) => it >= family.first_with_new_form(),
            (_, Some(version)) => version > Version::V9,
            _ if disputed_entries == 0 => true,
            _ => {
                return Err(Fatal::failed(
                    "no dump of this data suits all servers",
                    format!(
                        "stream entries with a string of 16378 or 2097146 bytes \
                         ({disputed_entries}) have another form from Redis 8.8 and Valkey 9.1 on"
                    ),
                    "name the server with its release, like --for redis-7.4 or --for valkey-9.1",
                ));
            }
        };
        Ok(if is_new { DisputedForm::New } else { DisputedForm::Old })
    }
}

impl Taker {
    /// Without a release, one that takes the quirk will do.
    fn refuses(self, quirk: Quirk) -> bool {
        let release = self.release.unwrap_or(self.family.first());
        self.family.first_to_refuse(quirk).is_some_and(|first| release >= first)
    }

    /// The highest version that its release reads.
    fn highest(self) -> Option<Version> {
        let release = self.release?;
        self.family.versions().iter().rfind(|it| it.1 <= release).map(|it| it.0)
    }
}

impl Family {
    /// The versions that it reads, each with the first release that does.
    const fn versions(self) -> &'static [(Version, Release)] {
        use Version::{V9, V10, V11, V12, V80};
        const FORK: Release = Release(7, 2);
        match self {
            Self::Redis => {
                &[(V9, Release(5, 0)), (V10, Release(7, 0)), (V11, FORK), (V12, Release(7, 4))]
            }
            Self::Valkey => &[(V9, FORK), (V10, FORK), (V11, FORK), (V80, Release(9, 0))],
        }
    }

    /// The first release that loads an export.
    const fn first(self) -> Release {
        self.versions()[0].1
    }

    const fn first_to_refuse(self, quirk: Quirk) -> Option<Release> {
        match (self, quirk) {
            (Self::Redis, Quirk::ValkeyName) => Some(self.first()),
            (Self::Valkey, Quirk::LogsAtLoad) => Some(Release(9, 1)),
            _ => None,
        }
    }

    const fn first_with_new_form(self) -> Release {
        match self {
            Self::Redis => Release(8, 8),
            Self::Valkey => Release(9, 1),
        }
    }
}

impl FromStr for Taker {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "write redis or valkey, best with its release, like redis-7.2".to_owned();
        let text = text.to_ascii_lowercase();
        let (name, numbers) = text.split_at(text.find(char::is_numeric).unwrap_or(text.len()));
        let family = match name.trim_end_matches(['-', ' ', ':']) {
            "redis" => Family::Redis,
            "valkey" => Family::Valkey,
            _ => return Err(wrong()),
        };
        let release = match Vec::from_iter(numbers.split('.').map(str::parse))[..] {
            _ if numbers.is_empty() => None,
            [Ok(major), Ok(minor)] | [Ok(major), Ok(minor), Ok(_)] => Some(Release(major, minor)),
            _ => return Err(wrong()),
        };
        let first = family.first();
        match release.is_some_and(|it| it < first) {
            true => Err(format!("the first release of {family} that loads an export is {first}")),
            false => Ok(Self { family, release }),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl fmt::Display for Releases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { family, from, before } = self;
        match before {
            None => write!(f, "{family} {from} and later"),
            Some(before) => write!(f, "{family} from {from} and before {before}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `line` has words for the choices and the data. The result is the version, the servers and
    /// the losses, or the error.
    fn planned(line: &str) -> String {
        let (mut choices, mut needs, mut all) = (Choices::default(), Needs::default(), Vec::new());
        for word in line.split_whitespace() {
            match word {
                "9" => choices.version = Some(Version::V9),
                "11" => choices.version = Some(Version::V11),
                "skip" => choices.skips_unsupported = true,
                "counters" => needs.stream_counters = 1,
                "lag" => needs.group_counters = 1,
                "active" => needs.active_times = 1,
                "fields" => needs.timed_hashes = 1,
                "disputed" => needs.disputed_entries = 1,
                "library" => all.push(b"#!lua name=shared\n".to_vec()),
                "logs" => all.push(b"#!lua name=loud\nredis.log(0, 'x')".to_vec()),
                "server" => all.push(b"#!lua name=own\nreturn server".to_vec()),
                _ => choices.taker = Some(word.parse().expect(word)),
            }
        }
        match Plan::new(choices, needs, all) {
            Ok(plan) => {
                let takers = String::from_iter(plan.takers().map(|it| format!(", {it}")));
                let lost =
                    plan.dropped.iter().filter(|it| it.1 > 0).map(|it| format!(" -{}", it.0));
                format!("{}{takers}{}", plan.version as u16, String::from_iter(lost))
                    .replace(" and later", "+")
            }
            Err(error) => error.what,
        }
    }

    #[test]
    fn the_version_rises_with_the_data_and_nothing_is_lost_without_consent() {
        const LOSS: &str = "the dump would lose data";
        let cases = [
            ("", "9, Redis 5.0+, Valkey 7.2+"),
            ("redis-8.8", "9, Redis 5.0+, Valkey 7.2+"),
            ("counters", "10, Redis 7.0+, Valkey 7.2+"),
            ("lag", "10, Redis 7.0+, Valkey 7.2+"),
            ("library", "10, Redis 7.0+, Valkey 7.2+"),
            ("lag active", "11, Redis 7.2+, Valkey 7.2+"),
            ("11", "11, Redis 7.2+, Valkey 7.2+"),
            ("11 fields", "12, Redis 7.4+"),
            ("valkey fields", "80, Valkey 9.0+"),
            ("server", "10, Valkey 7.2+"),
            ("server fields", "80, Valkey 9.0+"),
            ("redis server", LOSS),
            ("valkey logs", "10, Redis 7.0+, Valkey from 7.2 and before 9.1"),
            ("valkey-9.1 logs", LOSS),
            ("11 disputed server logs", "no server would load the dump"),
            ("redis server library skip", "10, Redis 7.0+, Valkey 7.2+ -libraries"),
            ("9 lag", LOSS),
            ("9 library", LOSS),
            ("9 fields server skip", "9, Redis 5.0+, Valkey 7.2+ -field_times -libraries"),
            ("redis-7.0.15 lag active", LOSS),
            ("redis-7.0 lag active skip", "10, Redis 7.0+, Valkey 7.2+ -active_times"),
            ("Valkey-8.1 fields", LOSS),
            ("redis-6.2 11", "cannot write RDB version 11"),
            ("disputed redis skip", "no dump of this data suits all servers"),
            ("disputed 11", "11, Redis 8.8+, Valkey 9.1+"),
            ("disputed valkey-9.1", "9, Redis 8.8+, Valkey 9.1+"),
            ("disputed fields redis-7.4", "12, Redis from 7.4 and before 8.8"),
        ];
        for (line, want) in cases {
            assert_eq!(planned(line), want, "{line}");
        }
        for text in ["", "redis-8", "redis-4.0", "valkey-7.0", "keydb-6.3", "redis-7.x"] {
            assert!(text.parse::<Taker>().is_err(), "{text}");
        }
    }
}
