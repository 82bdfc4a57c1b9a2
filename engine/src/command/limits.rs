//! Size limits of commands.

/// Longest key in bytes.
pub const KEY_BYTES_MAX: usize = 64 * 1024;
/// Longest value in bytes.
pub const VALUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Largest encoded command in bytes: one value of the largest size, or many that together are
/// hardly more, so that a command always fits in a peer frame.
pub const COMMAND_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024 * 1024;
/// Bytes of a HyperLogLog in the dense encoding.
pub(crate) const HYPERLOGLOG_BYTES: usize = 12_304;
/// Longest value of Redis with its default settings.
pub(super) const REDIS_VALUE_BYTES_MAX: usize = 512 * 1024 * 1024;
