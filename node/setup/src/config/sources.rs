//! The order of the sources of one setting: flag, environment, file, default.

use std::ffi::OsString;
use std::path::PathBuf;

use super::{Origin, Setting, in_range, read_password};
use crate::fatal::Fatal;
use crate::password::Login;

/// Merges the sources setting by setting.
pub(super) struct Resolver<'a> {
    pub(super) from_environment: &'a dyn Fn(&str) -> bool,
    pub(super) settings: Vec<Setting>,
    pub(super) warnings: Vec<String>,
}

impl Resolver<'_> {
    /// The first value there is. `flag_name` is the flag's field name in [`Flags`].
    pub(super) fn pick<T>(
        &mut self,
        key: &'static str,
        flag_name: &str,
        flag: Option<T>,
        file: Option<T>,
        default: Option<T>,
        show: impl Fn(&T) -> String,
    ) -> Result<T, Fatal> {
        let (value, origin) = if let Some(value) = flag {
            let environment = (self.from_environment)(flag_name);
            (value, if environment { Origin::Environment } else { Origin::Flag })
        } else if let Some(value) = file {
            (value, Origin::File)
        } else if let Some(value) = default {
            (value, Origin::Default)
        } else {
            return Err(missing(&[key], "a node cannot start without it".to_owned()));
        };
        self.settings.push(Setting { key, value: show(&value), origin });
        Ok(value)
    }

    /// Records that the default of the last setting came from the data directory, if `is_stored`.
    pub(super) fn credit_directory(&mut self, is_stored: bool) {
        if let Some(last) = self.settings.last_mut()
            && is_stored
            && last.origin == Origin::Default
        {
            last.origin = Origin::Directory;
        }
    }

    /// A count with two names, each with its flag and its value in the file. Returns it if it is
    /// set, and the value that applies: otherwise that of the data directory, or the default.
    pub(super) fn count<T: Copy + PartialEq + std::fmt::Display>(
        &mut self,
        [new, old]: [(&'static str, Option<T>, Option<T>); 2],
        stored: Option<T>,
        default: T,
    ) -> Result<(Option<T>, T), Fatal> {
        let mut given = [new.1.zip(old.1), new.2.zip(old.2)].into_iter().flatten();
        if let Some((one, other)) = given.find(|(one, other)| one != other) {
            return Err(Fatal::usage(
                format!("`{}` is {one}, but `{}` is {other}", new.0, old.0),
                "they are two names of the same setting",
                format!("set only `{}`", new.0),
            ));
        }
        let (flag, file) = (new.1.or(old.1), new.2.or(old.2));
        let flag_name = if new.1.is_some() { new.0 } else { old.0 };
        for key in [new.0, old.0] {
            if let (None, Some(value)) = (flag.or(file), stored) {
                let (value, origin) = (value.to_string(), Origin::Directory);
                self.settings.push(Setting { key, value, origin });
            } else {
                self.pick(key, flag_name, flag, file, Some(default), T::to_string)?;
            }
        }
        Ok((flag.or(file), flag.or(file).or(stored).unwrap_or(default)))
    }

    /// Warns that `shards` does not mean what it says, once for each source that has it.
    pub(super) fn warn_of_shards(&mut self, is_flag: bool, is_in_file: bool) {
        let flag = match (self.from_environment)("shards") {
            true => ["CORACLE_SHARDS", "CORACLE_BUCKET_COUNT", "CORACLE_SHARD_COUNT"],
            false => ["--shards", "--bucket-count", "--shard-count"],
        };
        let file = ["`shards`", "`bucket_count`", "`shard_count`"];
        for [old, buckets, shards] in
            is_flag.then_some(flag).into_iter().chain(is_in_file.then_some(file))
        {
            self.warnings.push(format!(
                "{old} sets the number of buckets, not of shards; write {buckets} for buckets, or \
                 {shards} for shards"
            ));
        }
    }

    /// The client password: its file by flag, environment or configuration file, or the text in
    /// `CORACLE_REQUIREPASS`. Never on the command line, where every user of the machine sees it.
    pub(super) fn password(
        &mut self,
        flag: Option<PathBuf>,
        file: Option<PathBuf>,
        text: Option<OsString>,
    ) -> Result<Option<Login>, Fatal> {
        let chosen = match (flag, text, file) {
            (Some(path), _, _) => {
                let environment = (self.from_environment)("requirepass_file");
                let origin = if environment { Origin::Environment } else { Origin::Flag };
                Some((read_password(&path)?, origin))
            }
            (None, Some(text), _) => Some((text.into_encoded_bytes(), Origin::Environment)),
            (None, None, Some(path)) => Some((read_password(&path)?, Origin::File)),
            (None, None, None) => None,
        };
        let origin = chosen.as_ref().map_or(Origin::Default, |&(_, origin)| origin);
        let shown = if chosen.is_some() { "(hidden)" } else { "(none)" };
        self.settings.push(Setting { key: "requirepass", value: shown.to_owned(), origin });
        if chosen.as_ref().is_some_and(|(text, _)| text.last().is_some_and(u8::is_ascii_whitespace))
        {
            let warning =
                "the password ends with a blank or a line end, which clients must send too";
            self.warnings.push(warning.to_owned());
        }
        chosen
            .map(|(text, _)| {
                in_range("the length of the password", text.len() as u64, 1, 512)?;
                Ok(Login(text))
            })
            .transpose()
    }
}

/// The error for settings that are needed and not set.
pub(super) fn missing(keys: &[&str], cause: String) -> Fatal {
    let list = |spell: fn(&str) -> String| {
        let mut names: Vec<_> = keys.iter().map(|key| spell(key)).collect();
        let last = names.pop().unwrap_or_default();
        if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
    };
    let names = list(|key| format!("`{key}`"));
    let flags = list(|key| format!("--{}", key.replace("nodes", "node").replace('_', "-")));
    let variables = list(|key| format!("CORACLE_{}", key.to_uppercase()));
    Fatal::usage(
        format!("{names} {} not set", if keys.len() == 1 { "is" } else { "are" }),
        cause,
        format!("set {names} in the configuration file, or {flags}, or {variables}"),
    )
}

/// One of a few choices, as the file spells it.
pub(super) fn word(choice: &impl std::fmt::Debug) -> String {
    format!("\"{choice:?}\"").to_lowercase()
}
