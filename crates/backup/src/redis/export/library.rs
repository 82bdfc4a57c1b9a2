//! Finds what keeps a server from loading or running a library that Coracle has taken.

use std::sync::Arc;
use std::time::Duration;

use coracle_engine::Reply;
use coracle_script::{
    Host, Interpreter, LIBRARIES_MEMORY_BYTES_MAX, Limits, LogLevel, library_name, uses_valkey_name,
};

/// A library of functions, and what not all servers take in it.
#[derive(Debug)]
pub struct Library {
    /// Its name.
    pub name: String,
    pub(super) source: Vec<u8>,
    /// Empty for most.
    pub quirks: Vec<Quirk>,
}

/// Something in a library that not all servers take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quirk {
    /// It uses the global `server`.
    ValkeyName,
    /// Its top level calls `redis.log`.
    LogsAtLoad,
}

impl Library {
    /// Runs its top level, in the sandbox of a node.
    pub(super) fn examine(source: Vec<u8>) -> Self {
        let limits = Limits { time: Duration::MAX, memory_bytes: LIBRARIES_MEMORY_BYTES_MAX };
        let mut log = Log { has_line: false };
        // A node has accepted it, and the top level has a time limit of its own.
        let _ = Interpreter::new(limits, Arc::default()).describe(&source, &mut log);
        let found =
            [(Quirk::ValkeyName, uses_valkey_name(&source)), (Quirk::LogsAtLoad, log.has_line)];
        let quirks = found.into_iter().filter(|it| it.1).map(|it| it.0).collect();
        Self { name: library_name(&source).unwrap_or_else(|_| "?".to_owned()), source, quirks }
    }

    /// A sentence for one of its quirks.
    pub fn explain(&self, quirk: Quirk) -> String {
        let what = match quirk {
            Quirk::ValkeyName => "says `server` in place of `redis`, which only Valkey knows",
            Quirk::LogsAtLoad => "logs outside of its functions, on which Valkey 9.1 crashes",
        };
        format!("the library {} {what}", self.name)
    }
}

struct Log {
    has_line: bool,
}

impl Host for Log {
    fn call(&mut self, _: &[&[u8]]) -> Reply {
        Reply::error("ERR a top level calls no command")
    }

    fn log(&mut self, _: LogLevel, _: &str) {
        self.has_line = true;
    }
}

#[cfg(test)]
mod tests {
    use super::Quirk::{LogsAtLoad, ValkeyName};
    use super::*;

    #[test]
    fn only_the_global_named_server_and_a_log_line_of_the_top_level_count() {
        let cases: [(_, &[Quirk]); _] = [
            ("server.register_function('f', function() end)", &[ValkeyName]),
            ("return function() return server.call('PING') end", &[ValkeyName]),
            ("do local server = 1 end return server -- the end", &[ValkeyName]),
            ("local server = 'server.call' return server -- server.call", &[]),
            ("return function(server) return { server = server.server } end", &[]),
            // It would never end if it were run.
            ("end, (function() while server == nil do end end)(), function()", &[ValkeyName]),
            ("redis.log(redis.LOG_DEBUG, 'loaded')", &[LogsAtLoad]),
            ("return function() redis.log(redis.LOG_DEBUG, 'called') end", &[]),
        ];
        for (code, want) in cases {
            let source = format!("#!lua name=server\n{code}").into_bytes();
            assert_eq!(Library::examine(source).quirks, want, "{code}");
        }
    }
}
