//! The load generator as a program of its own.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    coracle_loadgen::command::main("loadgen", std::env::args_os().skip(1))
}
