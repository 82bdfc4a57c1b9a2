//! Backups of a cluster, and moving data from and to Redis.
//!
//! In: a running cluster, data directories, a backup or an RDB file. Out: a backup, an RDB file or
//! a filled cluster. Everything here is a client: nodes need no credentials of a store.
//!
//! Not here: the command line (`src/backup`), the RDB format (`rdb`), and how a leader serves a
//! backup (`engine`).

#![forbid(unsafe_code)]

mod catalog;
mod cluster;
mod create;
mod databases;
mod format;
mod holds;
mod libraries;
mod load;
mod nodes;
mod progress;
mod read;
pub mod redis;
pub mod salvage;
mod settings;
mod shards;
mod stalls;
mod target;
mod users;

pub use catalog::{Keep, choose, list, time_text};
pub use cluster::Cluster;
pub use create::{CreateOptions, Created, create};
pub use databases::{DatabaseMap, Mapped};
pub use format::manifest::{Name, Summary};
pub use format::watch::{Hold, Reason};
pub use holds::{holds, release};
pub use load::{
    Existing, LoadOptions, Loaded, NodeRoom, Rooms, Source, check_load, load, note_backup,
    the_databases,
};
pub use progress::{Lag, LeftOut, Progress};
pub use read::Backup;
pub use settings::SavedSettings;
pub use target::{Lock, Target};
pub use users::{RestoredUsers, SavedUsers};

#[cfg(test)]
mod tests;
