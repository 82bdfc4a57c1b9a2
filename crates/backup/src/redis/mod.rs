//! Moves data from and to Redis and Valkey, as RDB files.
//!
//! An import reads its dumps twice: [`Import::survey`] checks them and finds what cannot be moved,
//! before the loader changes anything. [`Following`] then keeps up with a running server.

mod activity;
mod dump;
mod export;
mod fetch;
mod follow;
mod held_jobs;
mod import;
mod inspect;
mod lineage;
mod needs;
mod new_file;
mod query;
mod rights;
mod server;
mod survey;

pub use activity::{Activity, Doubt};
pub use dump::Dump;
pub use export::{
    Choices, Export, Family, Library, Output, Plan, Quirk, Release, Releases, Taker,
    check_before_export, export,
};
pub use fetch::{Identity, check_before_fetch, fetch};
pub use follow::{CutOver, FollowOptions, Following, fetch_as_follower, is_paused_under_sentinel};
pub use import::Import;
pub use inspect::{Finding, inspect};
pub use needs::Needs;
pub use new_file::NewFile;
pub use server::Server;
pub use survey::{Counts, Found, Obstacle, Origin, Survey};
