//! Calls the handler of one command on copies of its keys. Time stands still meanwhile.

use std::mem;
use std::sync::LazyLock;

use ahash::RandomState;
use coracle_raft::Payload;

use crate::Reply;
use crate::command::Access;
use crate::command::encoding::{CommandView, Op};
use crate::events::EventList;
use crate::execute::collections::hidden_fields;
use crate::execute::copies::{Copies, WRITTEN};
use crate::execute::dispatch;
use crate::execute::keys::Items;
use crate::execute::log_command::LogCommand;
use crate::execute::lookups::KeyLookups;
use crate::execute::values::Values;
use crate::execute::work_budget::WorkBudget;
use crate::store::LogClock;
use crate::values::cache::Cache;
use crate::values::located::Fetched;

/// Copies have no checksums, and no values in the log.
static NO_ENTRY: LazyLock<Payload> = LazyLock::new(Payload::empty);

/// Executes the commands of one pass, or of one probe.
pub(super) struct Executor {
    clock: LogClock,
    /// Keeps nothing: all values are in memory.
    cache: Cache,
    pub(super) lookups: KeyLookups,
    /// Those of the last command, if it is a list that records.
    pub(super) events: EventList,
}

impl Executor {
    pub(super) fn new(wall: u64) -> Self {
        let cache = Cache::new(0, RandomState::with_seeds(1, 2, 3, 4));
        let (lookups, events) = Default::default();
        Self { clock: clock_at(wall), cache, lookups, events }
    }

    /// All keys of the command have copies, with as much as it needs of them.
    pub(super) fn execute(
        &mut self,
        copies: &mut Copies,
        view: &CommandView<'_>,
        budget: &WorkBudget,
    ) -> Reply {
        self.events.clear();
        // `PEXPIRETIME` is to say what the shard that had the expiry says.
        let source = (view.op == Op::Ttl).then(|| copies.expiry_source(view.key())).flatten();
        let (items, clock) = (Items::Copies(copies), self.clock);
        if let Err(refusal) = dispatch::count_strings(&items, clock, view, budget) {
            return budget.note_limit(refusal.into());
        }
        budget.begin_reply(0);
        let fetched = Fetched::new();
        let mut values = Values::new(&mut self.cache, None, &fetched);
        if view.op.access() == Access::Read {
            let now = source.map_or(clock, clock_at);
            let reply = dispatch::read(items, &mut values, view, (clock, now), budget);
            self.lookups += values.lookups;
            return reply.expect("all values are in memory, and time stands still");
        }
        let (view, payload) = (*view, &*NO_ENTRY);
        let command =
            LogCommand { view, payload, location: None, index: WRITTEN, clock, needs_reply: true };
        let mut write = |copies: &mut Copies, events: &mut EventList| {
            mem::swap(&mut values.events, events);
            let reply = dispatch::write(Items::Copies(copies), &mut values, &command, budget);
            mem::swap(&mut values.events, events);
            reply
        };
        match copies.has_hidden_fields {
            true => hidden_fields::write_past((copies, &mut self.events), &view, budget, write),
            false => write(copies, &mut self.events),
        }
    }
}

const fn clock_at(wall: u64) -> LogClock {
    LogClock { log: 0, ahead: Some(wall.cast_signed()) }
}
