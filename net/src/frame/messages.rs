//! Encoding of peer messages as rows of the wire tables.

use coracle_engine::command::Access;
use coracle_engine::{
    EntriesAnswer, EntriesWanted, Forward, Outcome, PeerMessage, Reply, ValueAnswer, ValueWanted,
};
use coracle_raft::{
    AppendOutcome, Body, Entry, EntryKind, GroupId, LogIndex, LogPosition, Message, Payload, Term,
};

use super::FRAME_BYTES_MAX;
use super::outcome::to_reply;
use super::wire::{
    BlobV1, EntryV1, ForwardV1, LedV1, MessagesV1, RaftV1, RunV1, answer_flag, entry_kind,
    forward_flag, raft_kind, run,
};
use crate::resp::{Protocol, encode_reply};

/// Maximum length of an encoded reply: a full frame minus ample room for headers.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;
/// A buffer of answers that grew beyond this is not kept.
const STAGED_KEPT_BYTES_MAX: usize = 256 * 1024;

/// Working space of the encoder.
#[derive(Debug, Default)]
pub(super) struct Tables {
    /// The tables of one frame.
    pub(super) wire: MessagesV1,
    /// Encoded answers to forwards, one after the other, and the length of each that has a row.
    staged: Vec<u8>,
    staged_lens: Vec<usize>,
}

impl Tables {
    /// Clears the tables and keeps their allocations. An answer that has no row yet stays.
    #[inline]
    pub(super) fn clear(&mut self) {
        self.wire.clear();
        if !self.staged_lens.is_empty() {
            self.staged.drain(..self.staged_lens.iter().sum::<usize>());
            self.staged_lens.clear();
            if self.staged.is_empty() && self.staged.capacity() > STAGED_KEPT_BYTES_MAX {
                self.staged = Vec::new();
            }
        }
    }

    /// Encodes a reply ahead of its frame, since the header needs its length and checksum. An
    /// oversized reply becomes an error reply, because a client is waiting for it.
    pub(super) fn stage(&mut self, outcome: &Outcome) -> usize {
        let before = self.staged.len();
        encode_reply(&to_reply(outcome), Protocol::Resp3, &mut self.staged);
        let bytes = self.staged.len() - before;
        if bytes > ANSWER_BYTES_MAX {
            self.staged.truncate(before);
            let refusal = Reply::Error(format!(
                "ERR answer of {bytes} bytes is too long to be passed on, limit is \
                 {ANSWER_BYTES_MAX}; ask for less at once, or ask the node that holds the keys"
            ));
            encode_reply(&refusal, Protocol::Resp3, &mut self.staged);
        }
        self.staged.len() - before
    }

    /// The staged answers in order.
    pub(super) fn replies(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.staged.as_slice();
        self.staged_lens.iter().map(move |&len| {
            let (reply, others) = rest.split_at_checked(len).unwrap_or_default();
            rest = others;
            reply
        })
    }

    /// Adds the rows of a message. If it is an answer, it was staged last and has `reply_bytes`.
    #[inline]
    pub(super) fn push(&mut self, message: &PeerMessage, reply_bytes: usize) {
        let wire = &mut self.wire;
        match message {
            PeerMessage::Raft { group, message } => {
                wire.count_run(run::RAFT);
                wire.push_raft(*group, message);
            }
            PeerMessage::Forward(forward) => {
                wire.count_run(run::FORWARD);
                wire.forwards.push(forward_row(forward));
            }
            PeerMessage::FollowerRead(forward) => {
                wire.count_run(run::FOLLOWER_READ);
                wire.forwards.push(forward_row(forward));
            }
            PeerMessage::ForwardReply { id, .. } => {
                wire.count_run(run::REPLY);
                wire.replies.push(*id);
                let bytes = self.staged.get(self.staged.len() - reply_bytes..).unwrap_or_default();
                self.staged_lens.push(reply_bytes);
                let checksum = coracle_crc::crc32c(bytes);
                wire.blobs.push(BlobV1 { len_bytes: bytes.len() as u32, checksum });
            }
            PeerMessage::Digests(_) => wire.count_run(run::DIGESTS),
            PeerMessage::BucketsHeld(_) => wire.count_run(run::SHARDS_HELD),
            PeerMessage::Times(_) => wire.count_run(run::TIMES),
            PeerMessage::Control(_) => wire.count_run(run::CONTROL),
            PeerMessage::Signals(_) => wire.count_run(run::SIGNALS),
            PeerMessage::Leads(led) => {
                wire.runs.push(RunV1 { kind: run::LEADS, count: led.len() as u32 });
                wire.led.extend(led.iter().map(|&(group, term)| LedV1 {
                    term: term.get(),
                    group: group.get(),
                    reserved: 0,
                }));
            }
            PeerMessage::ValueWanted(ValueWanted { id, group, version, .. }) => {
                wire.count_run(run::VALUE_WANTED);
                let (id, at, slot) = (*id, version.get(), group.get());
                wire.forwards.push(ForwardV1 { id, at, slot, flags: 0 });
            }
            PeerMessage::ValueAnswer(ValueAnswer { id, at, value }) => {
                wire.count_run(run::VALUE_ANSWER);
                let flags = if value.is_some() { answer_flag::FOUND } else { 0 };
                let (id, at) = (*id, at.get());
                wire.forwards.push(ForwardV1 { id, at, slot: 0, flags });
            }
            PeerMessage::EntriesWanted(wanted) => {
                wire.count_run(run::ENTRIES_WANTED);
                wire.raft.push(wanted_row(wanted));
            }
            PeerMessage::EntriesAnswer(answer) => {
                wire.count_run(run::ENTRIES_ANSWER);
                let row = answer_row(answer);
                wire.raft.push(row);
                wire.push_entries(LogIndex::new(row.position_index), &answer.entries);
            }
            PeerMessage::Space(space) => {
                wire.runs.push(RunV1 { kind: run::SPACE, count: *space as u32 });
            }
            PeerMessage::Scans { ticks } => {
                wire.runs.push(RunV1 { kind: run::SCANS, count: *ticks });
            }
        }
        each_payload(message, |payload| {
            wire.blobs
                .push(BlobV1 { len_bytes: payload.len() as u32, checksum: payload.checksum() });
        });
    }
}

/// Visits the payloads of a message, in the order of the tail.
#[inline]
pub(super) fn each_payload(message: &PeerMessage, mut visit: impl FnMut(&Payload)) {
    match message {
        PeerMessage::Raft { message, .. } => match &message.body {
            Body::Append { entries, .. } => entries.iter().for_each(|it| visit(&it.payload)),
            Body::Snapshot { membership, payload, .. } => {
                visit(membership);
                visit(payload);
            }
            _ => {}
        },
        PeerMessage::EntriesAnswer(answer) => {
            answer.entries.iter().for_each(|it| visit(&it.payload));
        }
        PeerMessage::Forward(Forward { payload, .. })
        | PeerMessage::FollowerRead(Forward { payload, .. })
        | PeerMessage::Digests(payload)
        | PeerMessage::BucketsHeld(payload)
        | PeerMessage::Times(payload)
        | PeerMessage::Control(payload)
        | PeerMessage::Signals(payload)
        | PeerMessage::ValueWanted(ValueWanted { key: payload, .. })
        | PeerMessage::ValueAnswer(ValueAnswer { value: Some(payload), .. }) => visit(payload),
        PeerMessage::ValueAnswer(ValueAnswer { value: None, .. })
        | PeerMessage::ForwardReply { .. }
        | PeerMessage::Leads(_)
        | PeerMessage::EntriesWanted(_)
        | PeerMessage::Space(_)
        | PeerMessage::Scans { .. } => {}
    }
}

impl MessagesV1 {
    /// Clears the tables and keeps their allocations.
    fn clear(&mut self) {
        self.runs.clear();
        self.raft.clear();
        self.entries.clear();
        self.forwards.clear();
        self.replies.clear();
        self.led.clear();
        self.blobs.clear();
    }

    /// Counts a message of `kind` at the end.
    fn count_run(&mut self, kind: u32) {
        match self.runs.last_mut() {
            Some(last) if last.kind == kind => last.count += 1,
            _ => self.runs.push(RunV1 { kind, count: 1 }),
        }
    }

    fn push_raft(&mut self, group: GroupId, message: &Message) {
        self.raft.push(raft_row(group, message));
        let Body::Append { prev, entries, .. } = &message.body else { return };
        self.push_entries(prev.index, entries);
    }

    fn push_entries(&mut self, prev: LogIndex, entries: &[Entry]) {
        let mut last = prev;
        for entry in entries {
            assert!(
                entry.index.since(last) == 1,
                "entries of a message are contiguous: {} after {last}",
                entry.index
            );
            last = entry.index;
            self.entries.push(EntryV1 {
                term: entry.term.get(),
                index: entry.index.get(),
                kind: match entry.kind {
                    EntryKind::Empty => entry_kind::EMPTY,
                    EntryKind::Command => entry_kind::COMMAND,
                    EntryKind::Membership => entry_kind::MEMBERSHIP,
                },
                reserved: 0,
            });
        }
    }
}

/// The row of a message; fields that its kind does not use are zero.
#[inline]
pub(super) fn raft_row(group: GroupId, message: &Message) -> RaftV1 {
    let row = RaftV1 {
        term: message.term.get(),
        group: group.get(),
        from: message.from.get(),
        to: message.to.get(),
        ..RaftV1::default()
    };
    let at = |kind, position: LogPosition| RaftV1 {
        kind,
        position_term: position.term.get(),
        position_index: position.index.get(),
        ..row
    };
    match &message.body {
        Body::PreVote { last } => at(raft_kind::PRE_VOTE, *last),
        Body::PreVoteResponse { granted } => {
            RaftV1 { kind: raft_kind::PRE_VOTE_RESPONSE, flag: u32::from(*granted), ..row }
        }
        Body::Vote { last, transfer } => {
            RaftV1 { flag: u32::from(*transfer), ..at(raft_kind::VOTE, *last) }
        }
        Body::VoteResponse { granted } => {
            RaftV1 { kind: raft_kind::VOTE_RESPONSE, flag: u32::from(*granted), ..row }
        }
        Body::Append { prev, entries, commit, round } => RaftV1 {
            number: commit.get(),
            round: *round,
            count: entries.len() as u32,
            ..at(raft_kind::APPEND, *prev)
        },
        Body::AppendResponse { outcome: AppendOutcome::Accepted { matched }, round } => {
            RaftV1 { kind: raft_kind::APPEND_ACCEPTED, number: matched.get(), round: *round, ..row }
        }
        Body::AppendResponse { outcome: AppendOutcome::Rejected { prev, hint }, round } => {
            RaftV1 { number: prev.get(), round: *round, ..at(raft_kind::APPEND_REJECTED, *hint) }
        }
        Body::Heartbeat { commit, round } => {
            RaftV1 { kind: raft_kind::HEARTBEAT, number: commit.get(), round: *round, ..row }
        }
        Body::HeartbeatResponse { round } => {
            RaftV1 { kind: raft_kind::HEARTBEAT_RESPONSE, round: *round, ..row }
        }
        Body::ReadIndex { context } => {
            RaftV1 { kind: raft_kind::READ_INDEX, number: *context, ..row }
        }
        Body::ReadIndexResponse { context, index } => RaftV1 {
            kind: raft_kind::READ_INDEX_RESPONSE,
            number: *context,
            flag: u32::from(index.is_some()),
            position_index: index.map_or(0, LogIndex::get),
            ..row
        },
        Body::TimeoutNow => RaftV1 { kind: raft_kind::TIMEOUT_NOW, ..row },
        Body::Snapshot { base, piece, done, round, .. } => RaftV1 {
            number: *piece,
            flag: u32::from(*done),
            round: *round,
            ..at(raft_kind::SNAPSHOT, *base)
        },
        Body::SnapshotResponse { base, next_piece, round } => {
            RaftV1 { number: *next_piece, round: *round, ..at(raft_kind::SNAPSHOT_RESPONSE, *base) }
        }
        Body::SnapshotWanted { first } => {
            RaftV1 { kind: raft_kind::SNAPSHOT_WANTED, number: first.get(), ..row }
        }
        Body::MembershipQuery { context, is_lost } => RaftV1 {
            kind: raft_kind::MEMBERSHIP_QUERY,
            number: *context,
            flag: u32::from(*is_lost),
            ..row
        },
        Body::MembershipAnswer { context, is_member } => RaftV1 {
            kind: raft_kind::MEMBERSHIP_ANSWER,
            number: *context,
            flag: u32::from(*is_member),
            ..row
        },
        Body::Recovery => RaftV1 { kind: raft_kind::FORGOTTEN, ..row },
        Body::RecoveryResponse { knows } => {
            RaftV1 { kind: raft_kind::REMINDER, flag: u32::from(*knows), ..row }
        }
    }
}

pub(super) fn wanted_row(wanted: &EntriesWanted) -> RaftV1 {
    let EntriesWanted { id, group, first, last } = wanted;
    RaftV1 {
        group: group.get(),
        position_term: first.term.get(),
        position_index: first.index.get(),
        number: last.get(),
        round: *id,
        ..RaftV1::default()
    }
}

pub(super) fn answer_row(answer: &EntriesAnswer) -> RaftV1 {
    let EntriesAnswer { id, base, denied_in, entries } = answer;
    RaftV1 {
        term: denied_in.map_or(0, Term::get),
        flag: u32::from(denied_in.is_some()),
        position_index: entries.first().map_or(0, |entry| entry.index.prev().get()),
        number: base.get(),
        round: *id,
        count: entries.len() as u32,
        ..RaftV1::default()
    }
}

fn forward_row(forward: &Forward) -> ForwardV1 {
    let mut flags = 0;
    if forward.access == Access::Write {
        flags |= forward_flag::WRITE;
    }
    if forward.is_whole {
        flags |= forward_flag::WHOLE;
    }
    ForwardV1 { id: forward.id, at: forward.at.0, slot: u32::from(forward.slot.get()), flags }
}
