//! Translates commands on the whole keyspace into operations in the history of each key.
//!
//! A flush clears every key at some moment between its call and its answer. A complete list of
//! names has looked at every key at one such moment: it was there, which is what a `SETNX` that did
//! nothing saw, or it was not, which is what a `DEL` that did nothing saw. A scan in steps has,
//! too, between its first call and its last answer: it must return what was there all the time, and
//! may not return what never was. Each of its steps has seen what it returned between its own call
//! and its answer. A backup has read every key between its first mark and its last seal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::history::{Bytes, Op, OpKind, Outcome, Reply};
use crate::pops::state::JOBS;
use crate::transactions::is_in_a_set;
use crate::waits::keys::is_of_listers;

/// One such command that was, or may have been, executed.
#[derive(Debug)]
pub(crate) struct KeyspaceOp {
    pub(crate) client: u64,
    pub(crate) call_ns: u64,
    /// `None`: its outcome is unknown.
    pub(crate) return_ns: Option<u64>,
    pub(crate) did: Did,
}

/// The effect or result of a command on the whole keyspace.
#[derive(Debug)]
pub(crate) enum Did {
    /// Removed all keys.
    Clear,
    /// Listed all keys.
    List(BTreeSet<Vec<u8>>),
    /// The same with one command.
    Keys(BTreeSet<Vec<u8>>),
    /// Listed some keys.
    See(BTreeSet<Vec<u8>>),
    /// Read all strings.
    Read(BTreeMap<Vec<u8>, Bytes>),
}

impl Did {
    fn names(&self) -> Vec<&Vec<u8>> {
        match self {
            Self::Clear => Vec::new(),
            Self::List(names) | Self::Keys(names) | Self::See(names) => names.iter().collect(),
            Self::Read(values) => values.keys().collect(),
        }
    }
}

impl KeyspaceOp {
    /// The command as an operation on one key, if any. It overlaps the other operations of its
    /// client, one of `clients`, so it gets another client id and is part of no pipeline.
    fn op(&self, key: &Bytes, clients: u64) -> Option<Op> {
        let (kind, reply) = match &self.did {
            Did::Clear => (OpKind::Clear, Reply::Ok),
            Did::List(names) | Did::Keys(names) | Did::See(names) if names.contains(&key[..]) => {
                (OpKind::SetNx(Arc::from(&b"listed"[..])), Reply::Integer(0))
            }
            Did::List(_) | Did::Keys(_) => (OpKind::Del, Reply::Integer(0)),
            Did::See(_) => return None,
            Did::Read(values) => (OpKind::Get, Reply::Value(values.get(&key[..]).cloned())),
        };
        let Self { call_ns, return_ns, .. } = *self;
        let client = clients + self.client;
        let outcome = return_ns.map_or(Outcome::Unknown, |_| Outcome::Reply(reply));
        let key = Arc::clone(key);
        Some(Op { client, pipelined: false, key, kind, outcome, call_ns, return_ns })
    }
}

/// Adds the commands on the whole keyspace to the histories of all keys. The error names a listed
/// key that was never written.
pub(crate) fn spread(
    keyspace_ops: Vec<KeyspaceOp>,
    history: &mut Vec<Op>,
    clients: u64,
) -> Result<(), String> {
    let mut first: BTreeMap<Bytes, u64> = BTreeMap::new();
    for op in history.iter() {
        let call = first.entry(Arc::clone(&op.key)).or_insert(op.call_ns);
        *call = op.call_ns.min(*call);
    }
    for command in keyspace_ops {
        let is_known = |name: &&Vec<u8>| {
            // Keys with an expiry and those of listers and pops are in no history, those of
            // transactions in their own.
            let name = coracle_engine::command::owning_queue(name);
            first.contains_key(name)
                || is_expiring(name)
                || is_in_a_set(name)
                || is_of_listers(name)
                || name == JOBS.as_bytes()
        };
        if let Some(name) = command.did.names().into_iter().find(|name| !is_known(name)) {
            let name = String::from_utf8_lossy(name);
            return Err(format!("{name} is listed, but was certainly never written"));
        }
        // Before its first operation a key is not there whatever happens.
        let after = |call: u64| command.return_ns.is_none_or(|returned| call <= returned);
        for (key, _) in first.iter().filter(|(_, call)| after(**call)) {
            history.extend(command.op(key, clients));
        }
    }
    Ok(())
}

/// Whether a name is one of those that clients let expire.
fn is_expiring(name: &[u8]) -> bool {
    let after_tag = name.iter().position(|&byte| byte == b'}').map_or(0, |end| end + 1);
    name.get(after_tag) == Some(&b'x')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker;

    fn names(names: &[&str]) -> BTreeSet<Vec<u8>> {
        names.iter().map(|name| name.as_bytes().to_vec()).collect()
    }

    fn saw(did: Did) -> KeyspaceOp {
        KeyspaceOp { client: 1, call_ns: 5, return_ns: Some(9), did }
    }

    /// What a complete list leaves out was missing at some moment; a step of a scan that leaves
    /// it out has not looked.
    #[test]
    fn only_complete_lists_show_what_is_not_there() {
        let kind = |command: &KeyspaceOp, key: &str| {
            command.op(&Arc::from(key.as_bytes()), 3).map(|o| o.kind)
        };
        let (list, step) = (saw(Did::List(names(&["a"]))), saw(Did::See(names(&["a"]))));
        for command in [&list, &step] {
            assert!(matches!(kind(command, "a"), Some(OpKind::SetNx(_))));
        }
        assert_eq!(kind(&list, "b"), Some(OpKind::Del));
        assert_eq!(kind(&step, "b"), None);
        assert_eq!(kind(&saw(Did::Clear), "b"), Some(OpKind::Clear));
    }

    /// Seed 237440871898: the first command of a pipeline was refused, and the second one did what
    /// a scan of the same client had to see first.
    #[test]
    fn no_pipeline_goes_on_from_a_scan() {
        let key: Bytes = Arc::from(&b"a"[..]);
        let scan = saw(Did::See(names(&["a"]))).op(&key, 3).expect("it names the key");
        let incr = Op {
            client: 1,
            pipelined: true,
            key,
            kind: OpKind::Incr(1),
            outcome: Outcome::Reply(Reply::Integer(1)),
            call_ns: 6,
            return_ns: Some(8),
        };
        checker::check(&[scan, incr]).expect("first the increment, then the look");
    }

    #[test]
    fn keys_that_expire_are_known_by_their_names() {
        for (name, expires) in [("x1", true), ("{2}x1", true), ("k1", false), ("{2}p1.1", false)] {
            assert_eq!(is_expiring(name.as_bytes()), expires, "{name}");
        }
    }
}
