//! Users and their rights.

#![forbid(unsafe_code)]
