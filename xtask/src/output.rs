//! Output of steps that run at the same time: each line begins with the name of its step.

use std::cell::Cell;

thread_local! {
    static STEP: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// The step that this thread works for.
pub(crate) fn step() -> Option<&'static str> {
    STEP.get()
}

/// Labels this thread's further output.
pub(crate) fn set_step(name: Option<&'static str>) {
    STEP.set(name);
}

/// Prints one line.
pub(crate) fn say(line: impl std::fmt::Display) {
    println!("{:>11} | {line}", step().unwrap_or_default());
}
