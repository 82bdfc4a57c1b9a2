//! An entry of the slow log. Under a heavy load all commands are slow, so it is split into
//! arguments only when somebody asks.

use coracle_acl::User;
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
    spec: Option<&'static Spec>,
    /// The first bytes of its request, unless that may have a password.
    request: Vec<u8>,
    /// Otherwise its arguments without the password.
    redacted: Option<Split>,
    queued: QueuedNames,
}

impl SlowCommand {
    /// `queued` are the commands of the transaction that it has ended.
    pub(crate) fn set_request(
        &mut self,
        spec: &'static Spec,
        request: &[u8],
        queued: Option<&QueuedNames>,
    ) {
        self.request.clear();
        (self.spec, self.redacted) = (Some(spec), None);
        if may_have_secret(spec) {
            let split = self.redacted.insert(Split::of(request));
            let shown = public_count(spec, &split.args);
            split.args.iter_mut().skip(shown).for_each(|arg| *arg = REDACTED.to_vec());
        } else {
            self.request.extend_from_slice(request);
        }
        match queued {
            Some(queued) => self.queued.copy_from(queued),
            None => self.queued.clear(),
        }
    }

    /// Its name, and its first arguments if `reader` may see them.
    pub(super) fn args(&self, reader: &User) -> Vec<Vec<u8>> {
        let split = self.redacted.clone().unwrap_or_else(|| Split::of(&self.request));
        let spec = self.spec.expect("an entry has its request");
        let args = match split.is_visible(spec, reader) {
            true => split.args,
            false => split.names(spec),
        };
        [args, self.queued.describe(reader)].concat()
    }
}

/// The arguments in the first bytes of a valid request.
#[derive(Clone)]
pub(super) struct Split {
    /// What is cut off is counted in words, as Redis does.
    pub(super) args: Vec<Vec<u8>>,
    /// So many of them are certainly as the command has got them.
    whole: usize,
    /// The arguments of the whole request, if that is known.
    count: Option<usize>,
}

impl Split {
    pub(super) fn of(request: &[u8]) -> Self {
        let Some((count, mut rest)) = header(request, b'*') else {
            let words = request.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            let args: Vec<_> = words.map(<[u8]>::to_vec).collect();
            let is_exact =
                request.ends_with(b"\n") && !request.iter().any(|it| b"'\"".contains(it));
            let count = is_exact.then_some(args.len());
            return Self { args, whole: count.unwrap_or(0), count };
        };
        let (mut args, mut whole) = (Vec::new(), 0);
        while let Some((len, bytes)) = header(rest, b'$') {
            let mut arg = bytes[..len.min(bytes.len())].to_vec();
            whole += usize::from(arg.len() == len);
            if arg.len() < len {
                arg.extend(format!("... ({} more bytes)", len - arg.len()).bytes());
            }
            args.push(arg);
            rest = bytes.get(len + 2..).unwrap_or_default();
        }
        if args.len() < count {
            args.push(format!("... ({} more arguments)", count - args.len()).into_bytes());
        }
        Self { args, whole, count: Some(count) }
    }

    /// Whether `reader` may see the arguments of this call of `spec`.
    pub(super) fn is_visible(&self, spec: &Spec, reader: &User) -> bool {
        let whole: Vec<_> = self.args[..self.whole].iter().map(Vec::as_slice).collect();
        self.count.map_or_else(|| reader.may_read_all(), |it| reader.may_see(spec, &whole, it))
    }

    /// The name of the command and of its subcommand, and a mark for all else.
    fn names(&self, spec: &Spec) -> Vec<Vec<u8>> {
        let row = self.args.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec);
        let mut names: Vec<_> =
            row.name.split('|').map(|it| it.to_ascii_uppercase().into_bytes()).collect();
        names.extend((self.args.len() > names.len()).then(|| REDACTED.to_vec()));
        names
    }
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
            assert_eq!(
                Split::of(request).args,
                want.iter().map(|it| it.as_bytes()).collect::<Vec<_>>()
            );
        }
        (4..request.len()).for_each(|end| assert!(!Split::of(&request[..end]).args.is_empty()));
    }
}
