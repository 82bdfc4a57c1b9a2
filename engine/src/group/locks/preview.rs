//! Lets a transaction read past the locks of one whose outcome is known, and not applied yet.

use std::collections::BTreeSet;

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::COMMIT;
use crate::execute::preview::{Outcome, Preview, Previews};
use crate::group::Group;
use crate::group::time::clock_with;
use crate::planted::{Bug, planted};
use crate::store::{Bucket, LogClock};

impl Group {
    /// The locked keys of a fetch, if none of them has to be waited for. This core has decided the
    /// `commits`, which a follower may not have heard of.
    pub(in crate::group) fn previews(
        &self,
        fetch: &CommandView<'_>,
        now: LogClock,
        commits: &BTreeSet<TransactionId>,
    ) -> Option<Previews> {
        let mut previews = fetch.takes_previews().then(Previews::new)?;
        for (position, key) in fetch.keys().enumerate() {
            let bucket = self.store.bucket(SlotId::of_key(key))?;
            if bucket.transactions().lock(key).is_some() {
                let item = self.preview(key, bucket, now, commits)?.into_item()?;
                if item.as_ref().is_some_and(|it| it.has_due_fields(now.wall())) {
                    return None;
                }
                previews.push((position, item));
            }
        }
        Some(previews)
    }

    /// A locked key as it is at the end of the log, if that is known.
    pub(super) fn preview<'a>(
        &self,
        key: &[u8],
        bucket: &'a Bucket,
        now: LogClock,
        commits: &BTreeSet<TransactionId>,
    ) -> Option<Preview<'a>> {
        let lock = bucket.transactions().lock(key).filter(|lock| lock.piece == 0)?;
        let prepared = bucket.transactions().prepared().get(&lock.txn_id)?;
        let outcome = match self.leads() {
            true => self.appended_outcome(lock.txn_id)?,
            false => commits.contains(&lock.txn_id).then_some(Outcome::Commit(None))?,
        };
        let is_last = self.newest_lock(key) == Some(lock)
            && (!self.unapplied_may_change(key) || planted(Bug::PreviewIgnoresLaterWrite));
        is_last.then(|| Preview::of(key, bucket, prepared, outcome, now))?
    }

    fn appended_outcome(&self, txn_id: TransactionId) -> Option<Outcome> {
        let entry = self.raft.recent_entry(self.locks.only_release(txn_id)?)?;
        let finish = CommandView::parse(entry.payload.bytes()).filter(|it| it.op == Op::Finish)?;
        let commits = finish.flags & COMMIT != 0 || planted(Bug::PreviewShowsAbort);
        let clock = Some(clock_with(self.store.clock(), &finish)).filter(|it| it.ahead.is_some());
        Some(if commits { Outcome::Commit(clock) } else { Outcome::Abort })
    }
}
