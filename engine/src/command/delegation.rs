//! A *delegation*: commands that a core sends to the leader of their shard, or to a sibling, to be
//! coordinated there (`docs/internals/leader-execution.md`).

use coracle_raft::Payload;

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::forward_tag::ForwardTag;
use crate::command::two_phase::RECEIPTS;
use crate::{SlotId, WallMillis};

/// The flag of [`Delegation::is_for_sibling`].
const FOR_SIBLING: u8 = 1;

/// The arguments of an [`Op::Delegate`].
#[derive(Debug)]
pub(crate) struct Delegation<'a> {
    /// The version of the users that the sender has.
    pub(crate) users_version: u64,
    /// It goes to the core of this node for its shard, and its commands may need any shards.
    pub(crate) is_for_sibling: bool,
    /// At least one.
    pub(crate) commands: Vec<Command>,
    /// The scripts that the leader has asked for.
    pub(crate) texts: Vec<&'a [u8]>,
}

impl<'a> Delegation<'a> {
    /// Its receipt will be in the bucket of `slot`.
    pub(crate) fn encode(&self, slot: SlotId) -> Command {
        let numbers = [self.users_version, self.commands.len() as u64].map(u64::to_le_bytes);
        let commands = self.commands.iter().map(|command| command.payload().bytes());
        let args = numbers.iter().map(|it| &it[..]).chain(commands);
        let args: Vec<_> = args.chain(self.texts.iter().copied()).collect();
        let flags = u8::from(self.is_for_sibling) * FOR_SIBLING;
        Header { flags, ..Header::new(Op::Delegate, slot, WallMillis(0)) }.encode(&args)
    }

    /// `None` unless all its commands are such as a client can send in a batch.
    pub(crate) fn parse(view: &CommandView<'a>) -> Option<Self> {
        let count = usize::try_from(view.number(1)).ok().filter(|&count| count > 0)?;
        let mut args = view.args().skip(2);
        let mut next = || {
            let bytes = args.next()?;
            let command = Command::parse(Payload::new(bytes, coracle_crc::crc32c(bytes)))?;
            let is_of_client = |step: CommandView<'_>| {
                step.op.is_part()
                    && !matches!(step.op, Op::Splice | Op::Receipt | Op::Note | Op::Hold)
            };
            let is_plain = !command.has_tag() && !command.view().has_forward_tag();
            let is_sound = (command.op().is_part() || command.is_transaction())
                && command.view().steps().all(is_of_client);
            (is_plain && is_sound).then_some(command)
        };
        let commands = (0..count).map(|_| next()).collect::<Option<_>>()?;
        Some(Self {
            users_version: view.number(0).cast_unsigned(),
            is_for_sibling: view.flags & FOR_SIBLING != 0 && !view.has_forward_tag(),
            commands,
            texts: args.collect(),
        })
    }
}

impl Command {
    /// See [`Delegation::is_for_sibling`].
    #[inline]
    pub(crate) fn is_for_sibling(&self) -> bool {
        self.op() == Op::Delegate && self.view().flags & FOR_SIBLING != 0
    }
}

/// The part that leaves the receipt of a delegation in the bucket of `slot`.
pub(crate) fn receipt(slot: SlotId, tag: ForwardTag, answer: &[u8]) -> Command {
    Header::new(Op::Receipt, slot, WallMillis(0)).encode(&[answer]).view().with_forward_tag(tag)
}

impl<'a> CommandView<'a> {
    /// The receipts in an [`Op::Apply`], each with its slot, its tag and its answer.
    #[inline]
    pub(crate) fn receipts(
        &self,
    ) -> impl Iterator<Item = (SlotId, ForwardTag, &'a [u8])> + use<'a> {
        let has_some = self.op == Op::Apply && self.flags & RECEIPTS != 0;
        let parts = has_some.then(|| self.parts()).into_iter().flatten();
        let receipts = parts.filter(|part| part.op == Op::Receipt);
        receipts.filter_map(|part| Some((part.slot, part.forward_tag()?, part.arg(0))))
    }
}
