//! What each command does to its keys, as the key specifications of Redis say.
//!
//! A command that is not named here needs the right to read if it only reads, and else both rights.

use std::sync::LazyLock;

use coracle_engine::command::{CommandId, SPECS, Scope, Spec, parse_integer};

use crate::patterns::Rights;

/// How a command names what it reaches.
#[derive(Clone, Copy)]
pub(crate) enum Reach {
    Nothing,
    /// Keys at the positions that its row declares, with the needs of the first and of the others.
    Keys(Rights, Rights),
    /// One key, whose needs depend on the options.
    Options,
    /// Keys whose positions depend on the arguments.
    MovableKeys(Rights, Rights),
    /// The keys that a script declares.
    Script(Rights),
    /// Any key.
    AllKeys(Rights),
    /// Channels, in this many arguments.
    Channels(usize),
    ChannelPatterns,
    /// Whatever the command inside it reaches.
    Once,
    /// The users. Rules that were written for Redis cannot forbid it by its own name.
    Users,
}

/// By [`Spec::index`].
pub(crate) static REACHES: LazyLock<Box<[Reach]>> =
    LazyLock::new(|| SPECS.iter().map(reach).collect());

fn reach(spec: &Spec) -> Reach {
    use CommandId::*;
    let (first, others) = needs(spec);
    match spec.id {
        Set | Put | BitField => Reach::Options,
        Sort | SortRo => Reach::MovableKeys(first, others),
        KvOnce => Reach::Once,
        KvUsers => Reach::Users,
        KvBackup | KvHotKeys | KvQueues => Reach::AllKeys(Rights::Read),
        Publish | SPublish => Reach::Channels(1),
        Subscribe | SSubscribe => Reach::Channels(usize::MAX),
        PSubscribe => Reach::ChannelPatterns,
        _ if spec.has_flag("movablekeys") && spec.scope == Scope::Script => Reach::Script(first),
        _ if spec.has_flag("movablekeys") => Reach::MovableKeys(first, others),
        _ if spec.first_key > 0 => Reach::Keys(first, others),
        _ => Reach::Nothing,
    }
}

/// The needs of the first key, and of the others.
fn needs(spec: &Spec) -> (Rights, Rights) {
    use CommandId::*;
    use Rights::{Any, Both, Read, Write};
    match spec.id {
        Exists | Touch | Type | Watch | Object | Memory | StrLen | HExists | HLen | HStrLen
        | LLen | SCard | SIsMember | ZCard | XLen => (Any, Any),
        // Their replies show nothing of the old value.
        Append | SetRange | SetNx | SetEx | PSetEx | MSet | MSetNx | Del | Unlink | Expire
        | PExpire | ExpireAt | PExpireAt | Persist | Restore | KvAppend | HSet | HMSet | HSetNx
        | HDel | LPush | RPush | LPushX | RPushX | LInsert | LRem | LSet | LTrim | SAdd | SRem
        | ZAdd | ZRem | ZRemRangeByLex | ZRemRangeByRank | ZRemRangeByScore | GeoAdd | PfAdd
        | XAdd | XDel | XTrim | XSetId | XGroup | XAck | HExpire | HPExpire | HExpireAt
        | HPExpireAt | HPersist | HSetEx | DelEx | DelIfEq | MSetEx | XDelEx | XAckDel => {
            (Write, Write)
        }
        BitOp | SDiffStore | SInterStore | SUnionStore | ZDiffStore | ZInterStore | ZUnionStore
        | ZRangeStore | GeoSearchStore => (Write, Read),
        Copy | Sort | GeoRadius | GeoRadiusByMember => (Read, Write),
        Rename | RenameNx | KvRename | LMove | BLMove | RPopLPush | BRPopLPush | SMove => {
            (Both, Write)
        }
        PfMerge => (Both, Read),
        _ if spec.has_flag("readonly") => (Read, Read),
        _ => (Both, Both),
    }
}

/// The needs of a command of [`Reach::Options`].
#[inline]
pub(crate) fn needs_of_options(spec: &Spec, args: &[&[u8]]) -> Rights {
    let has =
        |from: usize, word: &[u8]| args.iter().skip(from).any(|it| it.eq_ignore_ascii_case(word));
    match spec.id {
        CommandId::BitField if has(2, b"set") || has(2, b"incrby") => Rights::Both,
        CommandId::BitField => Rights::Read,
        _ if has(3, b"get") => Rights::Both,
        _ => Rights::Write,
    }
}

/// The keys that `EVAL` or one of its forms declares. With a wrong count it is not executed.
pub(crate) fn of_script<'a>(args: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    let count = args.get(2).and_then(|count| usize::try_from(parse_integer(count)?).ok());
    count.and_then(|count| args[3..].get(..count)).unwrap_or_default()
}
