//! The row of each command says truly whether it can make the store larger. A full node goes by
//! that, so a row that says too little gets it killed.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::tests::Shard;
use crate::command::additions::Adds;
use crate::command::properties::Role;
use crate::command::{SPECS, Selection, decode, decode_in, lookup};
use crate::{Database, Reply, WallMillis};

/// `*` stands for a long name, and `#` for a dump of `s`.
const DATA: &str = "SET s 1;SET timed 1 EX 99;HSET h f 1 * 2;RPUSH {m}a 1;\
    HSETEX th EX 99 FIELDS 2 f 1 g 2;\
    RPUSH l 3 2 1;SADD set a b *;ZADD z 1 a 2 b;GEOADD geo 1 1 a;PFADD hll a;XADD x 1 f v;\
    XADD x 2 f v;XADD x 3 f v;XGROUP CREATE x g 0;XREADGROUP GROUP g c COUNT 2 STREAMS x >";

/// Forms of commands that make that data larger. A full node refuses or bounds them.
const GROWING: &str = "SET new 1;PUT new 1;APPEND s *;INCR new;DECR new;INCRBY new 1;DECRBY new 1;\
    INCRBYFLOAT new 1;MSET new 1;MSETNX new 1;MSETEX 1 new 1;SETRANGE s 99 x;GETSET s *;\
    SETNX new 1;SETEX new 9 1;PSETEX new 9 1;SETBIT s 999 1;BITFIELD s SET u8 999 1;\
    GETEX s EX 9;GETEX s PXAT 9999999;\
    HSET h * *;HMSET h * *;HSETNX h new *;HINCRBY new f 1;HINCRBYFLOAT new f 1;\
    HSETEX h EX 9 FIELDS 1 f 1;HEXPIRE h 9 FIELDS 1 *;HPEXPIRE h 9 FIELDS 1 *;\
    HEXPIREAT h 9999 FIELDS 1 *;HPEXPIREAT h 9999999 FIELDS 1 *;HGETEX h EX 9 FIELDS 1 *;\
    HGETEX h PXAT 9999999 FIELDS 1 *;\
    LPUSH l *;RPUSH l *;LPUSHX l *;RPUSHX l *;LSET l 0 *;LINSERT l BEFORE 1 *;\
    LMOVE l * LEFT LEFT;RPOPLPUSH l *;BLMOVE l * LEFT LEFT 0;BRPOPLPUSH l * 0;\
    SADD new a;SMOVE set * a;SINTERSTORE new set;SUNIONSTORE new set;SDIFFSTORE new set;\
    ZADD z 1 *;ZINCRBY z 1 *;ZRANGESTORE new z 0 -1;ZUNIONSTORE new 1 z;ZINTERSTORE new 1 z;\
    ZDIFFSTORE new 1 z;GEOADD geo 1 1 *;GEOSEARCHSTORE new geo FROMMEMBER a BYRADIUS 1 km;\
    GEORADIUS geo 1 1 1 km STORE new;GEORADIUSBYMEMBER geo a 1 km STORE new;\
    XADD x 9 f *;XGROUP CREATE x * 0;XGROUP CREATECONSUMER x g *;\
    XREADGROUP GROUP g c STREAMS x >;XREADGROUP GROUP g * NOACK STREAMS x 0;XCLAIM x g * 0 1;\
    XCLAIM x g c 0 3 FORCE;XAUTOCLAIM x g * 0 0;PFADD new a;\
    EXPIRE s 9;PEXPIRE h 9;EXPIREAT s 9999;PEXPIREAT s 9999999;\
    KV.RENAME l {l}*;KV.RENAME {m}a {m}b PXAT 9999999;SORT l STORE new;\
    RESTORE new 0 #";

/// Forms that never make any data larger. A full node takes them.
const OTHERS: &str = "GETDEL s;GETEX s;GETEX timed PERSIST;GETEX s PXAT 1;DELEX s;DELEX s IFEQ 1;\
    DELIFEQ s 1;DEL s h;UNLINK l;PERSIST timed;EXPIRE s 0;PEXPIRE s -1;\
    EXPIREAT s 1;PEXPIREAT s 1;KV.RENAME {m}a {m}b;\
    HDEL h f;HGETDEL th FIELDS 1 f;HPERSIST th FIELDS 1 f;HGETEX h FIELDS 1 f;\
    HGETEX th PERSIST FIELDS 1 f;HGETEX h EXAT 1 FIELDS 1 f;HEXPIRE h 0 FIELDS 1 f;\
    HPEXPIREAT h 1 FIELDS 1 f;\
    LPOP l;RPOP l 2;LMPOP 1 l LEFT;BLPOP l 0;BRPOP l 0;BLMPOP 0 1 l LEFT;LTRIM l 1 1;LREM l 0 2;\
    SREM set a;SPOP set;ZREM z a;ZREMRANGEBYRANK z 0 0;ZREMRANGEBYSCORE z 1 1;\
    ZREMRANGEBYLEX z - +;ZPOPMIN z;ZPOPMAX z;ZMPOP 1 z MIN;BZPOPMIN z 0;BZPOPMAX z 0;\
    BZMPOP 0 1 z MIN;XTRIM x MAXLEN 1;XDEL x 2;XDELEX x IDS 1 2;XACK x g 1;XACKDEL x g IDS 1 1;\
    XGROUP SETID x g 99999999999-99999999999 ENTRIESREAD 99999999999;XGROUP DELCONSUMER x g c;\
    XGROUP DESTROY x g;PFCOUNT hll;BITFIELD s GET u8 999;GEORADIUS geo 1 1 1 km";

/// The same for commands that cannot run on a bucket alone. `tests/cluster/overdraft.rs` measures
/// them.
const GROWING_ON_COORDINATOR: &str =
    "RENAME s t;RENAMENX s t;COPY s t;MOVE s 1;BITOP NOT t s;PFMERGE t s";

/// Those that only remove, and cannot run on a bucket alone either.
const FLUSHES: &str = "FLUSHALL;FLUSHDB";

/// Commands that a full node refuses whatever they do: `XSETID` as in Redis, and the later pieces
/// of a restore.
const REFUSED: &str = "xsetid kv.append";

/// Writes that have no effect of their own on a shard: they go to the controller, or carry another.
const INDIRECT: &str = "kv.users kv.session kv.once";

/// Commands that are no writes: they get no access to change a store, or consist of other commands.
const NO_WRITES: &str = "ping echo hello auth quit reset select client command info config acl \
    cluster readonly readwrite asking subscribe unsubscribe psubscribe punsubscribe ssubscribe \
    sunsubscribe publish spublish pubsub dbsize keys randomkey scan time role slowlog latency \
    kv.config kv.status kv.backup kv.load kv.notebackup wait multi exec discard watch \
    unwatch get strlen mget getrange substr lcs getbit bitcount bitpos bitfield_ro hget hmget \
    hgetall hkeys hvals hlen hexists hstrlen hrandfield hscan llen lindex lrange lpos srandmember \
    scard sismember smismember smembers sscan sinter sunion sdiff sintercard zcard zscore zmscore \
    zrank zrevrank zcount zlexcount zrange zrevrange zrangebyscore zrevrangebyscore zrangebylex \
    zrevrangebylex zrandmember zscan zunion zinter zdiff zintercard geopos geohash geodist \
    geosearch georadius_ro georadiusbymember_ro xlen xrange xrevrange xread xpending xinfo exists \
    touch type ttl pttl expiretime pexpiretime sort_ro dump object memory eval evalsha eval_ro \
    evalsha_ro script function kv.order monitor kv.hotkeys kv.queues save \
    bgsave lastsave waitaof httl hpttl hexpiretime hpexpiretime digest fcall fcall_ro";

fn filled() -> Shard {
    let mut shard = Shard::new();
    for line in DATA.split(';') {
        let (reply, ..) = run(&mut shard, line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
    shard
}

/// The reply, what the table says that the command adds, and whether the store has grown.
fn run(shard: &mut Shard, line: &str) -> (Reply, Adds, bool) {
    let mut expand = |word: &str| match word {
        "#" => shard.call(&["DUMP", "s"]).as_bytes().expect("it exists").to_vec(),
        _ => word.replace('*', &"n".repeat(60)).into_bytes(),
    };
    let words: Vec<_> = line.split(' ').map(&mut expand).collect();
    let args: Vec<_> = words.iter().map(Vec::as_slice).collect();
    let adds = decode(&args, WallMillis(shard.now_ms)).expect(line).view().adds();
    let before = shard.memory_bytes();
    (shard.call(&args), adds, shard.memory_bytes() > before)
}

#[test]
fn each_form_grows_the_store_if_and_only_if_its_row_says_so() {
    let mut wrong = Vec::new();
    for (lines, grows) in [(GROWING, true), (OTHERS, false)] {
        for line in lines.split(';') {
            let (reply, adds, has_grown) = run(&mut filled(), line);
            let is_error = matches!(reply, Reply::Error(_));
            if is_error || has_grown != grows || (adds != Adds::Nothing) != grows {
                wrong.push(format!("{line}: adds {adds:?}, has grown: {has_grown}, {reply:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    for (lines, grows) in [(GROWING_ON_COORDINATOR, true), (FLUSHES, false)] {
        for line in lines.split(';') {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let selection = Selection::of(Database::numbered(0).expect("it exists"));
            let command = decode_in(selection, lookup(args[0]).expect(line), &args, WallMillis(1));
            let adds = command.expect(line).view().adds();
            assert_eq!(adds != Adds::Nothing, grows, "{line}");
        }
    }
}

#[test]
fn each_command_has_a_case() {
    let forms =
        [GROWING, GROWING_ON_COORDINATOR, OTHERS, FLUSHES].into_iter().flat_map(|it| it.split(';'));
    let mut names = BTreeSet::from_iter(forms.filter_map(|line| line.split(' ').next()));
    let spec_of = |name: &str| lookup(name.as_bytes()).expect(name);
    for name in REFUSED.split(' ') {
        assert!(spec_of(name).has_flag("denyoom") && names.insert(name), "{name}");
    }
    let writes = Vec::from_iter(NO_WRITES.split(' ').filter(|it| spec_of(it).has_flag("write")));
    assert!(writes.is_empty(), "add forms of {writes:?}");
    names.extend(NO_WRITES.split(' '));
    names.extend(INDIRECT.split(' '));
    let known = BTreeSet::from_iter(names.into_iter().map(|name| spec_of(name).name));
    let missing = Vec::from_iter(SPECS.iter().map(|it| it.name).filter(|it| !known.contains(it)));
    assert!(missing.is_empty(), "add a case for {missing:?}");
}

fn forms() -> impl Strategy<Value = Vec<&'static str>> {
    let all = GROWING.split(';').chain(OTHERS.split(';'));
    // A coordinator's operations may need long values, which a bucket does not give them.
    let is_on_keys = |line: &&str| {
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        decode(&args, WallMillis(1)).is_ok_and(|it| it.op().properties().on == Role::Shard)
    };
    let lasting = all.filter(is_on_keys);
    prop::collection::vec(prop::sample::select(Vec::from_iter(lasting)), 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn what_adds_nothing_grows_no_store(lines in forms()) {
        let mut shard = filled();
        for line in lines {
            let (_, adds, has_grown) = run(&mut shard, line);
            prop_assert!(adds != Adds::Nothing || !has_grown, "{line}");
        }
    }
}
