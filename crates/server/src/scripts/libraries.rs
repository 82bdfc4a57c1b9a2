//! The node's copy of the libraries of functions.
//!
//! Not here: how they are changed (`library_changes`), and how they reach this node.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use coracle_script::{Function, FunctionFlags, Sha};
use coracle_setup::data_dir::{StoredLibraries, StoredLibrary};

use crate::mutex::lock;

/// The libraries that all cores and workers use.
#[derive(Default)]
pub(crate) struct CurrentLibraries {
    current: Mutex<Arc<Libraries>>,
    /// That of `current`, which cores compare before each call.
    version: AtomicU64,
}

/// One version of the libraries, with an index of their functions.
#[derive(Default)]
pub(crate) struct Libraries {
    stored: StoredLibraries,
    /// By name in lower case: the position of the library, and of the function in it.
    places: HashMap<Box<[u8]>, (usize, usize)>,
    digests: HashSet<Sha>,
}

/// A function of [`Libraries`].
#[derive(Clone, Copy)]
pub(crate) struct Found<'a> {
    pub(super) library: &'a Arc<StoredLibrary>,
    position: usize,
}

impl CurrentLibraries {
    pub(crate) fn current(&self) -> Arc<Libraries> {
        Arc::clone(&lock(&self.current))
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Makes every call that begins from now on use these libraries.
    pub(crate) fn publish(&self, stored: StoredLibraries) {
        let mut places = HashMap::new();
        for (library, it) in stored.libraries.iter().enumerate() {
            for (position, function) in it.functions.iter().enumerate() {
                places.insert(
                    function.name.as_bytes().to_ascii_lowercase().into(),
                    (library, position),
                );
            }
        }
        let digests = stored.libraries.iter().map(|it| Sha::from_bytes(it.digest)).collect();
        let (version, next) = (stored.version, Arc::new(Libraries { stored, places, digests }));
        // It is freed without the lock.
        let _former = std::mem::replace(&mut *lock(&self.current), next);
        self.version.store(version, Ordering::Release);
    }
}

impl Libraries {
    pub(crate) const fn stored(&self) -> &StoredLibraries {
        &self.stored
    }

    pub(crate) fn function_count(&self) -> usize {
        self.places.len()
    }

    /// Whether one of them has a source with this digest.
    pub(super) fn has(&self, sha: Sha) -> bool {
        self.digests.contains(&sha)
    }

    /// Finds a function, whatever the case of its name.
    pub(crate) fn find(&self, name: &[u8]) -> Option<Found<'_>> {
        let &(library, position) = match name.iter().any(u8::is_ascii_uppercase) {
            true => self.places.get(&*name.to_ascii_lowercase()),
            false => self.places.get(name),
        }?;
        Some(Found { library: &self.stored.libraries[library], position })
    }
}

impl<'a> Found<'a> {
    pub(super) fn function(self) -> Function<'a> {
        let Self { library, position } = self;
        let name = &library.functions[position].name;
        Function { library: Sha::from_bytes(library.digest), position, name }
    }

    pub(super) fn flags(self) -> FunctionFlags {
        FunctionFlags(self.library.functions[self.position].flags)
    }
}
