//! `WATCH` on a coordinator's copies (`docs/internals/transactions.md`).

use crate::Reply;
use crate::command::absent_since;
use crate::command::encoding::{CommandView, Op};
use crate::execute::fetch::Need;
use crate::execute::questions::Question;
use crate::execute::version;
use crate::execute::workspace::Workspace;

impl Workspace {
    /// The reply to `WATCH`. It runs alone, and its keys are fetched.
    pub(super) fn watch(&mut self, view: &CommandView<'_>) -> Reply {
        let version = |key| {
            self.touch(key, Need::Metadata);
            Reply::Integer(self.known[key].watched_version())
        };
        Reply::Array(view.keys().map(version).collect())
    }

    /// Whether all keys that a command watches are unchanged.
    pub(super) fn watches_hold(&mut self, view: &CommandView<'_>) -> bool {
        view.parts().filter(|part| part.op == Op::Unchanged).all(|watched| {
            let (key, wanted) = (watched.key(), watched.number(1));
            self.touch(key, Need::Metadata);
            match absent_since(wanted) {
                Some(since) => !self.copies.has_existed(key) && self.is_absent(key, since),
                None => wanted == version(self.copies.get(key)),
            }
        })
    }

    /// Whether no entry after an index has created a key that was fetched, and is missing.
    fn is_absent(&mut self, key: &[u8], since: u64) -> bool {
        let found = self.known.get_mut(key).expect("declared keys are fetched");
        if found.is_local {
            // A follower cannot tell the removal of this key from that of any other.
            self.ask(Question::Key(key.into(), Need::Metadata));
            return true;
        }
        let holds = found.version.unsigned_abs() <= since;
        found.must_stay_absent |= holds;
        holds
    }
}
