//! How a long operation tells its user what it does.

/// Receives the progress of an operation, from any of its threads.
pub trait Progress: Sync {
    /// Begins a stage, such as `copying`, that goes through about `total_bytes`.
    fn begin(&self, stage: &str, total_bytes: u64);

    /// The stage has gone through so many more bytes.
    fn advance(&self, bytes: u64);

    /// Something that the user should know, such as a retry. It may quote keys.
    fn warn(&self, text: &str);
}

/// Shows nothing.
impl Progress for () {
    fn begin(&self, _: &str, _: u64) {}

    fn advance(&self, _: u64) {}

    fn warn(&self, _: &str) {}
}
