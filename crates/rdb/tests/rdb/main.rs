//! Payloads and files, through the public interface. `tests/e2e/redis_dumps` has real servers.

#![allow(clippy::unwrap_used, reason = "tests")]

mod damage;
mod files;
mod payloads;
mod samples;
mod times;
