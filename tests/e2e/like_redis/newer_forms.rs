//! The grammar of the commands that came after Redis 7.2, among the older ones that they meet.

use super::forms::{ANY_TYPE, Family, Theme};

/// Their number has no factor 2 or 3, as in [`super::forms::THEMES`].
pub(crate) const THEMES: [Theme; 5] = [
    Theme { families: &[&TIMED_HASHES], guests: &[ANY_TYPE], scripts: HASH_SCRIPTS },
    Theme { families: &[&COMPARED_STRINGS], guests: &[ANY_TYPE], scripts: STRING_SCRIPTS },
    Theme { families: &[&SHARED_STREAMS], guests: &[ANY_TYPE], scripts: STREAM_SCRIPTS },
    Theme { families: &[&TIMED_HASHES], guests: &[ANY_TYPE], scripts: HASH_SCRIPTS },
    Theme {
        families: &[&TIMED_HASHES, &COMPARED_STRINGS, &SHARED_STREAMS],
        guests: &[ANY_TYPE, TIMED_HASHES.forms, COMPARED_STRINGS.forms, SHARED_STREAMS.forms],
        scripts: STRING_SCRIPTS,
    },
];

const TIMED_HASHES: Family = Family {
    fills: &[("HSET $same", "$member $value|$count"), ("HEXPIRE $same $s $fields", "")],
    forms: &[
        ("HEXPIRE $key $s|$s|$s|0 $fields", &["NX|XX|GT|LT"]),
        ("HEXPIRE $key $s NX|XX|GT|LT $fields", &[]),
        ("HPEXPIRE $key $ms $fields", &["NX|XX|GT|LT"]),
        ("HEXPIREAT $key $at $fields", &["NX|XX|GT|LT"]),
        ("HPEXPIREAT $key $atms NX|XX|GT|LT $fields", &[]),
        ("HPEXPIREAT $key $atms $fields", &[]),
        ("HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME $key $fields", &[]),
        ("HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME $key $fields", &[]),
        ("HPERSIST|HGETDEL $key $fields", &[]),
        ("HGETEX $key $fields", &["$expiry", "$expiry", "PERSIST"]),
        ("HGETEX $key $expiry|$expiry|PERSIST $fields", &[]),
        ("HSETEX $key $pairs", &["$expiry", "KEEPTTL", "FNX|FXX"]),
        ("HSETEX $key FNX|FXX $expiry|KEEPTTL $pairs", &[]),
        ("HSETEX $key $expiry $pairs", &[]),
        ("HSET|HSETNX $key $member $value|$count", &[]),
        ("HINCRBY|HINCRBYFLOAT $key $member 1|-3", &[]),
        ("HMGET|HDEL $key $member", &["$member"]),
        ("HGETALL|HKEYS|HVALS|HLEN $key", &[]),
        ("HRANDFIELD $key -7|400 WITHVALUES", &[]),
        ("HSCAN $key 0 COUNT 1000", &[]),
    ],
};

const COMPARED_STRINGS: Family = Family {
    fills: &[("SET $same $token", "")],
    forms: &[
        ("SET $key $token $condition", &["GET", "$expiry", "KEEPTTL", "NX|XX", "$condition"]),
        ("SET $key $token $condition", &["GET", "$expiry", "KEEPTTL"]),
        ("SET $key $token", &["NX|XX", "EX $s", "IFEQ $token"]),
        ("DELEX $key", &["$condition"]),
        ("DELEX $key $condition", &[]),
        ("DELIFEQ $key $token", &[]),
        ("DIGEST|GET $key", &[]),
        ("APPEND $key $value", &[]),
        ("MSETEX 1 $key $token", &["NX|XX", "$expiry", "KEEPTTL"]),
        ("MSETEX 2|2|2|1|3 $key $token $key $value", &["NX|XX", "$expiry", "KEEPTTL"]),
    ],
};

const SHARED_STREAMS: Family = Family {
    fills: &[
        ("XADD $same $newid f $value", ""),
        ("XGROUP CREATE $same $group 0", ""),
        ("XADD $same $newid f v", ""),
        ("XADD $same $newid f v", ""),
        ("XREADGROUP GROUP $group $consumer COUNT 2 STREAMS $same >", ""),
    ],
    forms: &[
        ("XADD $key $newid f v", &[]),
        ("XADD $key $newid f v", &[]),
        ("XADD $key $references MAXLEN $count|9 $newid f v", &[]),
        ("XADD $key MINID $id $references $newid f v", &[]),
        ("XTRIM $key MAXLEN $count|9", &["$references"]),
        ("XTRIM $key $references MAXLEN ~ $count|9", &["LIMIT $count"]),
        ("XTRIM $key MINID $id $references", &[]),
        ("XDELEX $key $references $ids", &[]),
        ("XDELEX $key $ids", &["$references"]),
        ("XACKDEL $key $group $references $ids", &[]),
        ("XACKDEL $key $group $ids", &["$references"]),
        ("XGROUP CREATE|SETID $key g|h 0|$|$id", &[]),
        ("XREADGROUP GROUP g|h $consumer COUNT $count STREAMS $key >", &[]),
        ("XREADGROUP GROUP g|h $consumer NOACK STREAMS $key >", &[]),
        ("XACK $key g|h $id $id $id", &[]),
        ("XPENDING $key g|h", &[]),
        ("XRANGE $key - +", &[]),
    ],
};

/// Scripts on two keys, with a value and a time to live in milliseconds.
const HASH_SCRIPTS: &[&str] = &[
    "return {redis.pcall('HSETEX', KEYS[1], 'PX', ARGV[2], 'FIELDS', 1, 'm1', ARGV[1]), \
     redis.pcall('HSET', KEYS[1], 'm5', 1), redis.pcall('HLEN', KEYS[1]), \
     redis.pcall('COPY', KEYS[1], KEYS[2], 'REPLACE'), \
     redis.pcall('HPERSIST', KEYS[2], 'FIELDS', 2, 'm1', 'm5')}",
    "local payload = redis.call('DUMP', KEYS[1]) \
     return payload and redis.call('RESTORE', KEYS[2], 0, payload, 'REPLACE')",
];

const STRING_SCRIPTS: &[&str] = &[
    "local digest = redis.pcall('DIGEST', KEYS[1]) if type(digest) ~= 'string' then return digest \
     end return {redis.call('SET', KEYS[1], ARGV[1], 'IFDEQ', digest:upper(), 'PX', ARGV[2]), \
     redis.pcall('DELEX', KEYS[2], 'IFDNE', digest)}",
];

const STREAM_SCRIPTS: &[&str] = &[
    "local read = redis.pcall('XREADGROUP', 'GROUP', 'g', 'ann', 'COUNT', 1, 'STREAMS', KEYS[1], \
     '>') if not read or read.err then return 0 end \
     return redis.call('XACKDEL', KEYS[1], 'g', 'ACKED', 'IDS', 1, read[1][2][1][1])",
];
