//! What all threads that work for the cores have in common.

/// The nice value of all threads that work for cores: an event loop on the same CPU runs first.
const NICE: i32 = 5;

/// To be called by each thread that works for the cores.
pub(crate) fn prepare_thread() {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::warn!(target: "node", "cannot lower the priority of a worker thread: {error}");
    }
    #[cfg(feature = "failpoints")]
    coracle_engine::set_tiny_limits(crate::failpoints::has_tiny_limits());
}
