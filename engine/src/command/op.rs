//! Questions about a command that its row in the table answers.

use crate::command::encoding::CommandView;
use crate::command::field::Fields;
use crate::command::flags::{ANY_TYPE, ONE_DATABASE, TIMED, set, splice, stream};
use crate::command::hash_holds::is_holds_key;
use crate::command::limits::HYPERLOGLOG_BYTES;
use crate::command::properties::{Access, Cost, Growth, Old, Properties, Role};
use crate::command::table::Op;
use crate::planted::{Bug, planted};
use crate::{Database, SlotId};

impl Op {
    #[inline]
    pub(crate) const fn properties(self) -> &'static Properties {
        &self.definition().properties
    }

    pub(crate) const fn access(self) -> Access {
        self.properties().access
    }

    /// Whether it concerns all keys of a group, or of all groups.
    pub(crate) const fn is_keyspace_wide(self) -> bool {
        matches!(self.properties().on, Role::Keyspace)
    }

    /// Whether it carries several forwarded commands to the leader of their bucket.
    pub(crate) const fn is_batch(self) -> bool {
        matches!(self.properties().on, Role::Batch)
    }

    /// Whether it is a log entry of two-phase commit.
    pub(crate) const fn is_two_phase(self) -> bool {
        matches!(self.properties().on, Role::TwoPhase)
    }

    /// Whether it is a leader's removal of the fields that are due.
    pub(crate) const fn is_sweep(self) -> bool {
        matches!(self, Self::ExpireFields)
    }

    /// Whether only a [`Workspace`](crate::Workspace) executes it, wherever its keys are. It
    /// reaches no log and no other node.
    pub(crate) const fn needs_coordinator(self) -> bool {
        matches!(self.properties().on, Role::Coordinator)
    }

    /// Whether it may be a part of a transaction or batch.
    pub(crate) const fn is_part(self) -> bool {
        matches!(self.properties().on, Role::Shard | Role::Coordinator)
    }

    /// Whether its reply is right only on committed keys, and not behind writes to copies of them.
    pub(crate) const fn needs_committed_keys(self) -> bool {
        matches!(self, Self::Version | Self::NewClient)
    }

    /// Whether it may take too long for a core, so that it is handed out as a [`Job`](crate::Job).
    pub(crate) const fn is_slow(self) -> bool {
        matches!(self, Self::Script | Self::List)
            || matches!(self.properties().cost, Cost::Quadratic | Cost::Heavy)
    }

    /// Whether its reply is about as long as the collection of its key, if the key has one.
    pub(crate) const fn returns_whole_collection(self) -> bool {
        matches!(self, Self::Dump)
    }

    /// Whether it takes elements from a collection, and returns them.
    pub(crate) const fn pops(self) -> bool {
        matches!(self, Self::LPop | Self::LMPop | Self::BLPop | Self::LMove | Self::SPop)
            || matches!(self, Self::ZPop | Self::ZMPop | Self::BZPop)
    }

    /// Whether it removes the elements that are among its arguments.
    pub(crate) const fn removes_arguments(self) -> bool {
        matches!(self, Self::ZRem | Self::LRem | Self::SRem)
    }

    /// Whether a client removes elements by it, in any way.
    pub(crate) const fn removes_elements(self) -> bool {
        self.pops()
            || self.removes_arguments()
            || matches!(self, Self::LTrim | Self::ZRemRange | Self::HDel | Self::XDel)
            || matches!(self, Self::HGetDel | Self::XDelEx | Self::XAckDel)
    }

    /// Whether it may add its arguments to a list.
    pub(crate) const fn may_push_arguments(self) -> bool {
        matches!(self, Self::LPush | Self::LInsert | Self::Script)
    }

    /// Whether it sets or shows the times of fields, which takes the exact time of the command.
    pub(crate) const fn uses_field_times(self) -> bool {
        matches!(self, Self::HExpire | Self::HGetEx | Self::HSetEx | Self::HTtl)
    }

    /// Whether it takes the flag [`ORDERED`].
    pub(super) const fn has_order(self) -> bool {
        matches!(self, Self::HSet | Self::HSetEx | Self::HIncrBy | Self::HIncrByFloat)
            || matches!(self, Self::Restore | Self::RestoreLarge | Self::AppendPiece)
            || matches!(self, Self::SMembers | Self::SScan | Self::SPop | Self::SRandMember)
            || matches!(self, Self::Sort | Self::SortRo)
    }

    /// Whether it may have more than one key.
    pub(crate) const fn is_multi_key(self) -> bool {
        let signature = &self.definition().signature;
        signature.key_count > 1 || signature.has_commands
    }
}

impl<'a> CommandView<'a> {
    /// How much it needs of the old values of its own keys.
    ///
    /// `SET` is the only operation on keys whose properties depend on its flags. They are in old
    /// logs; a new option that changes a property gets an operation of its own.
    #[inline(always)]
    pub(crate) const fn old(&self) -> Old {
        match self.op {
            Op::Set if self.flags & set::GET != 0 => Old::Returned,
            Op::Set if self.flags & !(set::KEEP_TTL | set::BUSY | TIMED) != 0 => Old::Metadata,
            Op::Fetch if self.counted_keys() > 0 => Old::Returned,
            op => op.properties().old,
        }
    }

    /// Whether it removes entries of a stream with a look at all consumer groups.
    #[inline]
    pub(crate) const fn looks_at_groups(&self) -> bool {
        matches!(self.op, Op::XAdd | Op::XTrim | Op::XDelEx | Op::XAckDel)
            && self.flags & (stream::DEL_REF | stream::ACKED) != 0
    }

    /// The database of its first key, or else of its first script, if that is colocated.
    #[inline]
    pub(crate) fn colocated_database(&self) -> Option<Database> {
        let script = || self.steps().find(|step| step.op == Op::Script);
        let selected = || Some(script()?.script_selection().database());
        self.first_key().map(Database::of_key).or_else(selected).filter(|it| it.is_colocated())
    }

    /// A key of database 0 that begins with the prefix of a colocated database. Only an earlier
    /// release makes such a command, and that names another slot than this one would.
    pub(crate) fn reserved_key(&self, bucket_count: u16) -> Option<&'a [u8]> {
        let is_reserved = |step: &Self, position: usize, key: &[u8]| {
            Database::of_key(key).is_colocated() && {
                let slot = SlotId::of_key(key);
                slot.bucket(bucket_count) != step.slot.bucket(bucket_count)
                    || (position == 0 && slot != step.slot)
            }
        };
        self.steps().find_map(|step| {
            let mut keys = step.own_keys().enumerate();
            keys.find(|&(position, key)| is_reserved(&step, position, key)).map(|(_, key)| key)
        })
    }

    /// The database that a `FLUSHDB` empties; `None` for `FLUSHALL` and all other commands.
    pub(crate) fn flushed_database(&self) -> Option<Database> {
        (self.op == Op::Flush && self.flags & ONE_DATABASE != 0).then(|| self.database())
    }

    /// For a command without parts: whether the bytes or lengths of its keys' values matter.
    pub(crate) const fn needs_values(&self) -> bool {
        !matches!(self.old(), Old::Ignored | Old::Metadata)
    }

    /// For a command without parts: whether the rows of its keys' collections matter.
    pub(crate) const fn needs_rows(&self) -> bool {
        matches!(self.old(), Old::Rows | Old::Elements) || self.dumps_any_type()
    }

    /// Whether it is a `DUMP` that returns the elements of a collection as well as a string.
    const fn dumps_any_type(&self) -> bool {
        matches!(self.op, Op::Dump) && self.flags & ANY_TYPE != 0
    }

    /// Whether the reply contains elements of its keys' collections.
    pub(crate) fn returns_elements(&self) -> bool {
        self.steps().any(|step| step.old() == Old::Elements || step.dumps_any_type())
    }

    /// Whether the bytes of this key's long string decide more than its next bytes and the reply,
    /// so that a replica must not apply the command without them.
    pub(crate) fn depends_on_bytes(&self, key: &[u8]) -> bool {
        // The session counts the size of such a reply.
        let is_measured = self.op == Op::Exec && self.has_tag() && self.returns_elements();
        let validates = |step: &Self| step.op.properties().growth == Growth::ToRegisters;
        let mut deciding = self.steps().filter(|step| is_measured || validates(step));
        deciding.any(|step| step.keys().any(|it| it == key))
    }

    /// Whether it, or one of its parts, can change a key.
    pub(crate) fn may_write(&self) -> bool {
        self.steps().any(|step| match step.op {
            Op::Script => !step.is_read_only_script(),
            op => op.access() == Access::Write,
        })
    }

    /// Whether its entry would change a key because a client has asked for that.
    #[cold]
    pub(crate) fn writes_for_client(&self) -> bool {
        let is_meant = |op: Op| {
            op.access() == Access::Write
                && (op.is_part() || op.is_keyspace_wide())
                && !matches!(op, Op::Note | Op::Return | Op::ExpireFields)
        };
        self.slot != SlotId::CONTROLLER && self.steps().any(|step| is_meant(step.op))
    }

    /// Whether this step of two-phase commit takes locks and does nothing under them.
    pub(crate) fn only_locks(&self) -> bool {
        self.parts().all(|part| part.op == Op::Exists)
    }

    /// Whether the reply contains values of its keys.
    pub(crate) fn returns_values(&self) -> bool {
        self.old() == Old::Returned || self.parts().any(|part| part.old() == Old::Returned)
    }

    /// Whether the reply contains values or elements, so that it may be long.
    #[inline(always)]
    pub(crate) fn returns_data(&self) -> bool {
        let returns = |step: &Self| matches!(step.old(), Old::Returned | Old::Elements);
        if self.has_parts() { self.steps().any(|step| returns(&step)) } else { returns(self) }
    }

    /// Whether applying it can add data. How entries apply depends on it, so it never changes for
    /// an operation that was released; [`Self::adds`] tells what else one can add.
    #[inline(always)]
    pub(crate) fn adds_memory(&self) -> bool {
        let grows = |view: &Self| match view.op {
            // The element of a hold comes from its queue.
            Op::Splice if self.allows_oom() && is_holds_key(view.key()) => false,
            Op::Splice => view.flags & splice::GROWS != 0,
            Op::XGroup => view.flags & (stream::CREATE | stream::CREATE_CONSUMER) != 0,
            _ if planted(Bug::FullNodeRefusesPops) && view.returns_elements() => view.may_write(),
            op => op.properties().growth.is_data(),
        };
        grows(self) || self.parts().any(|part| grows(&part))
    }

    /// The keys to which it or its parts add new elements, if those keys are lists.
    pub(crate) fn pushed_keys(&self) -> impl Iterator<Item = &'a [u8]> {
        let pushes = |view: &Self| match view.op {
            Op::Splice => view.flags & splice::GROWS != 0 && !planted(Bug::ReserveIgnoresSplice),
            op => matches!(op, Op::LPush | Op::LInsert),
        };
        [*self].into_iter().chain(self.parts()).filter(pushes).map(|view| view.key())
    }

    /// How long a value must be for a command that writes at fixed places; 0 for any other.
    #[inline]
    pub(crate) fn written_end(&self) -> usize {
        match self.op.properties().growth {
            Growth::AtOffset | Growth::AtFields => self.end_of_patches(),
            Growth::ToRegisters => HYPERLOGLOG_BYTES,
            _ => 0,
        }
    }

    fn end_of_patches(&self) -> usize {
        match self.op.properties().growth {
            Growth::AtOffset => usize::try_from(self.number(1)).unwrap_or(0) + self.arg(2).len(),
            _ => Fields::of(self.arg(1)).written_end(),
        }
    }

    /// Whether the reply is `+OK` whatever the store holds, so that it may be sent at commit,
    /// before the command is applied.
    pub(crate) fn replies_at_commit(&self) -> bool {
        !self.has_tag() && matches!(self.old(), Old::Ignored) && !self.is_final_prepare()
    }

    /// Whether it is a blind write, which a coordinator can execute without reading its keys. One
    /// with a Unix time as its expiry is not: only the shard knows whether that time has passed.
    pub(crate) fn is_blind(&self) -> bool {
        self.old() == Old::Ignored
            && (self.flags == TIMED || (self.flags, self.expires_at()) == (0, 0))
    }

    /// Whether it is a `SET` without options.
    pub(crate) fn is_plain_set(&self) -> bool {
        (self.op, self.flags) == (Op::Set, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WallMillis;

    use crate::command::{SPECS, decode};

    /// These codes are stored in logs, and `coracle ctl` prints the names. Later codes may follow.
    #[test]
    fn operations_keep_their_codes() {
        let released = "Get Set Append StrLen Del Exists IncrBy MGet MSet GetRange SetRange GetDel \
            Expire Ttl Persist Type Clock Check Scan Size RandomKey Flush Keys GetEx MSetNx \
            IncrByFloat Exec Unchanged Version Writes Reads Time NewClient Fetch Apply Prepare \
            Decide Finish Forget Script Move - - - - - - - - BitField BitFieldRead BitCount BitPos \
            Dump Describe Rename Copy Bitwise Lcs Recall Wait Holders";
        for (code, name) in (1..).zip(released.split(' ')).filter(|(_, name)| *name != "-") {
            assert_eq!(Op::from_code(code).map(|op| format!("{op:?}")).as_deref(), Some(name));
        }
    }

    /// A wrong property would lose data or block a pipeline only in rare situations.
    #[test]
    fn the_properties_of_each_operation_fit_together() {
        for op in (0..=u8::MAX).filter_map(Op::from_code) {
            let Properties { access, on, old, growth, cost, joins } = *op.properties();
            let writes = access == Access::Write;
            assert!(writes || growth == Growth::Never, "{op:?}: a read makes nothing grow");
            assert!(writes || old != Old::Ignored, "{op:?}: a read is not answered at commit");
            let edits = growth.is_data() && growth != Growth::Replaces;
            let has_old = matches!(old, Old::Bytes | Old::Rows | Old::Elements);
            assert!(!edits || has_old, "{op:?}: an edit needs the old value");
            assert!(!joins || old != Old::Elements, "{op:?}: its reply may be long");
            assert!(
                !op.is_slow() || op == Op::Script || on == Role::Coordinator,
                "{op:?}: blocks a core"
            );
            assert!(!joins || (on, cost) == (Role::Shard, Cost::Constant), "{op:?}: cannot join");
        }
    }

    /// Whatever a parser accepts passes the validation of other nodes, and has the client's keys.
    #[test]
    fn parsers_encode_what_the_rows_declare() {
        for spec in SPECS.iter().filter(|spec| spec.row().op.is_some()) {
            let words: [&[u8]; 5] = [spec.name.as_bytes(), b"1", b"1", b"1", b"1"];
            for call in (1..=words.len()).map(|count| &words[..count]) {
                let Ok(command) = decode(call, WallMillis(1)) else { continue };
                let view = CommandView::parse(command.payload().bytes()).expect(spec.name);
                if spec.first_key > 0 && !spec.has_flag("movablekeys") {
                    let keys = spec.key_positions(call.len()).count();
                    assert_eq!(view.keys().count(), keys, "{}", spec.name);
                }
            }
        }
    }
}
