//! The load generator as a program of its own.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    coracle_loadgen::command::main("loadgen", coracle_dial::take_arguments().into_iter().skip(1))
}
