//! The memory that libraries take once they are loaded, and its limit at `FUNCTION LOAD`.
//!
//! `FUNCTION RESTORE` has no such limit: a backup or a dump of Redis must be restored whole.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_script::{LIBRARIES_MEMORY_BYTES_MAX, Sha};
use coracle_setup::data_dir::StoredLibrary;

use super::libraries::Libraries;
use crate::mutex::lock;

/// A check measures no further library after this time: it holds a worker, and nothing kills it.
const MEASURING_TIME: Duration = Duration::from_secs(10);

/// The sizes that this node has measured, by digest. They are not stored, since they depend on the
/// release.
#[derive(Default)]
pub(super) struct LibrarySizes(Mutex<HashMap<Sha, usize>>);

impl LibrarySizes {
    /// Checks that `new`, which takes `bytes`, can stay loaded beside the `current` libraries. One
    /// that is no larger than the one it replaces always passes. `measure` loads another library.
    pub(super) fn check(
        &self,
        new: &StoredLibrary,
        bytes: usize,
        current: &Libraries,
        mut measure: impl FnMut(&StoredLibrary) -> Option<usize>,
    ) -> Result<(), Reply> {
        lock(&self.0).retain(|&sha, _| current.has(sha));
        lock(&self.0).insert(Sha::from_bytes(new.digest), bytes);
        let (began, mut others, mut replaced) = (Instant::now(), 0, 0);
        for library in &current.stored().libraries {
            let sha = Sha::from_bytes(library.digest);
            let known = lock(&self.0).get(&sha).copied();
            if known.is_none() && began.elapsed() > MEASURING_TIME {
                return Err(Reply::error(
                    "TRYAGAIN this node is still measuring the other libraries",
                ));
            }
            // One that does not load here keeps no memory.
            let size = known.or_else(|| measure(library)).unwrap_or(0);
            lock(&self.0).insert(sha, size);
            *if library.name == new.name { &mut replaced } else { &mut others } += size;
        }
        if bytes > replaced && others + bytes > LIBRARIES_MEMORY_BYTES_MAX {
            return Err(Reply::Error(format!(
                "ERR all libraries together may keep {LIBRARIES_MEMORY_BYTES_MAX} bytes in memory, \
                 and this one needs {bytes} beside {others}; delete some first, or move their data \
                 into keys"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coracle_setup::data_dir::StoredLibraries;

    use super::*;
    use crate::scripts::CurrentLibraries;

    /// Its digest says how many MiB it takes.
    fn library(name: &str, mib: u8) -> StoredLibrary {
        let (source, functions) = Default::default();
        StoredLibrary { name: name.to_owned(), digest: [mib; 20], source, functions }
    }

    #[test]
    fn a_library_is_refused_only_if_it_adds_to_more_than_the_limit() {
        for (stored, name, mib, is_accepted) in [
            ([60, 61], "c", 7, true),
            ([60, 61], "c", 8, false),
            ([60, 61], "a", 67, true),
            ([60, 61], "a", 68, false),
            ([100, 101], "a", 99, true),
            ([100, 101], "a", 102, false),
        ] {
            let libraries =
                vec![Arc::new(library("a", stored[0])), Arc::new(library("b", stored[1]))];
            let (current, sizes) = (CurrentLibraries::default(), LibrarySizes::default());
            current.publish(StoredLibraries { version: 1, libraries });
            let (new, mut measured) = (library(name, mib), 0);
            for _ in 0..2 {
                let checked = sizes.check(&new, usize::from(mib) << 20, &current.current(), |it| {
                    measured += 1;
                    Some(usize::from(it.digest[0]) << 20)
                });
                assert_eq!((checked.is_ok(), measured), (is_accepted, 2), "{name} {mib}");
            }
        }
    }
}
