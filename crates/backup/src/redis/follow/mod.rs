//! An import that keeps up with a running Redis, until a cut-over opens the cluster.
//! `docs/internals/following.md` has the protocol and its reasons.
//!
//! `receive` writes the server's dump and writes into the `spool`. `replay` makes a `batch` of
//! them, and commits it with the `marker`. The `verifier` puts the `extent` of each write on an
//! `agenda`, and compares those keys in a `round`, each by a `task`. `cutover` uses `pause`,
//! `failover` and `groups`.

/// Whether a test has planted the bug of this name: never without the feature `failpoints`.
macro_rules! is_planted {
    ($name:literal) => {
        cfg!(feature = "failpoints")
            && std::env::var_os("PLANTED_BUG").is_some_and(|it| it == $name)
    };
}

mod agenda;
mod batch;
mod cutover;
mod equality;
mod extent;
mod failover;
mod follower;
mod groups;
mod lookout;
mod marker;
mod pair;
mod pause;
mod receive;
mod replay;
mod round;
mod spool;
mod task;
mod verifier;

pub use cutover::CutOver;
pub use follower::{FollowOptions, Following, fetch_as_follower};
pub(super) use lookout::Sighting;
pub use pause::is_paused_under_sentinel;
