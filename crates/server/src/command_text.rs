//! Commands as `MONITOR` and `SLOWLOG` show them: shortened, and without passwords.

use coracle_engine::Workspace;
use coracle_engine::command::{CommandId, Spec, lookup};

/// Stands for an argument that may hold a password.
pub(crate) const REDACTED: &[u8] = b"(redacted)";
/// Bytes that are shown of one argument.
const ARGUMENT_BYTES_MAX: usize = 1 << 10;
/// Text of one command after which its further arguments are only counted.
const COMMAND_BYTES_MAX: usize = 8 << 10;
/// Text of one script's calls after which the further ones are only counted.
const SCRIPT_BYTES_MAX: usize = 16 << 10;

/// How many of a command's first arguments, with its name, cannot hold a password.
pub(crate) fn public_count(spec: &Spec, args: &[impl AsRef<[u8]>]) -> usize {
    let is = |at: usize, word: &[u8]| {
        args.get(at).is_some_and(|it| it.as_ref().eq_ignore_ascii_case(word))
    };
    match spec.id {
        CommandId::Hello if is_planted!("hello-shows-password") => usize::MAX,
        CommandId::Hello if is(1, b"2") || is(1, b"3") => 2 + usize::from(is(2, b"auth")),
        CommandId::Auth | CommandId::Hello => 1,
        CommandId::Acl | CommandId::KvUsers => 2,
        CommandId::Config => 3,
        // It refuses commands without keys, but only later.
        CommandId::KvOnce => match args.get(5).and_then(|name| lookup(name.as_ref())) {
            Some(inner) if inner.has_flag("write") && !inner.has_flag("noscript") => usize::MAX,
            _ => 6,
        },
        _ => usize::MAX,
    }
}

/// As in Redis, monitors see neither administrative commands nor those with a wrong arity.
pub(crate) fn is_monitored(spec: &Spec, args: &[&[u8]]) -> bool {
    let row = args.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec);
    row.accepts(args.len()) && !row.has_flag("admin")
}

/// Appends the arguments of a command in the notation of Redis, each behind a space. `args` may be
/// only the first of `count`.
pub(crate) fn write_arguments(spec: &Spec, args: &[&[u8]], count: usize, out: &mut Vec<u8>) {
    let (public, end, mut at) = (public_count(spec, args), out.len() + COMMAND_BYTES_MAX, 0);
    while at < args.len() && out.len() < end {
        quote(if at < public { args[at] } else { REDACTED }, out);
        at += 1;
    }
    if at < count {
        quote(format!("... ({} more arguments)", count - at).as_bytes(), out);
    }
}

fn quote(arg: &[u8], out: &mut Vec<u8>) {
    let (shown, rest) = arg.split_at(arg.len().min(ARGUMENT_BYTES_MAX));
    out.extend_from_slice(b" \"");
    for &byte in shown {
        match byte {
            b' '..=b'~' if byte != b'"' && byte != b'\\' => out.push(byte),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            _ => out.extend(byte.escape_ascii()),
        }
    }
    if !rest.is_empty() {
        out.extend(format!("... ({} more bytes)", rest.len()).bytes());
    }
    out.push(b'"');
}

/// The calls of one run of a script, as lines for monitors that still lack their times.
#[derive(Default)]
pub(crate) struct ScriptTrace {
    lines: Vec<u8>,
    omitted: usize,
}

impl ScriptTrace {
    /// Adds an authorized call.
    #[cold]
    pub(crate) fn add(&mut self, workspace: &Workspace, args: &[&[u8]]) {
        let spec = args.first().and_then(|name| lookup(name));
        let Some(spec) = spec.filter(|spec| is_monitored(spec, args)) else { return };
        if self.lines.len() >= SCRIPT_BYTES_MAX {
            self.omitted += 1;
            return;
        }
        self.lines.extend(format!("[{} lua]", workspace.database().get()).bytes());
        write_arguments(spec, args, args.len(), &mut self.lines);
        self.lines.push(b'\n');
    }

    /// The lines, for [`Workspace::trace`].
    pub(crate) fn finish(mut self) -> Vec<u8> {
        if self.omitted > 0 {
            self.lines.extend(format!("[0 lua] \"... ({} more calls)\"\n", self.omitted).bytes());
        }
        self.lines
    }
}

/// Whether [`public_count`] leaves out any arguments of some calls.
pub(crate) fn may_have_secret(spec: &Spec) -> bool {
    public_count(spec, &[] as &[&[u8]]) != usize::MAX
}
