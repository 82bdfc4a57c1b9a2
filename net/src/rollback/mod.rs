//! Rollback detection: finds a copy of a disk that was made while its node ran, and the fork that
//! such a copy causes if it takes part (`docs/internals/old-copies.md`).
//!
//! A core tells its peers how far its log is durable, and they keep that [`Position`]. Each start
//! records where the one before has ended ([`Timeline`]). A core that is dialled shows what it has
//! kept ([`Evidence`]), and the dialling core compares that with the timelines that it knows
//! ([`Witness`]). A starting node makes no link until its peers have answered ([`Inquiry`]).
//!
//! Not here: files and sockets. The caller makes [`Records`] and [`Witness::trailer`] durable.

mod inquiry;
mod position;
mod timeline;
mod witness;

pub use self::inquiry::{Inquiry, Standing};
pub use self::position::{Evidence, Position};
pub use self::timeline::Timeline;
pub use self::witness::{Finding, Records, Witness};

#[cfg(test)]
mod tests;
