//! Reads on a store. The reply depends on the store, and on the disk for a value that is not in
//! memory.

use ahash::RandomState;

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::execute::keys::Items;
pub(crate) use crate::execute::occasion::Occasion;
pub(crate) use crate::execute::partial_reply::PartialReply;
use crate::execute::partial_reply::{Pending, ReadSnapshot};
pub(crate) use crate::execute::stop::{ReadBlocked, readable};
use crate::execute::values::{FOREIGN_SLOT, Values};
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::execute::{dispatch, fetch, probe};
use crate::store::Store;
use crate::values::cache::Cache;
use crate::values::located::Fetched;

/// Answers a read that fits a step.
pub(crate) fn read(
    store: &Store,
    values: &mut Values<'_>,
    view: &CommandView<'_>,
    occasion @ Occasion { now, seed, .. }: Occasion<'_>,
) -> Result<Reply, ReadBlocked> {
    if view.op == Op::Fetch {
        return fetch::fetch(store, values, view, occasion);
    }
    let Some(bucket) = store.bucket(view.slot) else {
        return Ok(Reply::error(FOREIGN_SLOT));
    };
    if view.op == Op::Probe {
        return probe::answer(bucket, values, view);
    }
    if view.op == Op::Rows {
        return Ok(fetch::rows(bucket, values, view));
    }
    if view.op == Op::Recall {
        let (tag, fingerprint) = view.recalled_tag();
        let saved = bucket.sessions().recall(tag, fingerprint);
        return Ok(saved.map_or(Reply::Null, |reply| Reply::Array(vec![reply])));
    }
    let budget = WorkBudget::of(Allowance::Step, seed);
    let reply = dispatch::read(Items::Shared(bucket), values, view, (store.clock(), now), &budget);
    values.work += budget.work();
    // Between cores an error is only its text, so the core of the client is to meet a limit itself.
    if budget.is_exceeded() || budget.has_met_limit() { Err(ReadBlocked::Large) } else { reply }
}

impl PartialReply {
    /// The reply, once all values are put in.
    pub(crate) fn into_reply(self) -> Reply {
        let ReadSnapshot { command, now, items } = match self.pending {
            Pending::Reply(reply) => return reply,
            Pending::Items(read) => *read,
        };
        let view = CommandView::parse(&command).expect("it was checked before");
        let cache = &mut Cache::new(0, RandomState::with_seeds(1, 2, 3, 4));
        let fetched = Fetched::new();
        let mut values = Values::new(cache, None, &fetched);
        let (items, budget) = (Items::Snapshot(&items), &WorkBudget::new(0));
        let reply = dispatch::read(items, &mut values, &view, (now, now), budget);
        reply.expect("all values are in memory, and the time is the same")
    }
}
