//! The flags that all commands on backups and dumps have.

use clap::Args;
use coracle_backup::{Cluster, DatabaseMap};
use coracle_dial::{Access, Dialer};
use coracle_setup::fatal::Fatal;

use super::screen;
use crate::ctl::Format;

/// Where the cluster is, and the form of the output.
#[derive(Args, Debug)]
pub(super) struct Common {
    /// Form of the output [default: text]
    #[arg(short, long, global = true, ignore_case = true, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    access: Access,
}

impl Common {
    pub(super) fn cluster(&self) -> Result<Cluster, Fatal> {
        if self.access.database.is_some_and(|database| database != 0) {
            let (cause, fix) = ("this command works on all databases", "end the URL with the port");
            return Err(Fatal::usage("the URL names a database", cause, fix));
        }
        let cluster = Cluster::new(self.access.endpoints_or_default(), Dialer::new(&self.access)?);
        Ok(cluster.reporting_stalls(screen::warn))
    }

    /// The cluster, if a flag or a variable names one.
    pub(super) fn named_cluster(&self) -> Result<Option<Cluster>, Fatal> {
        (!self.access.endpoints.is_empty()).then(|| self.cluster()).transpose()
    }

    pub(super) const fn wants_json(&self) -> bool {
        matches!(self.output, Some(Format::Json))
    }

    /// Prints a part of the result that is known early, unless the form is JSON.
    pub(super) fn print_text(&self, text: &str) {
        if !self.wants_json() {
            crate::ctl::print(text);
        }
    }

    /// Prints a result on stdout, in the chosen form.
    pub(super) fn print(&self, text: &str, json: &serde_json::Value) {
        match self.output {
            Some(Format::Json) => crate::ctl::print(&format!("{json}\n")),
            _ => crate::ctl::print(text),
        };
    }
}

/// The databases of a source to read, and their new numbers.
#[derive(Args, Debug)]
pub(super) struct Databases {
    /// Only the keys of this database of the source; repeat or separate by commas
    #[arg(long = "db", value_name = "NUMBER", value_delimiter = ',')]
    pub(super) only: Vec<u32>,
    /// Give a database of the source another number, like 0:100; repeat or separate by commas
    #[arg(long, value_name = "FROM:TO", value_delimiter = ',', value_parser = parse_pair)]
    map_db: Vec<(u32, u32)>,
}

impl Databases {
    pub(super) fn for_dump(&self) -> Result<DatabaseMap, Fatal> {
        DatabaseMap::new(&self.only, &self.map_db)
    }

    pub(super) fn for_cluster(&self) -> Result<DatabaseMap, Fatal> {
        let map = self.for_dump()?;
        map.require_databases().map(|()| map)
    }
}

fn parse_pair(text: &str) -> Result<(u32, u32), String> {
    let pair = text.split_once(':');
    pair.and_then(|(from, to)| from.trim().parse().ok().zip(to.trim().parse().ok()))
        .ok_or_else(|| "write the old number, a colon and the new one, like 0:100".to_owned())
}

/// Reads the value of `--at` as Unix time in milliseconds.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let in_utc = || jiff::tz::Offset::UTC.to_timestamp(text.parse().ok()?).ok();
    let time = text.parse::<jiff::Timestamp>().ok().or_else(in_utc);
    time.and_then(|time| time.as_millisecond().try_into().ok()).ok_or_else(|| {
        "write a time as `coracle backup list` shows it, or like 2030-01-31T09:30:00+01:00; \
         without an offset it is UTC"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let cases = [
            ("2001-09-09T01:46:40.123Z", Some(1_000_000_000_123)),
            ("2001-09-09 01:46:40", Some(1_000_000_000_000)),
            ("2001-09-09T03:46:40+02:00", Some(1_000_000_000_000)),
            (" 2001-09-09 01:46 ", Some(999_999_960_000)),
            ("2001-09-09", Some(999_993_600_000)),
            ("1969-12-31", None),
            ("yesterday", None),
        ];
        for (text, want) in cases {
            assert_eq!(parse_time(text).ok(), want, "{text}");
        }
    }
}
