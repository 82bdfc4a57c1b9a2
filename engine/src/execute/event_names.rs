//! The event that the changes of each operation make, unless its handler names another.

use crate::EventName;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::{algebra, list, zadd, zcombine, zset};

#[inline(always)]
pub(super) const fn of(view: &CommandView<'_>) -> EventName {
    use EventName::*;
    let flags = view.flags;
    match view.op {
        Op::Set | Op::MSet | Op::MSetNx | Op::MSetIfNewer | Op::Bitwise => Set,
        Op::SetIf | Op::SetIfLong => Set,
        Op::Append => Append,
        Op::SetRange => SetRange,
        Op::IncrBy => IncrBy,
        Op::IncrByFloat => IncrByFloat,
        Op::PfAdd | Op::PfMerge => PfAdd,
        Op::HSet | Op::HSetEx | Op::RenewHolds => HSet,
        Op::HPersist => HPersist,
        Op::ExpireFields => HExpired,
        Op::HDel | Op::HGetDel | Op::ForgetFailures => HDel,
        Op::HIncrBy => HIncrBy,
        Op::HIncrByFloat => HIncrByFloat,
        Op::LPush => push(flags),
        Op::LPop | Op::LMPop | Op::BLPop => pop(flags),
        Op::LSet => LSet,
        Op::LTrim => LTrim,
        Op::LRem => LRem,
        Op::LInsert => LInsert,
        Op::SAdd => SAdd,
        Op::SRem => SRem,
        Op::SPop => SPop,
        Op::SStore if flags & algebra::UNION != 0 => SUnionStore,
        Op::SStore if flags & algebra::DIFFERENCE != 0 => SDiffStore,
        Op::SStore => SInterStore,
        Op::ZAdd if flags & zadd::INCR != 0 => ZIncr,
        Op::ZAdd => ZAdd,
        Op::ZRem => ZRem,
        Op::ZPop | Op::ZMPop | Op::BZPop if flags & zset::REV != 0 => ZPopMax,
        Op::ZPop | Op::ZMPop | Op::BZPop => ZPopMin,
        Op::ZRangeStore => ZRangeStore,
        Op::ZCombineStore if flags & zcombine::INTER != 0 => ZInterStore,
        Op::ZCombineStore if flags & zcombine::DIFF != 0 => ZDiffStore,
        Op::ZCombineStore => ZUnionStore,
        Op::GeoRadius => GeoRadiusStore,
        Op::GeoSearchStore => GeoSearchStore,
        Op::XAdd => XAdd,
        Op::XTrim => XTrim,
        Op::XDel => XDel,
        Op::Sort => SortStore,
        Op::AppendPiece => Restore,
        _ => Changed,
    }
}

pub(super) const fn push(flags: u8) -> EventName {
    if flags & list::TO_TAIL == 0 { EventName::LPush } else { EventName::RPush }
}

pub(super) const fn pop(flags: u8) -> EventName {
    if flags & list::FROM_TAIL == 0 { EventName::LPop } else { EventName::RPop }
}
