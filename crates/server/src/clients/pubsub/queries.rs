//! `PUBSUB`, and `CLIENT LIST` on the plain port: each core answers for its own clients, and the
//! asking core merges the answers. An answer is a list of strings.

use std::collections::BTreeSet;
use std::sync::Arc;

use coracle_acl::User;
use coracle_engine::Reply;
use coracle_engine::command::{self, CommandId};

use crate::admin;
use crate::broadcast::{Kind, push_string, strings};
use crate::call::Call;
use crate::clients::key_stats;
use crate::clients::subscriptions::{Index, Space};

/// A message or a query, ready to be broadcast. Its body is a command, as a list of strings.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) body: Vec<u8>,
    /// A message that travels in fragments, or nothing.
    pub(super) long: Vec<u8>,
    pub(super) merge: Merge,
}

impl Request {
    /// `name` is that of the command's row in the table.
    pub(super) fn new(name: &str, args: &[&[u8]], merge: Merge) -> Self {
        let mut body = Vec::with_capacity(args.iter().map(|arg| arg.len() + 4).sum::<usize>() + 32);
        [name.as_bytes()].iter().chain(args).for_each(|string| push_string(string, &mut body));
        Self { body, long: Vec::new(), merge }
    }
}

/// The longest answer of one core; it has to fit into a peer frame.
const ANSWER_BYTES_MAX: usize = 14 << 20;
/// Steps that one core may spend on matching its channels against a pattern.
const MATCH_STEPS_MAX: u32 = 10_000_000;
/// The answer of a core that exceeds either. No list of strings is so short.
const TOO_MUCH: &[u8] = &[0];

/// Asks for the subscribers of a channel, with those of patterns.
const RECEIVERS: &str = "pubsub|receivers";

const HELP: &[&str] = &[
    "PUBSUB <subcommand> [<arg> ...]. All subcommands cover the whole cluster:",
    "CHANNELS [<pattern>]",
    "    List the channels that have subscribers.",
    "NUMSUB [<channel> ...]",
    "    Count the subscribers of each channel, without those of patterns.",
    "NUMPAT",
    "    Count the distinct patterns that have subscribers.",
    "SHARDCHANNELS [<pattern>]",
    "    List the shard channels that have subscribers.",
    "SHARDNUMSUB [<channel> ...]",
    "    Count the subscribers of each shard channel.",
    "HELP",
    "    Print this help.",
];

/// How the answers of the cores become a reply.
#[derive(Debug)]
pub(super) enum Merge {
    /// The number of a message's receivers.
    Sum,
    /// The same for a message that is not sent yet.
    Receivers,
    /// The subscribers of each of these channels.
    Counts(Vec<Vec<u8>>),
    /// The distinct names of channels: those that this user has, or else all.
    Names(Option<Arc<User>>),
    /// The number of distinct names.
    NameCount,
    /// The lines of clients, in the order of their ids.
    Clients,
    /// Hot keys or queues.
    Keys(key_stats::Query),
}

impl Merge {
    pub(super) const fn kind(&self) -> Kind {
        if matches!(self, Self::Sum) { Kind::Message } else { Kind::Query }
    }

    pub(super) fn reply(self, answers: &[Vec<u8>]) -> Reply {
        if answers.iter().any(|answer| answer == TOO_MUCH) {
            return Reply::Error(format!(
                "ERR a core's answer would take more than {ANSWER_BYTES_MAX} bytes or \
                 {MATCH_STEPS_MAX} steps of matching; ask for less, or use a simpler pattern"
            ));
        }
        let all = answers.iter().flat_map(|answer| strings(answer));
        let number = |string: &[u8]| string.try_into().map_or(0, i64::from_le_bytes);
        match self {
            Self::Sum | Self::Receivers => {
                Reply::Integer(all.map(number).fold(0, i64::saturating_add))
            }
            Self::Counts(names) => {
                let mut sums = vec![0_i64; names.len()];
                for answer in answers {
                    let pairs = sums.iter_mut().zip(strings(answer));
                    pairs.for_each(|(sum, count)| *sum = sum.saturating_add(number(count)));
                }
                let pair = |(name, sum)| [Reply::Bulk(name), Reply::Integer(sum)];
                Reply::Array(names.into_iter().zip(sums).flat_map(pair).collect())
            }
            Self::Names(reader) => {
                let has = |name: &&[u8]| reader.as_ref().is_none_or(|it| it.has_channel(name));
                let names = all.filter(has).collect::<BTreeSet<_>>().into_iter();
                Reply::Array(names.map(|name| Reply::Bulk(name.to_vec())).collect())
            }
            Self::NameCount => Reply::Integer(all.collect::<BTreeSet<_>>().len() as i64),
            Self::Keys(query) => query.reply(answers),
            Self::Clients => {
                let mut lines: Vec<_> = all.collect();
                // A line begins with the id, and a shorter id is a lower one.
                lines.sort_by_key(|line| (line.iter().position(|&byte| byte == b' '), *line));
                let text = |line| String::from_utf8_lossy(line) + "\n";
                Reply::Verbatim(lines.into_iter().map(text).collect())
            }
        }
    }
}

/// The query for a call of `PUBSUB`. The error is the reply, also that of `HELP`. `reader` is
/// `None` for a script.
pub(super) fn request(call: &Call<'_>, reader: Option<&Arc<User>>) -> Result<Request, Reply> {
    let merge = match (call.id, call.rest()) {
        (CommandId::PubSubChannels | CommandId::PubSubShardChannels, [] | [_]) => {
            Merge::Names(reader.cloned())
        }
        (CommandId::PubSubNumSub | CommandId::PubSubShardNumSub, names) => {
            Merge::Counts(names.iter().map(|name| name.to_vec()).collect())
        }
        (CommandId::PubSubNumPat, []) => Merge::NameCount,
        (CommandId::PubSubHelp, []) => return Err(admin::help(HELP)),
        _ => return Err(admin::misuse(call)),
    };
    Ok(Request::new(call.row.name, call.rest(), merge))
}

/// The query for the number that a `PUBLISH` or `SPUBLISH` to a channel would return.
pub(super) fn receivers(call: &Call<'_>) -> Request {
    let name = if call.id == CommandId::Publish { RECEIVERS } else { "pubsub|shardnumsub" };
    Request::new(name, &call.rest()[..1], Merge::Receivers)
}

/// This core's answer to a subcommand of `PUBSUB`. Adds the steps of matching to `steps`.
pub(super) fn answer(name: &[u8], args: &[&[u8]], index: &Index, steps: &mut usize) -> Vec<u8> {
    if name == RECEIVERS.as_bytes() {
        return count_receivers(args.first().copied().unwrap_or_default(), index, steps);
    }
    let names = index.of(match name {
        b"pubsub|numpat" => Space::Patterns,
        b"pubsub|shardchannels" | b"pubsub|shardnumsub" => Space::ShardChannels,
        _ => Space::Channels,
    });
    if name.ends_with(b"numsub") {
        let count = |name: &&[u8]| names.get(*name).map_or(0, BTreeSet::len) as u64;
        return answer_of(args.iter().map(|name| count(name).to_le_bytes()));
    }
    let (pattern, mut fuel) = (args.first().copied().unwrap_or(b"*"), MATCH_STEPS_MAX);
    let mut found = Vec::new();
    let is_complete = names.keys().try_for_each(|name| {
        found.extend(command::matches_pattern(pattern, name, &mut fuel)?.then_some(name));
        Some(())
    });
    *steps += (MATCH_STEPS_MAX - fuel) as usize;
    is_complete.map_or_else(|| TOO_MUCH.to_vec(), |()| answer_of(found.into_iter()))
}

fn count_receivers(channel: &[u8], index: &Index, steps: &mut usize) -> Vec<u8> {
    let direct = index.of(Space::Channels).get(channel).map_or(0, BTreeSet::len);
    let mut fuel = MATCH_STEPS_MAX;
    let count = index.of(Space::Patterns).iter().try_fold(direct, |count, (pattern, slots)| {
        let matches = command::matches_pattern(pattern, channel, &mut fuel)?;
        Some(count + usize::from(matches) * slots.len())
    });
    *steps += (MATCH_STEPS_MAX - fuel) as usize;
    count.map_or_else(|| TOO_MUCH.to_vec(), |it| answer_of([(it as u64).to_le_bytes()].iter()))
}

/// Encodes an answer.
pub(super) fn answer_of(strings: impl Iterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut answer = Vec::new();
    for string in strings {
        push_string(string.as_ref(), &mut answer);
        if answer.len() > ANSWER_BYTES_MAX {
            return TOO_MUCH.to_vec();
        }
    }
    answer
}
