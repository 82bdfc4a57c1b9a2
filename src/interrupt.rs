//! Ctrl-C at a prompt: it ends a live view, a subscription or a blocked command, and leads back to
//! the prompt.

use std::io::{self, IsTerminal as _};
use std::sync::atomic::{AtomicBool, Ordering};

use coracle_setup::fatal::Fatal;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;

/// A wait is under way. It is global because signals are.
static IS_WAITING: AtomicBool = AtomicBool::new(false);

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
        let mut signals = Signals::new([SIGINT])
            .map_err(|error| Fatal::failed("cannot handle signals", error.to_string(), ""))?;
        std::thread::spawn(move || {
            if signals.forever().any(|_| !end_wait()) {
                std::process::exit(128 + SIGINT);
            }
        });
    }
    Ok(())
}
