//! Size limits of commands.

/// Longest key in bytes.
pub const KEY_BYTES_MAX: usize = 64 * 1024;
/// Longest element in bytes, and the longest string that is stored as one value. Applying an entry
/// refuses more, so this is a part of the log format.
pub const VALUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Largest command in a log entry, in bytes: one value of the largest size, or many that together
/// are hardly more, so that it always fits in a peer frame. This is a part of the log format.
pub const COMMAND_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024 * 1024;
/// Largest log entry, and largest request to another core, in bytes: a command with the headers and
/// tags that it gets on its way. A peer frame and a log segment must hold that much.
pub const ENTRY_BYTES_MAX: usize = COMMAND_BYTES_MAX + 1024;
/// Longest string in bytes.
pub const STRING_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Largest encoded command or transaction of a client, in bytes. Beyond [`COMMAND_BYTES_MAX`] a
/// coordinator executes it, and logs its changes in pieces.
pub const REQUEST_BYTES_MAX: usize = STRING_BYTES_MAX + 1024 * 1024;
/// Longest published message in bytes.
pub const MESSAGE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of a HyperLogLog in the dense encoding.
pub(crate) const HYPERLOGLOG_BYTES: usize = 12_304;
/// Longest value of Redis with its default settings.
pub(super) const REDIS_VALUE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The latest Unix time at which a field can expire, in milliseconds, as in Redis.
pub const FIELD_TIME_MS_MAX: u64 = (1 << 46) - 1;

/// Strings up to this length are compared on their shard, because every replica has them in memory.
pub(crate) const COMPARED_BYTES_MAX: usize = 64;
