//! Gossip of documents: the controller group stores them, and nodes pass them on.
//!
//! As with configurations, the core that would hold the controller does this for its node, and a
//! version is used and passed on only once the driver has saved it. Versions only rise. A cluster
//! sends no message about a document that it has never stored.

use coracle_raft::NodeId;

use crate::command::{Command, document_keys, parse_document, parse_integer, read_document};
use crate::core::context::Context;
use crate::core::control::message::{Control, send_control};
use crate::request::TaskOutcome;
use crate::sorted::SortedMap;
use crate::store::ValueRef;
use crate::{CoreAddr, Document, StoredDocument};

/// The state of the gossip about one document on one core.
#[derive(Debug)]
pub(in crate::core) struct Gossip {
    document: Document,
    /// What the driver has saved, and the node uses.
    used: StoredDocument,
    /// A newer version that is not in use yet.
    learned: Option<StoredDocument>,
    /// A read of the controller is not answered yet.
    is_waiting: bool,
    /// The driver wants to know `first_read`.
    is_asked: bool,
    /// The version that the first successful read has found.
    first_read: Option<u64>,
    /// The version that each other node uses, as it said last.
    used_by: SortedMap<NodeId, u64>,
}

impl Gossip {
    pub(in crate::core) fn new(document: Document) -> Self {
        let (used, learned, first_read, used_by) = Default::default();
        Self { document, used, learned, is_waiting: false, is_asked: false, first_read, used_by }
    }

    /// Returns a read of the controller; its outcome goes to [`Self::answered`].
    pub(super) fn tick(&mut self, ctx: &mut Context) -> Option<Command> {
        if !ctx.config.is_controller_core() {
            return None;
        }
        if ctx.ticks.is_multiple_of(u64::from(ctx.config.leads_interval_ticks)) {
            self.used_by.retain(|&node, _| ctx.config.map.node(node).is_some());
            ctx.controller_cores().into_iter().for_each(|to| self.tell_version(ctx, to));
            // The driver may have failed to save it.
            self.hand_out(ctx);
        }
        let is_unanswered = self.is_asked && self.first_read.is_none();
        let must_read = !self.is_waiting
            && ctx.config.map.number() > 0
            && (is_unanswered || version_in_replica(ctx, self.document) > Some(self.newest()));
        self.is_waiting |= must_read;
        must_read.then(|| read_document(self.document, ctx.own_wall()))
    }

    /// Takes the answer to the read of [`Self::tick`]. A later tick retries a failure.
    pub(in crate::core) fn answered(&mut self, ctx: &mut Context, outcome: TaskOutcome) {
        self.is_waiting = false;
        if let Some(stored) = parse_document(&outcome.into_reply()) {
            self.first_read.get_or_insert(stored.version);
            self.learn(ctx, stored);
        }
    }

    pub(super) fn on_saved(&mut self, ctx: &mut Context, saved: &StoredDocument) {
        if saved.version > self.used.version {
            self.used = saved.clone();
            self.learned.take_if(|learned| learned.version <= saved.version);
            ctx.controller_cores().into_iter().for_each(|to| self.tell_version(ctx, to));
        }
    }

    pub(super) const fn ask_first_version(&mut self) -> Option<u64> {
        self.is_asked = true;
        self.first_read
    }

    /// The version that a node uses; 0 until another one has said so.
    pub(super) fn version_of(&self, ctx: &Context, node: NodeId) -> u64 {
        let told = self.used_by.get(&node).copied().unwrap_or(0);
        if node == ctx.config.addr.node { self.used.version } else { told }
    }

    /// Called for a new link to a core.
    pub(in crate::core) fn linked(&self, ctx: &mut Context, to: CoreAddr) {
        if to == ctx.controller_at(to.node) {
            self.tell_version(ctx, to);
        }
    }

    pub(super) fn on_version(&mut self, ctx: &mut Context, from: CoreAddr, version: u64) {
        self.used_by.insert(from.node, version);
        if version < self.used.version {
            let cluster_id = ctx.config.map.configuration().cluster_id;
            let (document, stored) = (self.document, self.used.clone());
            send_control(ctx, from, &Control::Document { document, cluster_id, stored });
        } else if version > self.newest() {
            send_control(ctx, from, &Control::DocumentVersion(self.document, self.used.version));
        }
    }

    pub(super) fn on_document(
        &mut self,
        ctx: &mut Context,
        cluster_id: u32,
        stored: StoredDocument,
    ) {
        let map = &ctx.config.map;
        if map.number() > 0 && map.configuration().cluster_id == cluster_id {
            self.learn(ctx, stored);
        } else {
            ctx.counters.ignored_messages += 1;
        }
    }

    fn learn(&mut self, ctx: &mut Context, stored: StoredDocument) {
        if stored.version > self.newest() {
            self.learned = Some(stored);
            self.hand_out(ctx);
        }
    }

    fn hand_out(&self, ctx: &mut Context) {
        if let Some(learned) = &self.learned {
            ctx.outgoing.rare().documents.push((self.document, learned.clone()));
        }
    }

    fn newest(&self) -> u64 {
        self.learned.as_ref().unwrap_or(&self.used).version
    }

    fn tell_version(&self, ctx: &mut Context, to: CoreAddr) {
        if self.used.version > 0 {
            send_control(ctx, to, &Control::DocumentVersion(self.document, self.used.version));
        }
    }
}

/// The version in this core's replica of the controller. A value this short is kept in the index.
fn version_in_replica(ctx: &Context, document: Document) -> Option<u64> {
    let group = ctx.groups.get(ctx.config.map.controller())?;
    let item = group.store.buckets()[0].peek(document_keys(document)[0])?;
    let ValueRef::Memory(digits) = item.value() else { return None };
    parse_integer(digits)?.try_into().ok()
}
