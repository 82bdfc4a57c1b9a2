//! The grammar of the random commands, by data type.

/// A command with options, of which a call gets up to three in any order. `a|b` is one of two
/// words; `Generator::word` explains those with `$`. A form that stands twice is twice as likely.
pub(crate) type Form = (&'static str, &'static [&'static str]);

/// The commands on one kind of value.
pub(crate) struct Family {
    /// Commands that give the key `$same` content. Their second part is repeated.
    pub(crate) fills: &'static [(&'static str, &'static str)],
    pub(crate) forms: &'static [Form],
}

/// The families that meet in one episode, and share its keys.
pub(crate) struct Theme {
    pub(crate) families: &'static [&'static Family],
    /// Rarer commands on any key.
    pub(crate) guests: &'static [&'static [Form]],
    pub(crate) scripts: &'static [&'static str],
}

const GUESTS: &[&[Form]] = &[ANY_TYPE, ANY_TYPE, STRINGS.forms];

const fn theme(families: &'static [&'static Family]) -> Theme {
    Theme { families, guests: GUESTS, scripts: COLLECTION_SCRIPTS }
}

/// A seed takes the theme at its remainder. Their number has no factor 2 or 3, so that each meets
/// both protocols and all three choices of keys.
pub(crate) const THEMES: [Theme; 17] = [
    Theme { families: &[&STRINGS], guests: &[ANY_TYPE], scripts: STRING_SCRIPTS },
    Theme { families: &[&STRINGS], guests: &[ANY_TYPE], scripts: STRING_SCRIPTS },
    Theme { families: &[&STRINGS], guests: &[ANY_TYPE], scripts: STRING_SCRIPTS },
    theme(&[&HASHES]),
    theme(&[&LISTS]),
    theme(&[&SETS]),
    theme(&[&SORTED_SETS]),
    theme(&[&SORTED_SETS, &SORTED_SETS, &SETS]),
    theme(&[&STREAMS]),
    theme(&[&STREAMS]),
    theme(&[&LISTS, &SETS, &SORTED_SETS]),
    Theme { families: &[&EQUAL_SCORES], guests: GUESTS, scripts: STRING_SCRIPTS },
    Theme { families: &[&PLACES], guests: GUESTS, scripts: STRING_SCRIPTS },
    // The bytes of a HyperLogLog differ, so nothing here shows or changes those of a string.
    Theme { families: &[&COUNTERS], guests: &[ANY_TYPE, HASHES.forms], scripts: &["return 1"] },
    Theme {
        families: &[&STRINGS, &HASHES, &LISTS],
        guests: &[DATABASES, DATABASES, ANY_TYPE],
        scripts: STRING_SCRIPTS,
    },
    Theme {
        families: &[&SETS, &SORTED_SETS, &STREAMS],
        guests: &[DATABASES, DATABASES, ANY_TYPE],
        scripts: COLLECTION_SCRIPTS,
    },
    // Mostly wrong types.
    Theme {
        families: &[&HASHES, &LISTS, &SETS, &SORTED_SETS, &STREAMS],
        guests: &[STRINGS.forms, HASHES.forms, LISTS.forms, SETS.forms, SORTED_SETS.forms],
        scripts: STRING_SCRIPTS,
    },
];

/// Keys of every type side by side.
pub(crate) const ALL_TYPES: Theme = Theme {
    families: &[&STRINGS, &STRINGS, &HASHES, &LISTS, &SETS, &SORTED_SETS, &STREAMS],
    guests: GUESTS,
    scripts: COLLECTION_SCRIPTS,
};

/// Those that [`DATABASES`] uses.
pub(crate) const DATABASE_NUMBERS: [u8; 3] = [0, 1, 15];

const DATABASES: &[Form] = &[
    ("SELECT 0|1|1|15|16", &[]),
    ("MOVE $any 0|1|15|16", &[]),
    ("COPY $any $any DB 0|1|15|16", &["REPLACE"]),
];

pub(crate) const ANY_TYPE: &[Form] = &[
    ("TYPE|PERSIST $any", &[]),
    ("EXISTS|TOUCH|DEL|UNLINK $any", &["$any"]),
    ("EXPIRE $any $s", &["NX|XX|GT|LT"]),
    ("PEXPIRE $any $ms", &["NX|XX|GT|LT"]),
    ("EXPIREAT $any $at", &["NX|XX|GT|LT"]),
    ("PEXPIREAT $any $atms", &["NX|XX|GT|LT"]),
    ("TTL|PTTL|EXPIRETIME|PEXPIRETIME $any", &[]),
    ("RENAME|RENAMENX $any $any", &[]),
    ("COPY $any $any", &["REPLACE", "DB 0|0|1"]),
    ("OBJECT ENCODING|ENCODING|ENCODING|REFCOUNT|IDLETIME|FREQ $any", &[]),
    ("MEMORY USAGE $any", &["SAMPLES 0|5"]),
];

const STRINGS: Family = Family {
    fills: &[("SET $same $value", "")],
    forms: &[
        ("GET|STRLEN|DUMP $key", &[]),
        ("SET|PUT $key $value", &[]),
        ("SET $key $value", &["NX|XX|GET|KEEPTTL", "NX|XX|GET", "EX $s", "PX $ms", "EXAT $at"]),
        ("SET $key $value", &["PXAT $atms", "GET"]),
        ("APPEND|GETSET|SETNX $key $value", &[]),
        ("SETEX $key $s $value", &[]),
        ("PSETEX $key $ms $value", &[]),
        ("GETDEL $key", &[]),
        ("GETEX $key", &["EX $s", "PX $ms", "EXAT $at", "PXAT $atms", "PERSIST"]),
        ("INCR|DECR $key", &[]),
        ("INCRBY|DECRBY $key $number", &[]),
        ("INCRBYFLOAT $key 0.5|-2.25|3|1e3|.125|+1.0|-0|2.5E-1|+inf|nan", &[]),
        ("GETRANGE|SUBSTR $key $index $index", &[]),
        ("SETRANGE $key $offset $value", &[]),
        ("MGET $key", &["$key"]),
        ("MSET|MSETNX $key $value", &["$key $value"]),
        ("SETBIT $key $offset 0|1", &[]),
        ("GETBIT $key $offset", &[]),
        ("BITCOUNT $key", &["$index $index"]),
        ("BITCOUNT $key $index $index BIT|BYTE", &[]),
        ("BITPOS $key 0|1", &["$index"]),
        ("BITPOS $key 0|1 $index $index BIT|BYTE", &[]),
        ("BITFIELD $key", &["GET $type $field", "SET|INCRBY $type $field $number"]),
        ("BITFIELD $key OVERFLOW WRAP|SAT|FAIL", &["SET|INCRBY $type $field $number"]),
        ("BITFIELD_RO $key", &["GET $type $field", "GET u4 0", "SET u8 0 1", "OVERFLOW SAT"]),
        ("BITOP AND|OR|XOR|NOT $key $key", &["$key"]),
        ("LCS $key $key", &["LEN|IDX|IDX", "IDX WITHMATCHLEN", "MINMATCHLEN 1|2|4"]),
        ("RESTORE $key 0|$ms $payload", &["REPLACE", "REPLACE", "IDLETIME 7", "FREQ 0|255|256"]),
        ("RESTORE $key $atms $payload ABSTTL", &["REPLACE"]),
    ],
};

const SCAN_OPTIONS: &[&str] = &["COUNT 1|3|1000|1000", "MATCH *|m*|*1|?|[0-4]*|"];

const HASHES: Family = Family {
    fills: &[("HSET $same", "$member $value|$count")],
    forms: &[
        ("HSET|HMSET $key $member $value", &["$member $value|$count"]),
        ("HSETNX $key $member $value", &[]),
        ("HGET|HEXISTS|HSTRLEN $key $member", &[]),
        ("HMGET|HDEL $key $member", &["$member"]),
        ("HGETALL|HKEYS|HVALS|HLEN $key", &[]),
        ("HINCRBY $key $member $number", &[]),
        ("HINCRBYFLOAT $key f|g 0.5|-2.25|3|1e3|.125|+1.0|-0|2.5E-1|+inf|nan", &[]),
        ("HRANDFIELD $key", &["$count|-7|400"]),
        ("HRANDFIELD $key $count|-7|400 WITHVALUES", &[]),
        ("HSCAN $key 0", SCAN_OPTIONS),
        ("HSCAN $key 0 NOVALUES", SCAN_OPTIONS),
    ],
};

const SORT: Form = (
    "SORT|SORT|SORT_RO $key",
    &["ALPHA", "ALPHA", "ASC|DESC", "LIMIT $count $count", "BY nosort", "STORE $any"],
);

/// With small numbers and the empty member, these patterns name keys of the episode.
const SORT_OPTIONS: &[&str] =
    &["GET #|x|{a}*|{a}*->0|b*|c*->0", "ASC|DESC", "LIMIT $count $count", "STORE $any"];
/// Without `ALPHA`, with which Redis leaves the order of equal weights open.
const SORT_BY: Form = ("SORT|SORT_RO $key BY {a}*|{a}*->0|b*|c*->0", SORT_OPTIONS);
const SORT_GET: Form = ("SORT|SORT_RO $key ALPHA GET {a}*|{a}*->0|b*|c*->0", SORT_OPTIONS);

const LISTS: Family = Family {
    fills: &[("RPUSH $same", "$member")],
    forms: &[
        ("LPUSH|RPUSH|LPUSHX|RPUSHX $key $member", &["$member"]),
        ("LPOP|RPOP $key", &[]),
        ("LPOP|RPOP $key $count", &[]),
        ("LLEN $key", &[]),
        ("LINDEX $key $rank", &[]),
        ("LSET $key $rank $member", &[]),
        ("LRANGE|LRANGE|LTRIM $key $rank $rank", &[]),
        ("LINSERT $key BEFORE|AFTER $member $member", &[]),
        ("LREM $key $count|-2 $member", &[]),
        ("LPOS $key $member", &["RANK $count|-1|-2", "COUNT $count", "MAXLEN $count|20"]),
        ("LMOVE $key $key LEFT|RIGHT LEFT|RIGHT", &[]),
        ("RPOPLPUSH $key $key", &[]),
        ("LMPOP $keys LEFT|RIGHT", &["COUNT $count"]),
        SORT,
        SORT_BY,
        SORT_GET,
    ],
};

const SETS: Family = Family {
    fills: &[("SADD $same", "$member")],
    forms: &[
        ("SADD|SREM|SMISMEMBER $key $member", &["$member"]),
        ("SISMEMBER $key $member", &[]),
        ("SCARD|SMEMBERS|SPOP|SRANDMEMBER $key", &[]),
        ("SPOP $key $count", &[]),
        ("SRANDMEMBER $key $count|-7|400", &[]),
        ("SMOVE $key $key $member", &[]),
        ("SINTER|SUNION|SDIFF $key", &["$key"]),
        ("SINTERSTORE|SUNIONSTORE|SDIFFSTORE $key $key", &["$key"]),
        ("SINTERCARD $keys", &["LIMIT $count"]),
        ("SSCAN $key 0", SCAN_OPTIONS),
        SORT,
        SORT_BY,
        SORT_GET,
    ],
};

const ZADD_OPTIONS: &str = "ZADD $key NX|XX|GT|LT|CH|INCR NX|XX|GT|LT|CH|CH|INCR $score $member";
const RANGE_OPTIONS: &[&str] = &["WITHSCORES", "LIMIT $count $count"];

const SORTED_SETS: Family = Family {
    fills: &[("ZADD $same", "$score $member")],
    forms: &[
        ("ZADD $key $score|$score|nan|1e400|0x10 $member", &["$score $member"]),
        ("ZADD $key NX|XX|GT|LT|CH|INCR $score $member", &["$score $member"]),
        (ZADD_OPTIONS, &[]),
        ("ZINCRBY $key $score $member", &[]),
        ("ZREM|ZMSCORE $key $member", &["$member"]),
        ("ZSCORE|ZRANK|ZREVRANK $key $member", &[]),
        ("ZRANK|ZREVRANK $key $member WITHSCORE", &[]),
        ("ZCARD|ZPOPMIN|ZPOPMAX|ZRANDMEMBER $key", &[]),
        ("ZPOPMIN|ZPOPMAX $key $count", &[]),
        ("ZMPOP $keys MIN|MAX", &["COUNT $count"]),
        ("ZCOUNT|ZREMRANGEBYSCORE $key $bound $bound", &[]),
        ("ZREMRANGEBYRANK $key $rank $rank", &[]),
        ("ZRANGE|ZREVRANGE $key $rank $rank", &["WITHSCORES", "WITHSCORES", "REV", "LIMIT 0 1"]),
        ("ZRANGE $key $bound $bound BYSCORE", &["WITHSCORES", "REV", "LIMIT $count $count"]),
        ("ZRANGEBYSCORE|ZREVRANGEBYSCORE $key $bound $bound", RANGE_OPTIONS),
        ("ZRANGESTORE $key $key $rank $rank", &["REV", "REV", "WITHSCORES"]),
        ("ZRANGESTORE $key $key $bound $bound BYSCORE", &["REV", "LIMIT $count $count"]),
        ("ZRANDMEMBER $key $count|-7|400", &["WITHSCORES"]),
        ("ZUNION|ZINTER|ZDIFF $keys", &["WITHSCORES", "WITHSCORES", "AGGREGATE SUM|MIN|MAX"]),
        ("ZUNION|ZINTER 2 $any $any WEIGHTS $score $score", &["WITHSCORES", "AGGREGATE MIN|MAX"]),
        ("ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE $key $keys", &["AGGREGATE SUM|MIN|MAX"]),
        ("ZUNIONSTORE|ZINTERSTORE $key 2 $any $any", &["WEIGHTS $score|nan $score"]),
        ("ZINTERCARD $keys", &["LIMIT $count"]),
        ("ZSCAN $key 0", SCAN_OPTIONS),
        SORT,
        SORT_BY,
        SORT_GET,
    ],
};

/// Ranges of members are defined only where all scores are the same.
const EQUAL_SCORES: Family = Family {
    fills: &[("ZADD $same", "0 $member")],
    forms: &[
        ("ZLEXCOUNT|ZREMRANGEBYLEX $key $lex $lex", &[]),
        ("ZRANGEBYLEX|ZREVRANGEBYLEX $key $lex $lex", RANGE_OPTIONS),
        ("ZRANGE $key $lex $lex BYLEX", &["REV", "REV", "LIMIT $count $count", "WITHSCORES"]),
        ("ZRANGESTORE $key $key $lex $lex BYLEX", &["REV", "LIMIT $count $count"]),
    ],
};

const CLAIM_OPTIONS: &[&str] =
    &["JUSTID|FORCE", "FORCE", "IDLE $ms|-1", "TIME 1000|-1", "RETRYCOUNT $count", "LASTID $id"];

const STREAMS: Family = Family {
    fills: &[
        ("XADD $same $newid", "$member $member"),
        ("XADD $same $newid f $value", ""),
        ("XGROUP CREATE $same $group 0", ""),
        ("XADD $same $newid f $value", ""),
        ("XREADGROUP GROUP $group $consumer COUNT 2 STREAMS $same >", ""),
    ],
    forms: &[
        ("XADD $key $newid $member $member", &["$member $member"]),
        ("XADD $key $newid|$newid|$newid|$newid|$newid|$id|$id|* f $member", &[]),
        ("XADD $key NOMKSTREAM $newid f v", &[]),
        ("XADD $key MAXLEN $count|9 $newid f v", &[]),
        ("XADD $key MAXLEN|MINID =|~ $count|9 $newid f v", &[]),
        ("XADD $key MINID ~ $id LIMIT $count $newid f v", &[]),
        ("XTRIM $key MAXLEN =|~ $count|9", &["LIMIT $count"]),
        ("XTRIM $key MINID $id", &[]),
        ("XDEL $key $id", &["$id"]),
        ("XLEN $key", &[]),
        ("XRANGE $key -|$from +|$from", &["COUNT $count"]),
        ("XREVRANGE $key +|$from -|$from", &["COUNT $count"]),
        ("XREAD STREAMS $key 0|$id|$|>|+", &[]),
        ("XREAD COUNT $count STREAMS $key $key 0|$id $id|$", &[]),
        ("XSETID $key $newid|$id", &["ENTRIESADDED $count|100", "MAXDELETEDID $id"]),
        ("XGROUP CREATE $key $group 0|$|$id", &["MKSTREAM", "ENTRIESREAD $count"]),
        ("XGROUP SETID $key $group 0|$|$id", &["ENTRIESREAD $count"]),
        ("XGROUP DESTROY $key $group", &[]),
        ("XGROUP CREATECONSUMER|DELCONSUMER $key $group $consumer", &[]),
        ("XREADGROUP GROUP $group $consumer STREAMS $key >|>|0|$id|$", &[]),
        ("XREADGROUP GROUP $group $consumer COUNT $count STREAMS $key $key >|0 >|$id", &[]),
        ("XREADGROUP GROUP $group $consumer NOACK COUNT 1 STREAMS $key >|0", &[]),
        ("XACK $key $group $id", &["$id"]),
        ("XPENDING $key $group", &[]),
        ("XPENDING $key $group -|$from +|$from $count|99", &["$consumer"]),
        ("XPENDING $key $group IDLE 0|$idle - + 99", &["$consumer"]),
        ("XCLAIM $key $group $consumer 0|0|$idle $id $id $id", CLAIM_OPTIONS),
        ("XAUTOCLAIM $key $group $consumer 0|0|$idle -|$from", &["COUNT $count", "JUSTID"]),
        ("XINFO STREAM|GROUPS $key", &[]),
        ("XINFO STREAM $key FULL", &["COUNT $count"]),
        ("XINFO CONSUMERS $key $group", &[]),
    ],
};

const COUNTERS: Family = Family {
    fills: &[("PFADD $same", "$value")],
    forms: &[
        ("PFADD $key", &["$member", "$value"]),
        ("PFCOUNT $key", &["$key"]),
        ("PFMERGE $key", &["$key"]),
        ("PFADD|PFCOUNT|PFMERGE $key", &[]),
        ("SETNX $key text|HYLL|HYLL0123456789abcdef", &[]),
    ],
};

const SEARCH_OPTIONS: &[&str] =
    &["ASC|DESC", "WITHCOORD|WITHDIST|WITHHASH", "WITHDIST", "COUNT $count", "COUNT 2 ANY"];
/// Distances go to a key that is not searched, as they would all stand for the same place.
const STORE_OPTIONS: &[&str] = &["ASC|DESC", "COUNT $count", "STORE $key", "STOREDIST {a}9"];

const PLACES: Family = Family {
    fills: &[("GEOADD $same", "$place $member")],
    forms: &[
        ("GEOADD $key $place $member", &["$place $member"]),
        ("GEOADD $key NX|XX|CH XX|CH $place $member", &[]),
        ("GEOADD $key 180.1|-181|nan|13 85.06|-86|inf $member", &[]),
        ("GEOPOS|GEOHASH $key", &["$member"]),
        ("GEODIST $key $member $member", &["M|KM|FT|MI"]),
        ("GEORADIUS|GEORADIUS_RO $key $place $length $unit", SEARCH_OPTIONS),
        ("GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO $key $member $length $unit", SEARCH_OPTIONS),
        ("GEORADIUS $key $place $length $unit", STORE_OPTIONS),
        ("GEORADIUSBYMEMBER $key $member $length $unit", STORE_OPTIONS),
        ("GEOSEARCH $key $center $shape", SEARCH_OPTIONS),
        ("GEOSEARCH $key $center|$shape $center|$shape", &["$center|$shape", "STOREDIST"]),
        ("GEOSEARCHSTORE $key $key $center $shape", &["ASC|DESC", "COUNT $count", "WITHDIST"]),
        ("GEOSEARCHSTORE {a}9 $key $center $shape STOREDIST", &["COUNT $count"]),
        ("ZREM|ZSCORE $key $member", &[]),
    ],
};

/// Scripts on two keys, with a value and a time to live in milliseconds.
const STRING_SCRIPTS: &[&str] = &[
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
    "return {redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]), redis.call('GET', KEYS[2])}",
    "local old = redis.call('MGET', KEYS[1], KEYS[2]) \
     redis.call('MSET', KEYS[1], old[2] or ARGV[1], KEYS[2], old[1] or #ARGV[1] / 4) return old",
    "local n = redis.pcall('INCRBY', KEYS[1], #ARGV[1]) \
     if type(n) == 'number' then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return n",
    "redis.setresp(3) return {redis.call('GET', KEYS[1]) == nil, {double = #ARGV[1] / 8}}",
    "return {#ARGV[1] / -3, true, false, redis.status_reply('FINE'), {map = {a = 1}}, nil, 1}",
    "redis.call('APPEND', KEYS[1], redis.sha1hex(ARGV[1])) return redis.error_reply('MINE no')",
    "local text = cjson.encode({ARGV[1], #ARGV[1] / 7}) return {text, cjson.decode(text)[1]}",
    "redis.call('SET', KEYS[1], 2^(#ARGV[1] % 53)) return bit.tobit(#ARGV[1] * 2^50 + 77)",
    "return {bit.tohex(bit.rol(#ARGV[1], 29)), struct.pack('>I2<i4s', #ARGV[1], -2, KEYS[1])}",
];

/// The same for collections. Each reads what it has written.
const COLLECTION_SCRIPTS: &[&str] = &[
    "return {redis.pcall('HINCRBY', KEYS[1], 'n', #ARGV[1]), redis.pcall('HLEN', KEYS[1]), \
     redis.pcall('COPY', KEYS[1], KEYS[2], 'REPLACE'), redis.pcall('HDEL', KEYS[1], 'n')}",
    "local job = redis.pcall('RPOP', KEYS[1]) if type(job) ~= 'string' then return job end \
     redis.pcall('LPUSH', KEYS[2], job, #job) return redis.pcall('LRANGE', KEYS[2], 0, 2)",
    "return {redis.pcall('ZREMRANGEBYSCORE', KEYS[1], 0, #ARGV[1] / 8), \
     redis.pcall('ZADD', KEYS[1], #ARGV[1], 'm1'), redis.call('PEXPIRE', KEYS[1], ARGV[2]), \
     redis.pcall('ZCARD', KEYS[1])}",
    "redis.call('DEL', KEYS[1]) redis.call('SADD', KEYS[1], 'm1', 2) \
     return {redis.pcall('SUNIONSTORE', KEYS[2], KEYS[1], KEYS[2]), redis.call('TYPE', KEYS[2])}",
    "return {redis.pcall('XTRIM', KEYS[1], 'MAXLEN', 2), \
     redis.pcall('RENAME', KEYS[1], KEYS[2]), redis.pcall('XRANGE', KEYS[2], '-', '+')}",
];
