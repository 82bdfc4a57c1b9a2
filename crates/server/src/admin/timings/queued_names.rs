//! The first commands of a connection's open transaction, for the slow log's entry of its `EXEC`.

use coracle_acl::User;
use coracle_engine::command::{Scope, Spec};

use super::slow_command::Split;

const COMMANDS_MAX: usize = 16;
/// Bytes that are kept of each request: enough for its name and a usual key.
const KEPT_BYTES_MAX: usize = 96;

#[derive(Default)]
pub(crate) struct QueuedNames {
    /// Each command, and its bytes in `requests`.
    first: Vec<(&'static Spec, usize)>,
    requests: Vec<u8>,
    count: usize,
}

impl QueuedNames {
    pub(crate) fn push(&mut self, spec: &'static Spec, request: &[u8]) {
        self.count += 1;
        if self.first.len() < COMMANDS_MAX {
            // The first argument of another command may be a password.
            let is_public = spec.first_key == 1 || spec.scope == Scope::Script;
            let kept = if is_public { request.len().min(KEPT_BYTES_MAX) } else { 0 };
            self.requests.extend_from_slice(&request[..kept]);
            self.first.push((spec, kept));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.first.clear();
        self.requests.clear();
        self.count = 0;
    }

    /// Makes it equal to `other`, in its own memory.
    pub(super) fn copy_from(&mut self, other: &Self) {
        self.first.clone_from(&other.first);
        self.requests.clone_from(&other.requests);
        self.count = other.count;
    }

    /// Releases the memory, unless a transaction is open.
    pub(crate) fn shrink(&mut self) {
        if self.count == 0 {
            *self = Self::default();
        }
    }

    /// One text for each command: its name, and its key or script if `reader` may see that.
    pub(super) fn describe(&self, reader: &User) -> Vec<Vec<u8>> {
        let (mut rest, mut texts) = (&self.requests[..], Vec::new());
        for &(spec, kept) in &self.first {
            let request = rest.split_off(..kept).expect("they were appended in this order");
            let mut words = vec![spec.name.to_ascii_uppercase().into_bytes()];
            let split = Split::of(request);
            let is_visible = split.is_visible(spec, reader);
            words.extend(split.args.into_iter().nth(1).filter(|_| is_visible));
            texts.push(words.join(&b' '));
        }
        let more = self.count - self.first.len();
        texts.extend((more > 0).then(|| format!("... ({more} more commands)").into_bytes()));
        texts
    }
}
