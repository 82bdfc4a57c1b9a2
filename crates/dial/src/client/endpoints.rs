//! The endpoints of a client, and what it and its siblings have learned about them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::error::{ClientError, Member};

#[derive(Debug)]
pub(super) struct Endpoints {
    pub(super) all: Vec<String>,
    learned: Mutex<Learned>,
}

#[derive(Debug, Default)]
struct Learned {
    /// For each endpoint when it has failed, unless it has served since.
    failures: Vec<Option<Instant>>,
    /// The node that says which cluster is meant.
    first: Option<Member>,
    has_answered: bool,
    siblings: usize,
}

impl Endpoints {
    pub(super) fn new(all: Vec<String>) -> Self {
        assert!(!all.is_empty(), "a client needs an endpoint");
        let learned = Learned { failures: vec![None; all.len()], ..Learned::default() };
        Self { all, learned: Mutex::new(learned) }
    }

    /// The order in which to try them: in turn from `start`, but those that have failed last. So
    /// a node that hangs costs one timeout, and not one for each connection.
    pub(super) fn order(&self, start: usize) -> Vec<usize> {
        let count = self.all.len();
        let mut order: Vec<_> = (start..start + count).map(|index| index % count).collect();
        let learned = self.learned();
        order.sort_by_key(|&index| learned.failures[index]);
        order
    }

    /// Where the next sibling begins, so that connections spread over all nodes.
    pub(super) fn next_start(&self) -> usize {
        let mut learned = self.learned();
        learned.siblings += 1;
        learned.siblings % self.all.len()
    }

    pub(super) fn note(&self, endpoint: &str, has_failed: bool) {
        let mut learned = self.learned();
        for (index, _) in self.all.iter().enumerate().filter(|(_, it)| *it == endpoint) {
            learned.failures[index] = has_failed.then(Instant::now);
        }
    }

    pub(super) fn note_answer(&self) {
        self.learned().has_answered = true;
    }

    /// Whether a server was ever there. If not, the endpoints are probably wrong.
    pub(super) fn have_answered(&self) -> bool {
        self.learned().has_answered
    }

    /// Accepts the first member, and then only those of its cluster.
    pub(super) fn admit(&self, member: Member) -> Result<(), ClientError> {
        match self.learned().first.get_or_insert_with(|| member.clone()) {
            first if first.cluster_id == member.cluster_id => Ok(()),
            first => Err(ClientError::OtherCluster(first.clone(), member)),
        }
    }

    fn learned(&self) -> MutexGuard<'_, Learned> {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
