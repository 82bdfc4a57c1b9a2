//! Generated from the command table: `UPDATE_GOLDEN=1 cargo test --test tidy`.

/// Read-only commands on keys.
pub(crate) const READS: &str = "\
    GET STRLEN MGET GETRANGE SUBSTR \
    LCS GETBIT BITCOUNT BITPOS BITFIELD_RO \
    EXISTS TOUCH TYPE TTL PTTL \
    EXPIRETIME PEXPIRETIME DUMP OBJECT MEMORY";

/// Read-only commands on all keys.
pub(crate) const KEYSPACE_READS: &str = "\
    DBSIZE KEYS RANDOMKEY SCAN";

/// Commands with a word before their first key.
pub(crate) const WITH_SUBCOMMAND: &str = "\
    BITOP OBJECT MEMORY";
