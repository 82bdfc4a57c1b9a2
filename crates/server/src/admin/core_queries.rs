//! Scatter-gather queries to all cores of the node: about their clients (`CLIENT LIST`) and about
//! the digests of their replicas (`CLUSTER DIGESTS`).
//!
//! The core that takes the command opens a query. Every core answers it in its next turn, and the
//! first core merges the answers. While no query is open, a core only reads one counter per turn.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::{CoreId, Reply, Token, WallMillis};

use crate::clients::state::ClientState;
use crate::mutex::lock;

/// Queries that may be open at once.
const OPEN_MAX: usize = 32;
/// The answer of a core that takes longer is left out.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Selects clients: those that pass every condition that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    /// The client has one of these ids.
    pub(crate) ids: Option<Vec<u64>>,
    /// The client has this address.
    pub(crate) addr: Option<String>,
    /// The client is connected to this address of the node.
    pub(crate) laddr: Option<String>,
    /// The client has the user of this name.
    pub(crate) user: Option<String>,
    /// The client does not have this id.
    pub(crate) skip: Option<u64>,
    /// The client is of this type.
    pub(crate) kind: Option<ClientType>,
    /// The client has been connected for so long.
    pub(crate) age_ms_min: u64,
}

/// The types of clients in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientType {
    Normal,
    Subscriber,
    /// Masters and replicas, which are no clients here.
    Replication,
}

impl Filter {
    /// Whether a client is selected.
    pub(crate) fn matches(&self, state: &ClientState, now: WallMillis) -> bool {
        let is_subscriber = state.subscriptions.any();
        let own = if is_subscriber { ClientType::Subscriber } else { ClientType::Normal };
        self.kind.is_none_or(|kind| kind == own)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&state.id))
            && self.addr.as_ref().is_none_or(|addr| *addr == state.peer)
            && self.laddr.as_ref().is_none_or(|addr| *addr == state.local)
            && self.user.as_ref().is_none_or(|user| user == state.user.name())
            && self.skip != Some(state.id)
            && state.age_ms(now) >= self.age_ms_min
    }
}

/// A query to all cores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CoreQuery {
    /// Return a line for each of these clients.
    List(Filter),
    /// Return the digests of the last consistency checks; with `now`, leaders start a new check.
    Digests { now: bool },
}

/// The answer of one core.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum CoreAnswer {
    /// Id and line of each client.
    Lines(Vec<(u64, String)>),
    /// A row for each group.
    Digests(Vec<(u32, Reply)>),
}

/// A query that is not answered by all cores yet.
struct OpenQuery {
    number: u64,
    query: CoreQuery,
    origin: CoreId,
    token: Token,
    opened_at: Instant,
    /// By core.
    answers: Vec<Option<CoreAnswer>>,
}

impl OpenQuery {
    fn reply(self) -> Reply {
        let (mut lines, mut digests) = (Vec::new(), Vec::new());
        for answer in self.answers.into_iter().flatten() {
            match answer {
                CoreAnswer::Lines(more) => lines.extend(more),
                CoreAnswer::Digests(more) => digests.extend(more),
            }
        }
        match self.query {
            CoreQuery::List(_) => {
                lines.sort_unstable();
                Reply::Verbatim(lines.into_iter().map(|(_, line)| line + "\n").collect())
            }
            CoreQuery::Digests { .. } => {
                digests.sort_unstable_by_key(|(group, _)| *group);
                Reply::Array(digests.into_iter().map(|(_, row)| row).collect())
            }
        }
    }
}

#[derive(Default)]
struct State {
    last: u64,
    open: Vec<OpenQuery>,
}

/// The open core queries of a node.
pub(crate) struct CoreQueries {
    cores: usize,
    open: AtomicUsize,
    state: Mutex<State>,
}

impl CoreQueries {
    /// Creates the empty set for a node with `cores` cores.
    pub(crate) fn new(cores: u16) -> Self {
        Self { cores: cores.into(), open: AtomicUsize::new(0), state: Mutex::default() }
    }

    /// The reply to a command for which [`CoreQueries::ask`] has no room.
    pub(crate) fn refusal() -> Reply {
        Reply::Error(format!(
            "ERR {OPEN_MAX} calls of CLIENT LIST and CLUSTER DIGESTS are under way, try again"
        ))
    }

    /// Whether any query is open. Takes no lock.
    pub(crate) fn any(&self) -> bool {
        self.open.load(Ordering::Acquire) > 0
    }

    /// Opens a query whose reply is for `token` of core `origin`. Returns `false` if too many are
    /// open.
    pub(crate) fn ask(&self, query: CoreQuery, origin: CoreId, token: Token) -> bool {
        let mut state = lock(&self.state);
        if state.open.len() >= OPEN_MAX {
            return false;
        }
        state.last += 1;
        let number = state.last;
        let answers = vec![None; self.cores];
        let opened_at = Instant::now();
        state.open.push(OpenQuery { number, query, origin, token, opened_at, answers });
        self.open.store(state.open.len(), Ordering::Release);
        true
    }

    /// The queries that `core` has not answered yet.
    pub(crate) fn unanswered(&self, core: CoreId) -> Vec<(u64, CoreQuery)> {
        let state = lock(&self.state);
        let open = state.open.iter().filter(|open| open.answers[usize::from(core.0)].is_none());
        open.map(|open| (open.number, open.query.clone())).collect()
    }

    /// Records the answer of `core`.
    pub(crate) fn answer(&self, core: CoreId, number: u64, answer: CoreAnswer) {
        let mut state = lock(&self.state);
        if let Some(open) = state.open.iter_mut().find(|open| open.number == number) {
            open.answers[usize::from(core.0)] = Some(answer);
        }
    }

    /// Closes the queries of `origin` that every core has answered or that have timed out, and
    /// returns their replies.
    pub(crate) fn take_finished(&self, origin: CoreId, now: Instant) -> Vec<(Token, Reply)> {
        let mut state = lock(&self.state);
        let finished = state.open.extract_if(.., |open| {
            let complete = open.answers.iter().all(Option::is_some);
            open.origin == origin && (complete || now >= open.opened_at + TIMEOUT)
        });
        let finished = finished.map(|open| (open.token, open.reply())).collect();
        self.open.store(state.open.len(), Ordering::Release);
        finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(ids: &[u64]) -> CoreAnswer {
        CoreAnswer::Lines(ids.iter().map(|&id| (id, format!("id={id}"))).collect())
    }

    /// A list is complete when every core has answered, and in the order of the numbers.
    #[test]
    fn a_query_ends_when_every_core_has_answered() {
        let queries = CoreQueries::new(2);
        let (first, second) = (CoreId(0), CoreId(1));
        assert!(!queries.any());
        assert!(queries.ask(CoreQuery::List(Filter::default()), second, Token(9)));
        let now = Instant::now();
        for (core, ids) in [(first, &[3u64, 10][..]), (second, &[2])] {
            assert_eq!(queries.take_finished(second, now), [], "{core:?} has not answered");
            let unanswered = queries.unanswered(core);
            assert_eq!(unanswered.len(), 1);
            queries.answer(core, unanswered[0].0, lines(ids));
            assert_eq!(queries.unanswered(core), [], "each core answers once");
        }
        assert_eq!(queries.take_finished(first, now), [], "another core asked");
        let text = Reply::Verbatim("id=2\nid=3\nid=10\n".to_owned());
        assert_eq!(queries.take_finished(second, now), [(Token(9), text)]);
        assert!(!queries.any());
    }

    /// A silent core delays the others for a bounded time, and open queries are bounded.
    #[test]
    fn silence_and_numbers_are_bounded() {
        let queries = CoreQueries::new(2);
        for n in 0..OPEN_MAX as u64 {
            let filter = Filter { ids: Some(vec![n]), ..Filter::default() };
            assert!(queries.ask(CoreQuery::List(filter), CoreId(0), Token(n)), "{n}");
        }
        let query = CoreQuery::List(Filter::default());
        assert!(!queries.ask(query.clone(), CoreId(1), Token(0)));
        let number = queries.unanswered(CoreId(0))[0].0;
        queries.answer(CoreId(0), number, lines(&[1]));
        let late = Instant::now() + TIMEOUT;
        let replies = queries.take_finished(CoreId(0), late);
        assert_eq!(replies[0], (Token(0), Reply::Verbatim("id=1\n".to_owned())));
        assert_eq!(replies[1], (Token(1), Reply::Verbatim(String::new())));
        assert_eq!(replies.len(), OPEN_MAX);
        assert!(queries.ask(query, CoreId(1), Token(0)));
        assert_eq!(queries.take_finished(CoreId(1), late + TIMEOUT).len(), 1);
    }
}
