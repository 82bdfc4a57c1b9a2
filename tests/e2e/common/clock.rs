//! A wall clock for nodes that differs from the machine's.

use std::fs;
use std::path::{Path, PathBuf};

use super::preload;

/// A wall clock that nodes can be started with.
pub struct Clock {
    library: PathBuf,
    ahead: PathBuf,
}

impl Clock {
    /// In `dir`, ahead of the machine's by so many seconds.
    pub fn new(dir: &Path, ahead: i64) -> Self {
        let clock = Self { library: preload::build("clock", dir), ahead: dir.join("clock-ahead") };
        clock.set(ahead);
        clock
    }

    pub fn set(&self, ahead: i64) {
        let new = self.ahead.with_extension("new");
        fs::write(&new, ahead.to_string()).expect("write");
        fs::rename(&new, &self.ahead).expect("rename");
    }

    pub fn environment(&self) -> [(&str, &str); 2] {
        let text = |path: &'static str, it: &Path| (path, it.to_str().expect("UTF-8").to_owned());
        let [library, ahead] =
            [text("LD_PRELOAD", &self.library), text("WALL_CLOCK_AHEAD", &self.ahead)];
        // Lives as long as the test.
        [(library.0, library.1.leak()), (ahead.0, ahead.1.leak())]
    }
}
