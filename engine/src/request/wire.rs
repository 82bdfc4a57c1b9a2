//! Conversion between [`TaskOutcome`] and the [`Outcome`] that cores send each other.
//!
//! Between cores an error is only its text: the peer protocol has no field for a kind. This is the
//! one place in the engine that reads such a text. It sees only the answers to forwarded commands
//! and to writes of sessions. Scripts run where their client is and in no session, so no text of
//! theirs gets here.

use crate::reply::{ErrorKind, OUT_OF_ORDER};
use crate::request::outcome::{DISK_FULL, NOT_CONFIGURED, OVERLOADED, TaskOutcome};
use crate::{Outcome, Reply};

/// A number follows. To earlier versions it is one more refusal of an overloaded core.
const NEEDS_ROOM: &str = "TRYAGAIN server is overloaded: no room for a reply of size ";

const LARGE: &str = "TRYAGAIN server is overloaded: the command is too large for one step";
const LOCKED: &str = "TRYAGAIN server is overloaded: a long transaction has locked the keys";

/// The beginning of the codes of all errors of sessions.
const SESSION: &str = "SESSION";

/// The first prefix that matches gives the kind. Nodes of 0.5.0 send these texts.
const PREFIXES: [(&str, Option<ErrorKind>); 15] = [
    (OVERLOADED, Some(ErrorKind::Transient)),
    (OUT_OF_ORDER, Some(ErrorKind::Transient)),
    (NOT_CONFIGURED, Some(ErrorKind::Transient)),
    ("TRYAGAIN ", Some(ErrorKind::Unavailable)),
    ("CLUSTERDOWN ", Some(ErrorKind::Unavailable)),
    ("UNCERTAIN ", Some(ErrorKind::Uncertain)),
    ("ERR executed, but", Some(ErrorKind::ReplyTooLong)),
    (DISK_FULL, Some(ErrorKind::Limit)),
    ("UNREADABLE ", Some(ErrorKind::Limit)),
    ("CROSSSLOT ", Some(ErrorKind::Limit)),
    ("ERR ", None),
    ("WRONGTYPE ", None),
    ("NOGROUP ", None),
    ("BUSYGROUP ", None),
    ("INVALIDOBJ ", None),
];

impl TaskOutcome {
    /// The answer for the core that has forwarded the command.
    #[inline]
    pub(crate) fn into_wire(self) -> Outcome {
        match self {
            Self::Done(reply) => Outcome::Done(reply),
            Self::Failed(_, text) => Outcome::Done(Reply::Error(text.into())),
            Self::Parts(parts) => {
                Outcome::Done(Reply::Array(parts.into_iter().map(Self::into_reply).collect()))
            }
            Self::NotExecuted { hint } => Outcome::NotExecuted { hint },
            Self::OutOfOrder => Outcome::OutOfOrder,
            Self::NeedsRoom(bytes) => Outcome::Done(Reply::Error(format!("{NEEDS_ROOM}{bytes}"))),
            Self::Large => Outcome::Done(Reply::error(LARGE)),
            Self::Locked => Outcome::Done(Reply::error(LOCKED)),
            Self::Unknown(why) => Outcome::Unknown(why),
        }
    }

    /// The answer of another core. `is_batch`: an array holds the results of several commands of a
    /// pipeline. Any other array is data, and errors in it get no kinds.
    #[inline]
    pub(crate) fn from_wire(outcome: Outcome, is_batch: bool) -> Self {
        let is_error = |reply: &Reply| matches!(reply, Reply::Error(_));
        match outcome {
            Outcome::Done(Reply::Array(replies)) if is_batch && replies.iter().any(is_error) => {
                Self::Parts(replies.into_iter().map(classify).collect())
            }
            Outcome::Done(reply) if is_error(&reply) => classify(reply),
            Outcome::Done(reply) => Self::Done(reply),
            Outcome::NotExecuted { hint } => Self::NotExecuted { hint },
            Outcome::OutOfOrder => Self::OutOfOrder,
            Outcome::Unknown(why) => Self::Unknown(why),
        }
    }

    /// For a write of a session: whether its session has refused it. That refusal takes the place
    /// of a saved reply, so votes and receipts carry it as a text too. No session has a script.
    pub(super) fn is_session_error(&self) -> bool {
        match self {
            Self::Done(Reply::Error(text)) => text.starts_with(SESSION),
            Self::Failed(_, text) => text.starts_with(SESSION),
            _ => false,
        }
    }
}

fn classify(reply: Reply) -> TaskOutcome {
    let Reply::Error(text) = &reply else { return TaskOutcome::Done(reply) };
    if let Some(bytes) = text.strip_prefix(NEEDS_ROOM).and_then(|it| it.parse::<u32>().ok()) {
        return TaskOutcome::NeedsRoom(bytes as usize);
    }
    match text.as_str() {
        LARGE => return TaskOutcome::Large,
        LOCKED => return TaskOutcome::Locked,
        _ => {}
    }
    let known = PREFIXES.iter().find(|(prefix, _)| text.starts_with(prefix));
    let kind = known.map_or(Some(ErrorKind::Refused), |&(_, kind)| kind);
    TaskOutcome::with_kind(reply, kind)
}

#[cfg(test)]
mod tests {
    use ahash::RandomState;
    use coracle_raft::{GroupId, LogIndex};

    use super::*;
    use crate::command::{Command, decode, mixed_run};
    use crate::execute::log_command::LogCommand;
    use crate::execute::values::Values;
    use crate::reply::ErrorKinds;
    use crate::request::outcome::*;
    use crate::store::{Store, Value};
    use crate::testing::map_of;
    use crate::values::cache::Cache;
    use crate::values::located::Fetched;
    use crate::{WallMillis, execute};

    fn refusals() -> Vec<TaskOutcome> {
        vec![
            overloaded("waiting reads", 7),
            TaskOutcome::NeedsRoom(70_000),
            TaskOutcome::Large,
            TaskOutcome::Locked,
            not_configured(),
            skipped(),
            not_upgraded(),
            not_served(),
            contended(),
            frozen(),
            TaskOutcome::given_up(),
            cross_slot(),
            unreadable("bad checksum"),
            out_of_memory(coracle_raft::NodeId::new(1)),
            disk_full(true),
            disk_full(false),
        ]
    }

    #[test]
    fn refusals_keep_their_kinds_between_cores() {
        for refusal in refusals() {
            assert_eq!(TaskOutcome::from_wire(refusal.clone().into_wire(), false), refusal);
            assert_eq!(refusal.bytes(), refusal.into_reply().bytes());
        }
        let others = [Reply::OK.into(), Reply::error("ERR syntax error").into()];
        let batch = TaskOutcome::Parts([refusals(), others.into()].concat());
        assert_eq!(TaskOutcome::from_wire(batch.clone().into_wire(), true), batch);
        assert_eq!(batch.bytes(), batch.into_reply().bytes());
    }

    /// The texts are those of release 876ff7b.
    #[test]
    fn texts_of_earlier_versions_get_their_kinds() {
        use ErrorKind::*;
        let cases = [
            ("TRYAGAIN server is overloaded: waiting reads reached 7", Some(Transient)),
            (
                "TRYAGAIN the leader changed during the pipeline, the command was not executed",
                Some(Transient),
            ),
            (
                "TRYAGAIN this command works once all nodes have started; see 'coracle ctl status'",
                Some(Transient),
            ),
            (
                "TRYAGAIN no leader answered in time, the command was not executed",
                Some(Unavailable),
            ),
            ("CLUSTERDOWN Hash slot not served", Some(Unavailable)),
            ("UNCERTAIN outcome unknown: a snapshot holds its result", Some(Uncertain)),
            ("ERR executed, but the transaction answers with more than", Some(ReplyTooLong)),
            ("OOM command not allowed when the disk is full: delete something", Some(Limit)),
            ("OOM command not allowed when used memory > 'maxmemory'", Some(Refused)),
            ("ERR malformed command", None),
        ];
        for (text, kind) in cases {
            let outcome = TaskOutcome::from_wire(Reply::error(text).into(), false);
            assert_eq!(outcome.kind(), kind, "{text}");
            assert_eq!(outcome.into_reply(), Reply::error(text));
        }
    }

    /// A script can return any text, and the array of `EXEC` or of a saved reply can hold any.
    #[test]
    fn the_text_of_a_refusal_in_a_reply_is_no_refusal() {
        for refusal in refusals() {
            let reply = refusal.into_reply();
            assert_eq!(TaskOutcome::from(reply.clone()).kind(), None);
            let array = Reply::Array(vec![reply]);
            assert_eq!(TaskOutcome::from_wire(array.clone().into(), false), array.into());
        }
    }

    /// The core of a client reacts in the same way wherever the leader is.
    #[test]
    fn an_applied_entry_has_the_kinds_that_the_wire_gives_it() {
        let hasher = RandomState::with_seeds(1, 2, 3, 4);
        let mut store = Store::new(GroupId::new(0), &map_of(1, 1, 1, 1), &hasher);
        let mut cache = Cache::new(0, hasher);
        let mut apply = |store: &mut Store, index, command: &Command| {
            let (view, payload, clock) = (command.view(), command.payload(), store.clock());
            let (index, location) = (LogIndex::new(index), None);
            let command = LogCommand { view, payload, location, index, clock, needs_reply: true };
            let fetched = Fetched::new();
            let mut values = Values::new(&mut cache, None, &fetched);
            let mut kinds = ErrorKinds::default();
            let reply = execute::apply(store, 0, &mut values, &command, &mut kinds).unwrap();
            let outcome = TaskOutcome::applied(reply, &kinds);
            assert!(TaskOutcome::from_wire(outcome.clone().into_wire(), true) == outcome);
            match outcome {
                TaskOutcome::Parts(parts) => parts.iter().map(TaskOutcome::kind).collect(),
                whole => vec![whole.kind()],
            }
        };
        let command = |words: &[&[u8]]| decode(words, WallMillis(1)).unwrap();
        let run = |parts: &[&Command]| mixed_run(parts.iter().copied(), WallMillis(1));
        let set = command(&[b"SET", b"k", &vec![b'v'; 6 << 20]]);
        let (get, incr) = (command(&[b"GET", b"k"]), command(&[b"INCR", b"k"]));
        let (long, uncertain) = (Some(ErrorKind::ReplyTooLong), Some(ErrorKind::Uncertain));

        let kinds = apply(&mut store, 1, &run(&[&set, &incr, &get, &get, &get, &incr]));
        assert_eq!(kinds, [None, None, None, None, long, long]);

        store
            .change(0, |bucket| bucket.update(b"k", |item| item.pair.set_value(Value::Missing(1))));
        assert_eq!(apply(&mut store, 2, &run(&[&get, &set])), [uncertain, None]);

        store.change(0, |bucket| bucket.base.index = LogIndex::new(9));
        assert_eq!(apply(&mut store, 3, &incr), [uncertain], "a snapshot holds its result");
    }
}
