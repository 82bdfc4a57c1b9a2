//! `DEL` of a queue also removes its holds. A logged `DEL` changes only the keys that it names, so
//! the leader leaves such a command to its coordinator, which logs both deletions.

use crate::command::encoding::{CommandView, Op};
use crate::command::holds::{Protected, holds_key};
use crate::group::Group;
use crate::store::Kind;

impl Group {
    /// Whether a write that would be appended now may delete a queue that has holds by then.
    #[inline(always)]
    pub(crate) fn may_delete_holds(&self, write: &CommandView<'_>, protected: &Protected) -> bool {
        protected.may_be_deleted_by(write.op) && self.deletes_queue(write, protected)
    }

    /// Patterns also match other keys, such as the results of Celery, which need no coordinator.
    fn deletes_queue(&self, write: &CommandView<'_>, protected: &Protected) -> bool {
        let Some(bucket) = self.store.bucket(write.slot) else { return false };
        let is_queue = |key: &[u8]| {
            let rows = bucket.peek(key).and_then(|item| item.value().collection());
            rows.is_some_and(|it| it.kind() == Kind::List) || bucket.peek(&holds_key(key)).is_some()
        };
        let is_pop = |op: Op, slot| op.adds_hold() && bucket.has_slot(slot);
        let mut keys = protected.deleted_by(write).peekable();
        keys.peek().is_some()
            && (keys.any(is_queue)
                || self.unapplied_commands(is_pop).is_none_or(|it| !it.is_empty()))
    }
}
