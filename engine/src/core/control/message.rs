//! The content of [`PeerMessage::Control`]: a byte for the kind, and then either a configuration as
//! JSON or the fields in their order, each a little-endian u64. Documents come last.
//!
//! Not here: kinds 16 and 17 (`command::share_request`).

use coracle_control::Obstacle;
use coracle_raft::{GroupId, LogIndex, LogPosition, Payload, Term};

use crate::api::peer::PeerMessage;
use crate::core::context::Context;
use crate::core::control::report::Report;
use crate::core::control::split::{SplitState, SplitStep};
use crate::core::control::verdict::{self, Judged};
use crate::core::delays::Condition;
use crate::core::memory_reports::MemoryLevel;
use crate::group::proposals::term_ends::TermEnd;
use crate::values::bytes::checksummed;
use crate::{Document, StoredDocument, UpgradeConsent};

/// The obstacles to a new replica, indexed by their codes in messages.
const OBSTACLES: [Option<Obstacle>; 4] =
    [None, Some(Obstacle::Busy), Some(Obstacle::Memory), Some(Obstacle::Disk)];

/// The consents to an upgrade, indexed likewise.
const CONSENTS: [UpgradeConsent; 3] =
    [UpgradeConsent::Given, UpgradeConsent::Pending, UpgradeConsent::Withheld];
/// The levels of memory, indexed likewise. That is not their order.
const MEMORY_LEVELS: [MemoryLevel; 4] =
    [MemoryLevel::Ample, MemoryLevel::Low, MemoryLevel::Full, MemoryLevel::Near];

/// A message between cores about configurations, shard moves, documents, and their state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::core) enum Control {
    /// The sender follows this configuration. `is_unborn`: it has never seen a term of the
    /// controller.
    Status {
        number: u64,
        is_unborn: bool,
    },
    /// A configuration that the controller has stored.
    Configuration(Vec<u8>),
    /// These groups have committed a membership for this configuration, without its leaving nodes.
    Vacated {
        number: u64,
        groups: Vec<GroupId>,
    },
    Poll(Poll),
    Fitness(Fitness),
    /// A former leader asks where its term has ended.
    TermEndWanted {
        group: GroupId,
        term: Term,
    },
    TermEnd {
        group: GroupId,
        end: TermEnd,
    },
    /// The controller's leader tells the Unix time of the last backup.
    LastBackup {
        unix_ms: u64,
    },
    /// The sender uses this version.
    DocumentVersion(Document, u64),
    /// A version that the controller of this cluster has stored.
    Document {
        document: Document,
        cluster_id: u32,
        stored: StoredDocument,
    },
    /// How much memory the sender has for more data.
    Memory(MemoryLevel),
    /// With the sender's boot clock, and its opinion of the receiver.
    ConditionWanted {
        sent_ms: u64,
        finds_slow: bool,
    },
    Condition {
        sent_ms: u64,
        condition: Condition,
    },
    Failover(Report),
    Consent(UpgradeConsent),
    /// A leader asks a core about the holds of its clients.
    VerdictsWanted(Vec<Judged>),
    /// The answer, without the holds that are to be kept.
    Verdicts(Vec<Judged>),
    SplitStep(SplitStep),
    SplitState(SplitState),
    /// The writes of the sender's clients since its last report: on the plain port, and in all.
    Writes([u64; 2]),
}

/// A leader asks a present or future member for its [`Fitness`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) struct Poll {
    pub(in crate::core) group: GroupId,
    /// The log index of the leader's membership.
    pub(in crate::core) membership: LogIndex,
    /// Bytes of memory that a replica needs.
    pub(in crate::core) memory_bytes: u64,
}

/// The answer to a [`Poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) struct Fitness {
    pub(in crate::core) group: GroupId,
    /// As in the poll.
    pub(in crate::core) membership: LogIndex,
    /// It follows the asker and would vote, also after a restart.
    pub(in crate::core) can_vote: bool,
    /// The reason why it should not become a member.
    pub(in crate::core) obstacle: Option<Obstacle>,
}

impl Control {
    pub(in crate::core) fn encode(&self) -> Payload {
        let id = |group: &GroupId| u64::from(group.get());
        let (kind, words) = match self {
            Self::Configuration(_) => (0, Vec::new()),
            Self::Status { number, is_unborn } => (1, vec![*number, u64::from(*is_unborn)]),
            Self::Vacated { number, groups } => {
                (2, [*number].into_iter().chain(groups.iter().map(id)).collect())
            }
            Self::Poll(Poll { group, membership, memory_bytes }) => {
                (3, vec![id(group), membership.get(), *memory_bytes])
            }
            Self::Fitness(Fitness { group, membership, can_vote, obstacle }) => {
                let code = OBSTACLES.iter().position(|known| known == obstacle);
                let code = code.expect("a node that answers is reachable") as u64;
                (4, vec![id(group), membership.get(), u64::from(*can_vote), code])
            }
            Self::TermEndWanted { group, term } => (5, vec![id(group), term.get()]),
            Self::TermEnd { group, end: TermEnd { last, next, known_in } } => {
                (6, vec![id(group), last.term.get(), last.index.get(), next.get(), known_in.get()])
            }
            Self::LastBackup { unix_ms } => (7, vec![*unix_ms]),
            Self::Memory(level) => {
                let code = MEMORY_LEVELS.iter().position(|known| known == level);
                (10, vec![code.expect("each level has a code") as u64])
            }
            Self::ConditionWanted { sent_ms, finds_slow } => {
                (11, vec![*sent_ms, u64::from(*finds_slow)])
            }
            Self::Condition { sent_ms, condition: it } => {
                let flags =
                    [it.has_replicas, it.is_busy, it.is_slow, it.is_replaying].map(u64::from);
                (12, [*sent_ms, it.write_ms].into_iter().chain(flags).collect())
            }
            Self::VerdictsWanted(holds) => (30, verdict::encode(holds)),
            Self::Verdicts(holds) => (31, verdict::encode(holds)),
            Self::SplitStep(step) => (32, vec![*step as u64]),
            Self::SplitState(it) => {
                (33, [it.is_quiet, it.is_able, it.is_done].map(u64::from).into())
            }
            Self::Writes(counts) => (34, counts.to_vec()),
            Self::Failover(report) => (15, report.encode()),
            Self::Consent(consent) => (18, vec![*consent as u64]),
            Self::DocumentVersion(document, version) => (kinds(*document)[0], vec![*version]),
            Self::Document { document, cluster_id, stored } => {
                let kind = kinds(*document)[1];
                (kind, vec![u64::from(*cluster_id), stored.version, stored.bytes.len() as u64])
            }
        };
        let mut bytes = vec![kind];
        bytes.extend(words.into_iter().flat_map(u64::to_le_bytes));
        match self {
            Self::Configuration(json) => bytes.extend_from_slice(json),
            Self::Document { stored, .. } => bytes.extend_from_slice(&stored.bytes),
            _ => {}
        }
        checksummed(&bytes)
    }

    /// Decodes untrusted bytes; `None` if they are malformed.
    pub(in crate::core) fn parse(bytes: &[u8]) -> Option<Self> {
        let (&kind, rest) = bytes.split_first()?;
        if kind == 0 {
            return Some(Self::Configuration(rest.to_vec()));
        }
        let [announced, sent] =
            [0, 1].map(|at| Document::ALL.into_iter().find(|&it| kinds(it)[at] == kind));
        let (rest, tail) =
            if sent.is_some() { rest.split_at_checked(24)? } else { (rest, &[][..]) };
        let (words, []) = rest.as_chunks() else { return None };
        let words: Vec<u64> = words.iter().copied().map(u64::from_le_bytes).collect();
        let id = |group: &u64| u32::try_from(*group).ok().map(GroupId::new);
        Some(match (kind, words.as_slice()) {
            (1, &[number, is_unborn]) => Self::Status { number, is_unborn: is_unborn != 0 },
            (2, &[number, ref groups @ ..]) => {
                Self::Vacated { number, groups: groups.iter().map(id).collect::<Option<_>>()? }
            }
            (3, &[group, index, memory_bytes]) => Self::Poll(Poll {
                group: id(&group)?,
                membership: LogIndex::new(index),
                memory_bytes,
            }),
            (4, &[group, index, can_vote, code]) => Self::Fitness(Fitness {
                group: id(&group)?,
                membership: LogIndex::new(index),
                can_vote: can_vote != 0,
                obstacle: *OBSTACLES.get(usize::try_from(code).ok()?)?,
            }),
            (5, &[group, term]) => {
                Self::TermEndWanted { group: id(&group)?, term: Term::new(term) }
            }
            (6, &[group, term, index, next, known_in]) => {
                let last = LogPosition { term: Term::new(term), index: LogIndex::new(index) };
                let end = TermEnd { last, next: Term::new(next), known_in: Term::new(known_in) };
                Self::TermEnd { group: id(&group)?, end }
            }
            (7, &[unix_ms]) => Self::LastBackup { unix_ms },
            (_, &[version]) if announced.is_some() => Self::DocumentVersion(announced?, version),
            (_, &[cluster_id, version, len]) if sent.is_some() && len == tail.len() as u64 => {
                Self::Document {
                    document: sent?,
                    cluster_id: cluster_id.try_into().ok()?,
                    stored: StoredDocument { version, bytes: tail.into() },
                }
            }
            (10, &[code]) => Self::Memory(*MEMORY_LEVELS.get(usize::try_from(code).ok()?)?),
            (11, &[sent_ms, slow]) => Self::ConditionWanted { sent_ms, finds_slow: slow != 0 },
            (12, &[sent_ms, write_ms, replicas, busy, slow, replays]) => {
                let [has_replicas, is_busy, is_slow, is_replaying] =
                    [replicas, busy, slow, replays].map(|it| it != 0);
                let condition =
                    Condition { write_ms, has_replicas, is_busy, is_slow, is_replaying };
                Self::Condition { sent_ms, condition }
            }
            (30, words) => Self::VerdictsWanted(verdict::parse(words)?),
            (31, words) => Self::Verdicts(verdict::parse(words)?),
            (32, &[code]) => Self::SplitStep(SplitStep::from_code(code)?),
            (33, &[quiet, able, done]) => {
                let [is_quiet, is_able, is_done] = [quiet, able, done].map(|it| it != 0);
                Self::SplitState(SplitState { is_quiet, is_able, is_done })
            }
            (34, &[plain, all]) => Self::Writes([plain, all]),
            (15, words) => Self::Failover(Report::parse(words)?),
            (18, &[code]) => Self::Consent(*CONSENTS.get(usize::try_from(code).ok()?)?),
            _ => return None,
        })
    }
}

/// The kinds of the messages with the version of a document, and with its bytes.
const fn kinds(document: Document) -> [u8; 2] {
    match document {
        Document::Users => [8, 9],
        Document::Settings => [13, 14],
        Document::Libraries => [19, 20],
    }
}

pub(in crate::core) fn send_control(ctx: &mut Context, to: crate::CoreAddr, message: &Control) {
    ctx.outgoing.send(to, PeerMessage::Control(message.encode()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_back_and_cut_ones_are_refused() {
        let (group, membership) = (GroupId::new(7), LogIndex::new(9));
        let fitness = |obstacle| Fitness { group, membership, can_vote: true, obstacle };
        let last = LogPosition { term: Term::new(2), index: membership };
        let end = TermEnd { last, next: Term::new(3), known_in: Term::new(4) };
        let stored = StoredDocument { version: 6, bytes: [1].into() };
        let slot = crate::SlotId::of_key(b"q");
        let judged = Judged { slot, number: u64::MAX, verdict: verdict::Verdict::Unsent };
        let messages = [
            Control::TermEndWanted { group, term: Term::new(2) },
            Control::TermEnd { group, end },
            Control::LastBackup { unix_ms: 5 },
            Control::SplitStep(SplitStep::Append),
            Control::SplitState(SplitState { is_quiet: true, is_able: false, is_done: true }),
            Control::Writes([3, 4]),
            Control::VerdictsWanted(vec![judged]),
            Control::Verdicts(vec![judged; 2]),
            Control::Failover(Report::default()),
            Control::Memory(MemoryLevel::Low),
            Control::ConditionWanted { sent_ms: 3, finds_slow: true },
            Control::Condition {
                sent_ms: 3,
                condition: Condition { write_ms: 4, is_busy: true, ..Condition::default() },
            },
            Control::Status { number: 3, is_unborn: true },
            Control::Vacated { number: 4, groups: vec![group, GroupId::new(0)] },
            Control::Poll(Poll { group, membership, memory_bytes: u64::MAX }),
        ];
        let documents = Document::ALL.into_iter().flat_map(|document| {
            let whole = Control::Document { document, cluster_id: 8, stored: stored.clone() };
            [Control::DocumentVersion(document, 6), whole]
        });
        let messages = messages.into_iter().chain(documents).chain(CONSENTS.map(Control::Consent));
        for message in messages.chain(OBSTACLES.map(fitness).map(Control::Fitness)) {
            let payload = message.encode();
            assert_eq!(Control::parse(&payload.bytes()[..payload.len() - 1]), None);
            assert_eq!(Control::parse(payload.bytes()), Some(message));
        }
    }
}
