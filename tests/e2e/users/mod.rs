//! Users on real clusters.

mod files;
mod secured;
mod stored;
