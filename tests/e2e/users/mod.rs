//! Users on real clusters.

mod files;
pub(crate) mod secured;
mod stored;
