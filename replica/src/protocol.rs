//! Encoding of log entries, and of the control messages that members exchange beside Raft's.

use coracle_raft::{Entry, EntryKind, GroupId, Membership, NodeId, Payload, Term};

use crate::codec::{Reader, Writer, payload_of};
use crate::error::ChangeError;
use crate::options::Members;

/// The identity and the initial members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Founding {
    /// Distinguishes clusters that have the same name, but were founded separately.
    pub(crate) group: GroupId,
    pub(crate) founders: Members,
}

impl Founding {
    pub(crate) fn write(&self, writer: Writer) -> Writer {
        writer.u32(self.group.get()).members(&self.founders)
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { group: GroupId::new(reader.u32()?), founders: reader.members()? })
    }
}

/// The membership before the first entry. Its configuration number makes members with a lost disk
/// ask the leader.
pub(crate) fn first_membership(founders: &Members) -> Membership {
    let voters = founders.keys().copied().map(NodeId::new);
    Membership { configuration: 1, ..Membership::of_voters(voters) }
}

/// Unique id of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallId {
    /// The random id of the start of the member that was called.
    pub(crate) start: u64,
    pub(crate) number: u64,
}

impl CallId {
    fn write(self, tag: u8) -> Writer {
        Writer::tagged(tag).u64(self.start).u64(self.number)
    }

    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { start: reader.u64()?, number: reader.u64()? })
    }
}

/// The content of an entry of the kind `Command`.
pub(crate) enum Content<'a> {
    Command(CallId, &'a [u8]),
    /// Member addresses. This entry precedes a membership entry with a new member.
    Addresses(Members),
}

impl<'a> Content<'a> {
    pub(crate) fn encode(&self) -> Payload {
        match self {
            Self::Command(call, command) => call.write(1).raw(command).payload(),
            Self::Addresses(members) => Writer::tagged(2).members(members).payload(),
        }
    }

    pub(crate) fn decode(payload: &'a Payload) -> Option<Self> {
        let reader = &mut Reader(payload.bytes());
        match reader.tag()? {
            1 => Some(Self::Command(CallId::read(reader)?, reader.0)),
            2 => reader.members().map(Self::Addresses),
            _ => None,
        }
    }

    pub(crate) fn of(entry: &'a Entry) -> Option<Self> {
        (entry.kind == EntryKind::Command).then(|| Self::decode(&entry.payload))?
    }
}

/// The goal of a membership change or leadership transfer, for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    Voter { address: String },
    Removed,
    Leader,
}

/// The leader's progress towards a goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Reached,
    /// One step of the change was taken.
    Working,
    /// No step is possible now; ask again.
    Later,
    Refused(ChangeError),
}

/// A control message outside of Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// The sender's directory is empty: is the cluster new?
    IsNew { start: u64, members: Members },
    /// At some time since the asker's start, the sender had not entered any term.
    New { asker_start: u64, start: u64 },
    /// The cluster is not new.
    Founded(Founding),
    /// The sender follows the receiver, and would be able to vote.
    Fit,
    /// Append this command if you lead in this term, and otherwise never.
    Propose { group: GroupId, term: Term, payload: Payload },
    /// The command was not appended.
    Declined { call: CallId, term: Term },
    /// Take the next step towards this goal.
    Change { call: CallId, group: GroupId, member: NodeId, goal: Goal },
    /// The answer to `Change`.
    Changed { call: CallId, step: Step },
}

impl Note {
    pub(crate) fn encode(&self) -> Payload {
        let writer = match self {
            Self::IsNew { start, members } => Writer::tagged(1).u64(*start).members(members),
            Self::New { asker_start, start } => Writer::tagged(2).u64(*asker_start).u64(*start),
            Self::Founded(founding) => founding.write(Writer::tagged(3)),
            Self::Fit => Writer::tagged(4),
            Self::Propose { group, term, payload } => {
                Writer::tagged(5).u32(group.get()).u64(term.get()).bytes(payload.bytes())
            }
            Self::Declined { call, term } => call.write(6).u64(term.get()),
            Self::Change { call, group, member, goal } => {
                let writer = call.write(7).u32(group.get()).u32(member.get());
                match goal {
                    Goal::Voter { address } => writer.u32(1).bytes(address),
                    Goal::Removed => writer.u32(2),
                    Goal::Leader => writer.u32(3),
                }
            }
            Self::Changed { call, step } => {
                let (code, number) = step.code();
                call.write(8).u32(code).u32(number)
            }
        };
        writer.payload()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let reader = &mut Reader(bytes);
        Some(match reader.tag()? {
            1 => Self::IsNew { start: reader.u64()?, members: reader.members()? },
            2 => Self::New { asker_start: reader.u64()?, start: reader.u64()? },
            3 => Self::Founded(Founding::read(reader)?),
            4 => Self::Fit,
            5 => Self::Propose {
                group: GroupId::new(reader.u32()?),
                term: Term::new(reader.u64()?),
                payload: payload_of(reader.bytes()?),
            },
            6 => Self::Declined { call: CallId::read(reader)?, term: Term::new(reader.u64()?) },
            7 => Self::Change {
                call: CallId::read(reader)?,
                group: GroupId::new(reader.u32()?),
                member: NodeId::new(reader.u32()?),
                goal: match reader.u32()? {
                    1 => Goal::Voter { address: reader.text()? },
                    2 => Goal::Removed,
                    3 => Goal::Leader,
                    _ => return None,
                },
            },
            8 => Self::Changed {
                call: CallId::read(reader)?,
                step: Step::of_code(reader.u32()?, reader.u32()?)?,
            },
            _ => return None,
        })
    }
}

impl Step {
    const fn code(self) -> (u32, u32) {
        match self {
            Self::Reached => (1, 0),
            Self::Working => (2, 0),
            Self::Later => (3, 0),
            Self::Refused(ChangeError::Malformed) => (4, 0),
            Self::Refused(ChangeError::Conflict(id)) => (5, id),
            Self::Refused(ChangeError::NotAMember(id)) => (6, id),
            Self::Refused(ChangeError::LastVoter(id)) => (7, id),
            Self::Refused(ChangeError::TooMany(count)) => (8, count),
            Self::Refused(ChangeError::NotReady(id)) => (9, id),
            Self::Refused(ChangeError::NoMajority(id)) => (10, id),
        }
    }

    const fn of_code(code: u32, number: u32) -> Option<Self> {
        Some(match code {
            1 => Self::Reached,
            2 => Self::Working,
            3 => Self::Later,
            4 => Self::Refused(ChangeError::Malformed),
            5 => Self::Refused(ChangeError::Conflict(number)),
            6 => Self::Refused(ChangeError::NotAMember(number)),
            7 => Self::Refused(ChangeError::LastVoter(number)),
            8 => Self::Refused(ChangeError::TooMany(number)),
            9 => Self::Refused(ChangeError::NotReady(number)),
            10 => Self::Refused(ChangeError::NoMajority(number)),
            _ => return None,
        })
    }
}

/// Random bytes of the operating system.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let flags = rustix::rand::GetRandomFlags::empty();
    let filled = rustix::io::retry_on_intr(|| rustix::rand::getrandom(&mut bytes, flags));
    assert_eq!(filled, Ok(N), "getrandom fills up to 256 bytes at once");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_round_trip_and_cut_ones_are_refused() {
        let (call, group, term) = (CallId { start: 1, number: 2 }, GroupId::new(3), Term::new(4));
        let members = Members::from([(1, "a:1".to_owned())]);
        let mut notes = vec![
            Note::IsNew { start: 5, members: members.clone() },
            Note::New { asker_start: 5, start: 6 },
            Note::Founded(Founding { group, founders: members }),
            Note::Fit,
            Note::Propose { group, term, payload: payload_of(b"command") },
            Note::Declined { call, term },
        ];
        let goals = [Goal::Voter { address: "b:2".into() }, Goal::Removed, Goal::Leader];
        notes.extend(goals.map(|goal| Note::Change { call, group, member: NodeId::new(7), goal }));
        let steps = (1..=10).map(|code| Step::of_code(code, 8).unwrap());
        notes.extend(steps.map(|step| Note::Changed { call, step }));
        for note in notes {
            let payload = note.encode();
            assert_eq!(Note::decode(payload.bytes()), Some(note));
            assert!((0..payload.len()).all(|len| Note::decode(&payload.bytes()[..len]).is_none()));
        }
    }
}
