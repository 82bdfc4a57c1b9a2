//! Dispatch of messages from other cores, and the handling of lost links and new layouts.

use std::sync::Arc;

use crate::api::peer::PeerMessage;
use crate::command::share_request::ShareRequest;
use crate::core::Core;
use crate::core::cluster::level_gate;
use crate::core::context::Context;
use crate::core::leaders::{leadership, time};
use crate::core::memory_reports::MemoryLevel;
use crate::core::peer_table::Link;
use crate::core::repair::consistency_check;
use crate::core::space::{disk_space, memory};
use crate::group::snapshots::held_buckets::Held;
use crate::{ClusterMap, CoreAddr};

impl Core {
    /// Takes a message of another core.
    pub(in crate::core) fn peer(&mut self, from: CoreAddr, message: PeerMessage) {
        let ctx = &mut self.ctx;
        let is_command = matches!(message, PeerMessage::Forward(_) | PeerMessage::FollowerRead(_));
        let is_heard = is_command || ctx.config.map.node(from.node).is_some();
        let Some(link) = is_heard.then(|| ctx.peers.note_message(from, ctx.ticks)).flatten() else {
            return match message {
                PeerMessage::Control(control) => self.control(from, control.bytes()),
                _ => ctx.counters.ignored_messages += 1,
            };
        };
        match message {
            PeerMessage::Raft { group, message } => {
                let is_meant = message.from == from.node
                    && message.to == ctx.config.addr.node
                    && ctx.is_replica(group, from);
                if !is_meant || !level_gate::may_store(ctx, &message) {
                    ctx.counters.ignored_messages += 1;
                } else if let Some(bytes) = self.rebuild.admit(ctx, group, &message.body)
                    && !self.replay.defers(group, &message)
                    && self.split.admits(ctx, group, &message)
                {
                    ctx.tally.unbatched_bytes += bytes;
                    self.step(group, message);
                }
            }
            PeerMessage::Forward(forward) => self.take_forward(from, link, forward, false),
            PeerMessage::FollowerRead(forward) if from.node == ctx.config.addr.node => {
                self.take_forward(from, link, forward, true);
            }
            PeerMessage::FollowerRead(_) => ctx.counters.ignored_messages += 1,
            PeerMessage::ForwardReply { id, outcome } => self.forward_reply(from, id, outcome),
            PeerMessage::Leads(led) => self.leads(from, &led),
            PeerMessage::Digests(report) => {
                consistency_check::on_digest_report(ctx, from, report.bytes());
            }
            PeerMessage::BucketsHeld(held) => on_buckets_held(ctx, from, held.bytes()),
            PeerMessage::ValueWanted(wanted) => self.value_lending.wanted(ctx, from, &wanted),
            PeerMessage::ValueAnswer(answer) => self.value_repairs.answered_by(ctx, from, answer),
            PeerMessage::EntriesWanted(wanted) => {
                self.entry_repairs.entries_wanted(ctx, from, wanted);
            }
            PeerMessage::EntriesAnswer(answer) => {
                if !self.rebuild.voter_answered(from.node, &answer) {
                    self.entry_repairs.entries_answer(ctx, from, answer);
                }
            }
            PeerMessage::Space(space) => disk_space::space_reported(ctx, from, space),
            PeerMessage::Times(times) => time::on_peer_times(ctx, from, times.bytes()),
            PeerMessage::Control(request) if ShareRequest::is_one(&request) => {
                self.share_request(from, Some(link), &request);
            }
            PeerMessage::Control(control) => self.control(from, control.bytes()),
            PeerMessage::Signals(signals) => self.signals(from, signals.bytes()),
            PeerMessage::Scans { ticks } => {
                self.keyspace.scans.on_peer_scans(from, ctx.ticks, ticks);
            }
        }
    }

    /// The link to a core broke.
    pub(in crate::core) fn peer_lost(&mut self, addr: CoreAddr) {
        let ctx = &mut self.ctx;
        let was_up = ctx.peers.is_linked(addr);
        if !ctx.peers.note_loss(addr) {
            return;
        }
        if was_up {
            self.failover.link_lost(ctx, addr);
        }
        if ctx.is_peer_core(addr) {
            ctx.clocks.forget(addr.node);
            memory::note_memory(ctx, addr, MemoryLevel::Ample);
            ctx.delays.link_lost(addr);
            leadership::suspect(ctx, addr);
        }
        self.value_repairs.peer_lost(ctx, addr);
        self.entry_repairs.peer_lost(ctx, addr);
        self.forwards_lost(addr);
        self.readers_lost(addr);
        if self.ctx.config.map.node(addr.node).is_none() {
            self.ctx.peers.remove(addr);
        }
    }

    /// Switches to a new layout. The leaders of the groups then move the replicas.
    pub(in crate::core) fn replace_layout(&mut self, mut map: Arc<ClusterMap>) {
        let ctx = &mut self.ctx;
        assert!(map.has_counts_of(&ctx.config.map), "the counts of a cluster never change");
        if map.number() < ctx.config.map.number() {
            return;
        }
        if map.is_whole() != ctx.config.map.is_whole() {
            map = Arc::new((*map).clone().grouped(ctx.config.map.is_whole()));
        }
        let addr = ctx.config.addr;
        let cores: Vec<CoreAddr> = map.cores().filter(|&other| other != addr).collect();
        let gone: Vec<_> =
            ctx.config.map.cores().filter(|it| map.node(it.node).is_none()).collect();
        ctx.clocks.adopt(&map);
        ctx.groups.are_eager = ctx.eager.review(&map, addr);
        ctx.config.map = map;
        ctx.update_hold_policy();
        for addr in gone {
            let link = self.ctx.peers.link(addr).copied().filter(|link| link.up);
            self.peer_lost(addr);
            // A removed node still gets answers for its last clients, until its link breaks.
            if let Some(link) = link {
                self.ctx.peers.add(addr, link);
            }
        }
        for addr in cores {
            self.ctx.peers.add(addr, Link::default());
        }
        self.follow_configuration();
    }
}

/// A follower tells what it holds of a snapshot that it cannot go on with.
fn on_buckets_held(ctx: &mut Context, from: CoreAddr, bytes: &[u8]) {
    let held = Held::parse(bytes).filter(|held| ctx.groups.contains(held.group));
    let Some(Held { group, buckets }) = held else {
        ctx.counters.ignored_messages += 1;
        return;
    };
    ctx.groups[group].sender.interrupted(from.node, buckets);
    ctx.groups.mark(group);
}
