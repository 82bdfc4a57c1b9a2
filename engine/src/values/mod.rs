//! Values stored in the core's log: their record format, their locations, and the value cache.

pub(crate) mod bytes;
pub(crate) mod cache;
pub(crate) mod located;
pub(crate) mod record;
