//! TLS.

#![forbid(unsafe_code)]
