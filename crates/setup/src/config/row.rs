//! What follows from a row of the table of settings: its names, and the code that handles it.

use std::fmt::Display;
use std::ops::RangeInclusive;

use crate::fatal::Fatal;

/// The tables of the configuration file. The row `wal_max_size` is `max_size` in `[wal]`, so a
/// word that is added here must not be the first word of a released row.
pub(super) const SECTIONS: [&str; 4] = ["tls", "wal", "checkpoint", "raft"];

/// The names of one setting.
#[derive(Debug)]
pub(super) struct Row {
    /// The name of its field, and the id of its flag: `wal_max_size`.
    pub(super) name: &'static str,
    /// Its key in the file: `wal.max_size`.
    pub(super) key: String,
    /// Its environment variable: `CORACLE_WAL_MAX_SIZE`.
    pub(super) variable: String,
}

impl Row {
    pub(super) fn new(name: &'static str) -> Self {
        let key = match name.split_once('_') {
            Some((section, rest)) if SECTIONS.contains(&section) => format!("{section}.{rest}"),
            _ => name.to_owned(),
        };
        Self { name, key, variable: format!("CORACLE_{}", name.to_uppercase()) }
    }
}

/// Refuses a value outside its range. `what` names the setting in the error.
pub(super) fn in_range<N: PartialOrd + Display>(
    what: &str,
    value: N,
    range: RangeInclusive<N>,
) -> Result<(), Fatal> {
    if range.contains(&value) {
        return Ok(());
    }
    Err(Fatal::usage(
        format!("{what} is out of range"),
        format!("it is {value}, but must be from {} to {}", range.start(), range.end()),
        "correct the flag, the environment variable or the line of the file that sets it",
    ))
}

/// Declares `ROWS`, `Given` and `Values` from the rows. `$given` is the name under which defaults
/// see all given values.
macro_rules! settings {
    (|$given:ident| $(
        $(#[doc = $help:literal])+
        $(#[arg($($flag_option:tt)+)])*
        $visibility:vis $name:ident: $type:ty = $default:expr $(, range $range:expr)?;
    )+) => {
        /// The names of all settings, in the order of the table.
        pub(super) static ROWS: LazyLock<Vec<Row>> =
            LazyLock::new(|| vec![$(Row::new(stringify!($name))),+]);

        /// The values that are given: by the flags, by the file, or by all sources together.
        #[derive(clap::Args, Clone, Debug, Default, serde::Deserialize)]
        pub(super) struct Given {$(
            $(#[doc = $help])+
            #[arg(long, env = row(stringify!($name)).variable.as_str())]
            #[arg(value_name = <$type>::VALUE_NAME $(, $($flag_option)+)*)]
            pub(super) $name: Option<$type>,
        )+}

        /// The value of each setting: the given one, or else its default.
        #[derive(Clone, Debug)]
        pub struct Values {$(
            $(#[doc = $help])+
            $visibility $name: $type,
        )+}

        impl Given {
            /// Takes the values of `other` that are missing here, and returns their names.
            pub(super) fn fill_from(&mut self, other: Self) -> Vec<&'static str> {
                let mut taken = Vec::new();
                $(if self.$name.is_none() && other.$name.is_some() {
                    self.$name = other.$name;
                    taken.push(stringify!($name));
                })+
                taken
            }

            pub(super) fn check_ranges(&self) -> Result<(), Fatal> {
                $($(if let Some(value) = self.$name {
                    in_range(&row(stringify!($name)).key, value, $range)?;
                })?)+
                Ok(())
            }
        }

        impl Values {
            pub(super) fn new($given: &Given) -> Self {
                $(let $name: $type = match &$given.$name {
                    Some(value) => Clone::clone(value),
                    None => $default,
                };)+
                Self { $($name),+ }
            }

            /// Each value in the notation of the file.
            pub(super) fn shown(&self) -> impl Iterator<Item = (&'static Row, String)> {
                ROWS.iter().zip([$(self.$name.show()),+])
            }
        }

        /// The name and the two limits of each row that has a range.
        #[cfg(test)]
        pub(super) fn ranges() -> Vec<(&'static str, [String; 2])> {
            vec![$($({
                let limits: (_, $type) = ($range).into_inner();
                (stringify!($name), [limits.0.to_string(), limits.1.to_string()])
            },)?)+]
        }
    };
}

pub(super) use settings;
