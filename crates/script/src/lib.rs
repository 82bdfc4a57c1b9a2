//! Internal to the `coracle` binary: a sandbox for the Lua 5.1 code of Redis clients.
//!
//! It follows Redis, "Scripting with Lua", "Redis functions" and "Lua API reference".
//!
//! In: a script or a function with its keys and arguments, and a [`Host`] that executes its
//! commands. Out: a [`Reply`](coracle_engine::Reply), or the reason why it was stopped.
//!
//! A script reaches nothing but its host: no file, clock or socket, and nothing that an earlier run
//! has left. So it may be run again any number of times. With the same replies and the same
//! [`Host::seed`] it does the same, unless it looks at addresses or at the size of the heap.
//!
//! Not here: threads and the cache of scripts (`crates/server`), keys and transactions (`engine`).

mod bit;
mod bounds;
#[expect(unsafe_code, reason = "Lua's stack is reached only through its C API")]
mod bridge;
mod budget;
mod commands;
mod convert;
mod error;
mod functions;
mod instances;
mod interpreter;
mod json;
mod json_settings;
mod kept;
mod library;
mod loaded;
mod machine;
mod msgpack;
mod pack;
mod pattern;
pub mod planted;
mod receivers;
mod run;
mod source;
mod strings;
mod values;

pub use budget::{CpuClock, Limits, REPLY_BYTES_MAX, REPLY_DEPTH_MAX, Stopped};
pub use functions::{
    Function, FunctionFlags, LIBRARY_BYTES_MAX, Registered, library_name, uses_valkey_name,
};
pub use instances::Library;
pub use interpreter::{Bytecode, Call, Host, Interpreter, LOG_LINES_MAX, LogLevel};
pub use loaded::LIBRARIES_MEMORY_BYTES_MAX;
pub use source::{Flags, SCRIPT_BYTES_MAX, Sha};
