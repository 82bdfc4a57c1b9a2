//! The first commands of a connection's open transaction, for the slow log's entry of its `EXEC`.

use coracle_engine::command::{Scope, Spec};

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

    /// One text for each command: its name, and its key or script. `parse` splits a request.
    pub(super) fn describe(&self, parse: fn(&[u8]) -> Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        let (mut rest, mut texts) = (&self.requests[..], Vec::new());
        for &(spec, kept) in &self.first {
            let request = rest.split_off(..kept).expect("they were appended in this order");
            let mut words = vec![spec.name.to_ascii_uppercase().into_bytes()];
            words.extend(parse(request).into_iter().nth(1));
            texts.push(words.join(&b' '));
        }
        let more = self.count - self.first.len();
        texts.extend((more > 0).then(|| format!("... ({more} more commands)").into_bytes()));
        texts
    }
}
