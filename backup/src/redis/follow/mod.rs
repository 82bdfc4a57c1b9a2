//! An import that keeps up with a running Redis, until a cut-over opens the cluster.
//! `docs/internals/following.md` has the protocol and its reasons.
//!
//! `receive` writes the server's dump and writes into the `spool`. `replay` makes a `batch` of
//! them, and commits it with the `marker`. `cutover` uses `compare` and `groups`.

/// Whether a test has planted the bug of this name: never without the feature `failpoints`.
macro_rules! is_planted {
    ($name:literal) => {
        cfg!(feature = "failpoints")
            && std::env::var_os("PLANTED_BUG").is_some_and(|it| it == $name)
    };
}

mod batch;
mod compare;
mod cutover;
mod follower;
mod groups;
mod marker;
mod pause;
mod receive;
mod replay;
mod spool;

pub use cutover::CutOver;
pub use follower::{FollowOptions, Following, fetch_as_follower};
