//! What a core keeps of `CLIENT PAUSE`. The pause itself belongs to the node (`copies`).

use std::collections::BTreeSet;
use std::time::Instant;

use coracle_engine::Token;

/// One core's part in a pause.
#[derive(Default)]
pub(super) struct Draining {
    /// The version of the pause, and the writes that were unanswered when it began here.
    pub(super) in_flight: Option<(u64, BTreeSet<Token>)>,
    /// The commands whose next broadcast is due.
    pub(super) due: Vec<Pausing>,
    /// A broadcast has arrived since the event loop has last asked.
    pub(super) has_news: bool,
}

/// A `CLIENT PAUSE` or `UNPAUSE` that is not answered yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pausing {
    pub(super) token: Token,
    pub(super) version: u64,
    pub(super) deadline: Instant,
    /// Its version is that of the frozen pause.
    pub(super) has_frozen: bool,
}
