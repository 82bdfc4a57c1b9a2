//! The layout that all cores follow, and the configuration that waits to be saved.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use coracle_control::Configuration;
use coracle_engine::ClusterMap;

use crate::mutex::lock;

/// A membership change that the node must persist before it acts on it.
pub(crate) enum News {
    /// A newer configuration.
    Configuration(Arc<Configuration>),
    /// Peers say that this node was removed. `is_certain`: they are most of its controller.
    Removed { is_certain: bool },
}

/// Cores offer configurations here, and take layouts once those are durable.
pub(crate) struct Layouts {
    current: Mutex<Arc<ClusterMap>>,
    /// The number of `current`, which each core reads in every turn.
    number: AtomicU64,
    /// Only the newest is kept.
    news: Mutex<Option<News>>,
    has_news: Condvar,
}

impl Layouts {
    pub(super) fn new(map: ClusterMap) -> Self {
        Self {
            number: AtomicU64::new(map.number()),
            current: Mutex::new(Arc::new(map)),
            news: Mutex::default(),
            has_news: Condvar::new(),
        }
    }

    /// The layout of the newest saved configuration.
    pub(crate) fn current(&self) -> Arc<ClusterMap> {
        Arc::clone(&lock(&self.current))
    }

    /// The number of that configuration.
    pub(crate) fn number(&self) -> u64 {
        self.number.load(Ordering::Acquire)
    }

    /// Hands news to the thread that saves them.
    pub(crate) fn offer(&self, news: News) {
        let rank = |news: &News| match news {
            News::Configuration(configuration) => configuration.number,
            News::Removed { .. } => u64::MAX,
        };
        let mut waiting = lock(&self.news);
        if rank(&news) > waiting.as_ref().map_or(self.number(), rank) {
            *waiting = Some(news);
            self.has_news.notify_one();
        }
    }

    /// Waits for an offer.
    pub(crate) fn take_news(&self) -> News {
        let waiting = lock(&self.news);
        let waited = self.has_news.wait_while(waiting, |news| news.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).take().expect("it was waited for")
    }

    /// Publishes a layout whose configuration is durable.
    pub(crate) fn publish(&self, map: ClusterMap) {
        let number = map.number();
        *lock(&self.current) = Arc::new(map);
        self.number.store(number, Ordering::Release);
    }
}
