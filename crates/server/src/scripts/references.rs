//! A command refers to a long script instead of copying it: libraries send thousands of calls of
//! scripts with tens of kilobytes. Its connection *pins* the text, so that neither eviction nor
//! `SCRIPT FLUSH` can fail a command that was accepted.
//!
//! A reference is the script's shebang line, if it has one, a zero byte, and its digest in
//! hexadecimal. No script looks like that, because Lua does not compile it.

use std::sync::Arc;

use coracle_script::Sha;

/// Shorter scripts are copied.
pub(super) const REFERENCED_BYTES_MIN: usize = 512;
/// Scripts that one connection pins. Further ones are copied.
const PINNED_MAX: usize = 64;

/// The scripts that the unanswered and the queued commands of a connection may refer to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pins(Vec<Arc<[u8]>>);

impl Pins {
    /// Pins a cached script, and returns a reference to it; `None` if it is to be copied.
    pub(crate) fn reference(&mut self, sha: Sha, body: &Arc<[u8]>) -> Option<Vec<u8>> {
        if !self.0.iter().any(|pinned| Arc::ptr_eq(pinned, body)) {
            if body.len() < REFERENCED_BYTES_MIN || self.0.len() == PINNED_MAX {
                return None;
            }
            self.0.push(Arc::clone(body));
        }
        Some([shebang(body), b"\0", sha.to_string().as_bytes()].concat())
    }

    /// To be called when the connection has no such commands.
    pub(crate) fn release(&mut self) {
        self.0.clear();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|body| body.len()).sum()
    }
}

/// The digest in a reference; `None` for the text of a script.
pub(super) fn referenced(body: &[u8]) -> Option<Sha> {
    Sha::parse(body[shebang(body).len()..].strip_prefix(b"\0")?)
}

fn shebang(body: &[u8]) -> &[u8] {
    let mut lines = body.split_inclusive(|&byte| byte == b'\n');
    body.starts_with(b"#!").then(|| lines.next()).flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use coracle_script::Flags;

    use super::*;

    #[test]
    fn a_reference_has_the_digest_and_the_flags_of_its_script() {
        for start in ["", "#!lua flags=no-writes\n"] {
            let body: Arc<[u8]> = format!("{start}return 1 {:600}", "").into_bytes().into();
            let (sha, mut pins) = (Sha::of(&body), Pins::default());
            let reference = pins.reference(sha, &body).unwrap();
            assert_eq!((referenced(&reference), referenced(&body)), (Some(sha), None));
            assert_eq!(Flags::of(&reference), Flags::of(&body));
            pins.reference(sha, &body);
            assert_eq!(pins.bytes(), body.len());
        }
    }
}
