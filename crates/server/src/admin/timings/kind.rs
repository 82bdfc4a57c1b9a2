//! The kinds of commands that have a latency histogram each.

use coracle_engine::command::{CommandId, Scope, Spec};

/// A kind of command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    /// `EXEC`.
    Transaction,
    /// `EVAL`, `FCALL` and their variants.
    Script,
    /// All that says nothing about the latency of keys, such as the commands of monitoring tools.
    Other,
}

impl Kind {
    /// All kinds in order, with their names in `INFO` and `/metrics`.
    pub(super) const NAMED: [(Self, &str); 5] = [
        (Self::Read, "read"),
        (Self::Write, "write"),
        (Self::Transaction, "transaction"),
        (Self::Script, "script"),
        (Self::Other, "other"),
    ];

    pub(super) fn of(spec: &Spec) -> Self {
        match spec.id {
            CommandId::Exec => Self::Transaction,
            // Exporters send `DBSIZE`.
            CommandId::DbSize | CommandId::KvHotKeys | CommandId::KvQueues | CommandId::Script => {
                Self::Other
            }
            _ if spec.scope == Scope::Script => Self::Script,
            // Unlike the flags, these categories leave out the commands of administrators.
            _ if spec.acl.contains(&"@write") => Self::Write,
            _ if spec.acl.contains(&"@read") => Self::Read,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::lookup;

    use super::*;

    #[test]
    fn only_commands_on_keys_are_reads_and_writes() {
        for (kind, names) in [
            (Kind::Read, "get mget hgetall scan xread xinfo object"),
            (Kind::Write, "set del getex xadd xgroup xreadgroup flushall kv.once"),
            (Kind::Transaction, "exec"),
            (Kind::Script, "eval evalsha eval_ro fcall fcall_ro"),
            (Kind::Other, "info ping auth slowlog cluster dbsize script multi watch publish wait"),
            (Kind::Other, "kv.status kv.hotkeys kv.config kv.users kv.backup"),
        ] {
            for name in names.split(' ') {
                assert_eq!(Kind::of(lookup(name.as_bytes()).expect(name)), kind, "{name}");
            }
        }
    }
}
