//! The names of key events, with their classes (Redis, "Keyspace notifications").

use crate::EventClasses;

macro_rules! names {
    ($($name:ident = $code:literal $text:literal $class:ident;)*) => {
        /// What has happened to a key. The codes are stored in the log, and are below 128.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum EventName {
            /// A change for which Redis has no event. Only tracking needs it.
            Changed = 0,
            /// A change whose coordinator has not logged its events, because notifications were
            /// off there.
            Unknown = 1,
            /// A database was emptied, or all. Its key is empty.
            Flush = 2,
            /// In place of a key it has the [`KeyEvent::writer`](crate::KeyEvent::writer) of the
            /// following events.
            Writer = 3,
            $(#[doc = concat!("`", $text, "`.")] $name = $code,)*
        }

        impl EventName {
            /// The name in notifications; empty if it has no class.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                    _ => "",
                }
            }

            /// The class that turns its notifications on.
            pub const fn class(self) -> EventClasses {
                match self {
                    $(Self::$name => EventClasses::$class,)*
                    _ => EventClasses::NONE,
                }
            }

            pub(crate) const fn from_code(code: u8) -> Self {
                match code {
                    0 => Self::Changed,
                    2 => Self::Flush,
                    3 => Self::Writer,
                    $($code => Self::$name,)*
                    _ => Self::Unknown,
                }
            }
        }
    };
}

names! {
    New = 4 "new" NEW;
    Del = 5 "del" GENERIC;
    Expire = 6 "expire" GENERIC;
    Persist = 7 "persist" GENERIC;
    RenameFrom = 8 "rename_from" GENERIC;
    RenameTo = 9 "rename_to" GENERIC;
    MoveFrom = 10 "move_from" GENERIC;
    MoveTo = 11 "move_to" GENERIC;
    CopyTo = 12 "copy_to" GENERIC;
    Restore = 13 "restore" GENERIC;
    Expired = 14 "expired" EXPIRED;
    Set = 15 "set" STRING;
    SetRange = 16 "setrange" STRING;
    Append = 17 "append" STRING;
    IncrBy = 18 "incrby" STRING;
    IncrByFloat = 19 "incrbyfloat" STRING;
    SetBit = 20 "setbit" STRING;
    PfAdd = 21 "pfadd" STRING;
    LPush = 22 "lpush" LIST;
    RPush = 23 "rpush" LIST;
    LPop = 24 "lpop" LIST;
    RPop = 25 "rpop" LIST;
    LInsert = 26 "linsert" LIST;
    LSet = 27 "lset" LIST;
    LRem = 28 "lrem" LIST;
    LTrim = 29 "ltrim" LIST;
    SortStore = 30 "sortstore" LIST;
    HSet = 31 "hset" HASH;
    HIncrBy = 32 "hincrby" HASH;
    HIncrByFloat = 33 "hincrbyfloat" HASH;
    HDel = 34 "hdel" HASH;
    SAdd = 35 "sadd" SET;
    SRem = 36 "srem" SET;
    SPop = 37 "spop" SET;
    SInterStore = 38 "sinterstore" SET;
    SUnionStore = 39 "sunionstore" SET;
    SDiffStore = 40 "sdiffstore" SET;
    ZAdd = 41 "zadd" SORTED_SET;
    ZIncr = 42 "zincr" SORTED_SET;
    ZRem = 43 "zrem" SORTED_SET;
    ZRemRangeByRank = 44 "zremrangebyrank" SORTED_SET;
    ZRemRangeByScore = 45 "zremrangebyscore" SORTED_SET;
    ZRemRangeByLex = 46 "zremrangebylex" SORTED_SET;
    ZPopMin = 47 "zpopmin" SORTED_SET;
    ZPopMax = 48 "zpopmax" SORTED_SET;
    ZRangeStore = 49 "zrangestore" SORTED_SET;
    ZInterStore = 50 "zinterstore" SORTED_SET;
    ZUnionStore = 51 "zunionstore" SORTED_SET;
    ZDiffStore = 52 "zdiffstore" SORTED_SET;
    GeoRadiusStore = 53 "georadiusstore" SORTED_SET;
    GeoSearchStore = 54 "geosearchstore" SORTED_SET;
    XAdd = 55 "xadd" STREAM;
    XTrim = 56 "xtrim" STREAM;
    XDel = 57 "xdel" STREAM;
    XSetId = 58 "xsetid" STREAM;
    XGroupCreate = 59 "xgroup-create" STREAM;
    XGroupSetId = 60 "xgroup-setid" STREAM;
    XGroupDestroy = 61 "xgroup-destroy" STREAM;
    XGroupCreateConsumer = 62 "xgroup-createconsumer" STREAM;
    XGroupDelConsumer = 63 "xgroup-delconsumer" STREAM;
    HExpire = 64 "hexpire" HASH;
    HPersist = 65 "hpersist" HASH;
    HExpired = 66 "hexpired" HASH;
}
