//! Signals to tools. Ctrl-C at a prompt ends a live view, a subscription or a blocked command, and
//! leads back to the prompt. Otherwise signals end a tool, also as process 1 of a container.

use std::io::{self, IsTerminal as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use coracle_setup::fatal::Fatal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// A wait is under way. It is global because signals are.
static IS_WAITING: AtomicBool = AtomicBool::new(false);

/// The signals that end a tool, and whether it has no handler of its own for each.
static ENDING: LazyLock<[(i32, Arc<AtomicBool>); 3]> =
    LazyLock::new(|| [SIGHUP, SIGINT, SIGTERM].map(|signal| (signal, Arc::new(true.into()))));

/// Something that goes on until it is dropped or interrupted. There is one at a time.
pub(crate) struct Wait(());

impl Wait {
    pub(crate) fn begin() -> Self {
        IS_WAITING.store(true, Ordering::SeqCst);
        Self(())
    }

    pub(crate) fn goes_on(&self) -> bool {
        IS_WAITING.load(Ordering::SeqCst)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        end_wait();
    }
}

/// Interrupts the current wait. Returns whether there was one.
pub(crate) fn end_wait() -> bool {
    IS_WAITING.swap(false, Ordering::SeqCst)
}

/// At a terminal, makes Ctrl-C end the current wait, and the process only if there is none.
pub(crate) fn catch_ctrl_c() -> Result<(), Fatal> {
    if io::stdin().is_terminal() {
        let mut signals = take_over(&[SIGINT])?;
        std::thread::spawn(move || {
            if signals.forever().any(|_| !end_wait()) {
                std::process::exit(128 + SIGINT);
            }
        });
    }
    Ok(())
}

/// Lets signals end process 1, for which the kernel drops those without a handler.
pub(crate) fn end_on_signals() {
    for (signal, is_unhandled) in ENDING.iter().filter(|_| std::process::id() == 1) {
        // Without the handler, a stop only takes longer.
        let _ = register_conditional_shutdown(*signal, 128 + signal, Arc::clone(is_unhandled));
    }
}

/// From now on these signals go to the caller, and do not end the process.
pub(crate) fn take_over(signals: &[i32]) -> Result<Signals, Fatal> {
    let taken = Signals::new(signals)
        .map_err(|error| Fatal::failed("cannot handle signals", error.to_string(), ""))?;
    for (_, is_unhandled) in ENDING.iter().filter(|(signal, _)| signals.contains(signal)) {
        is_unhandled.store(false, Ordering::SeqCst);
    }
    Ok(taken)
}

/// Ends the process as the signal would have without a handler.
pub(crate) fn die_of(signal: i32) -> ! {
    if std::process::id() != 1 {
        let _ = emulate_default_handler(signal);
    }
    std::process::exit(128 + signal)
}
