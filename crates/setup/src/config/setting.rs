//! Effective settings with their sources, for display.

use std::fmt;

/// The source of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A command-line flag.
    Flag,
    /// An environment variable.
    Environment,
    /// The configuration file.
    File,
    /// The value is not set, and the data directory was made with this one.
    Directory,
    /// The value is not set anywhere.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Flag => "flag",
            Self::Environment => "environment",
            Self::File => "file",
            Self::Directory => "data directory",
            Self::Default => "default",
        })
    }
}

/// One effective setting, as `check-config` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its key in the file, with the table's name: `wal.segment_size`.
    pub key: &'static str,
    /// The value in the notation of the file.
    pub value: String,
    /// The source of the value.
    pub origin: Origin,
}
