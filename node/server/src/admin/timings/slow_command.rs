//! An entry of the slow log. Under a heavy load all commands are slow, so it is split into
//! arguments only when somebody asks.

use coracle_engine::command::{Spec, parse_integer};

use super::queued_names::QueuedNames;
use crate::command_text::{REDACTED, may_have_secret, public_count};

#[derive(Default)]
pub(crate) struct SlowCommand {
    /// Time of the reply.
    pub(crate) unix_seconds: u64,
    /// Latency in microseconds.
    pub(crate) usec: u64,
    /// The address of its client.
    pub(crate) peer: String,
    /// The name of its client.
    pub(crate) name: String,
    /// The first bytes of its request, unless that may have a password.
    request: Vec<u8>,
    /// Otherwise its arguments without the password.
    redacted: Vec<Vec<u8>>,
    queued: QueuedNames,
}

impl SlowCommand {
    /// `queued` are the commands of the transaction that it has ended.
    pub(crate) fn set_request(
        &mut self,
        spec: &Spec,
        request: &[u8],
        queued: Option<&QueuedNames>,
    ) {
        self.request.clear();
        self.redacted.clear();
        if may_have_secret(spec) {
            self.redacted = arguments(request);
            let shown = public_count(spec, &self.redacted);
            self.redacted.iter_mut().skip(shown).for_each(|arg| *arg = REDACTED.to_vec());
        } else {
            self.request.extend_from_slice(request);
        }
        match queued {
            Some(queued) => self.queued.copy_from(queued),
            None => self.queued.clear(),
        }
    }

    /// Its name and its first arguments.
    pub(super) fn args(&self) -> Vec<Vec<u8>> {
        [arguments(&self.request), self.redacted.clone(), self.queued.describe(arguments)].concat()
    }
}

/// The arguments in the first bytes of a valid request. What is cut off is counted in words, as
/// Redis does.
fn arguments(request: &[u8]) -> Vec<Vec<u8>> {
    let Some((count, mut rest)) = header(request, b'*') else {
        let words = request.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        return words.map(<[u8]>::to_vec).collect();
    };
    let mut args = Vec::new();
    while let Some((len, bytes)) = header(rest, b'$') {
        let mut arg = bytes[..len.min(bytes.len())].to_vec();
        if arg.len() < len {
            arg.extend(format!("... ({} more bytes)", len - arg.len()).bytes());
        }
        args.push(arg);
        rest = bytes.get(len + 2..).unwrap_or_default();
    }
    if args.len() < count {
        args.push(format!("... ({} more arguments)", count - args.len()).into_bytes());
    }
    args
}

/// The number in a line that starts with `kind`, and what follows the line.
fn header(bytes: &[u8], kind: u8) -> Option<(usize, &[u8])> {
    let bytes = bytes.strip_prefix(&[kind])?;
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    Some((usize::try_from(parse_integer(&bytes[..end])?).ok()?, &bytes[end + 2..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_found_wherever_a_request_is_cut() {
        let request = b"*3\r\n$3\r\nSET\r\n$4\r\nk\r\nk\r\n$5\r\nvalue\r\n";
        let cases: &[(&[u8], &[&str])] = &[
            (request, &["SET", "k\r\nk", "value"]),
            (&request[..29], &["SET", "k\r\nk", "va... (3 more bytes)"]),
            (&request[..15], &["SET", "... (2 more arguments)"]),
            (b"GET  k\r\n", &["GET", "k"]),
        ];
        for (request, want) in cases {
            assert_eq!(arguments(request), want.iter().map(|it| it.as_bytes()).collect::<Vec<_>>());
        }
        (4..request.len()).for_each(|end| assert!(!arguments(&request[..end]).is_empty()));
    }
}
