//! The end of a turn: drains the engine, and executes its effects.

use std::time::Instant;

use coracle_engine::{Effects, NewLeader, WallMillis, Workspace};

use super::{EventLoop, memory};
use crate::admin;
use crate::clients::{Clients, StopsAt, slot_of};
use crate::peers::Peers;
use crate::shared::News;

impl EventLoop {
    /// Drains the engine's effects and executes them.
    pub(super) fn act(&mut self, now: WallMillis, effects: &mut Effects) {
        self.pass_on_relayed();
        let drain = self.storage.begin_drain(&self.core);

        failpoint!("apply_before_batch");
        let (scripts, users) = (&self.shared.scripts, &self.shared.users);
        let scripts = &mut self.interpreter.for_drain(scripts, users, &mut self.script_tasks);
        self.core.drain(drain, &mut self.storage, scripts, effects);
        failpoint!("apply_after_batch");
        each(&mut effects.proposed, |it| self.trace.proposed(it, slot_of(it)));
        effects.batch.into_iter().for_each(|batch| self.trace.sealed(batch, Instant::now));
        self.core.share_memory(self.shared.memory.data());
        memory::limit_loads(effects, &self.core, &self.shared);
        self.storage.driver.execute(effects);
        if let Some((bytes, is_urgent)) = self.peers.take_trailer() {
            self.storage.driver.set_trailer(bytes, is_urgent);
        }
        self.storage.submit(&mut self.ring);
        self.pass_on(effects);
        if !effects.replies.is_empty()
            || !effects.publications.is_empty()
            || !effects.script_reads.is_empty()
        {
            self.deliver(now, effects);
        }
        each(&mut effects.room_requests, |it| self.clients.correct_room(it, &mut self.core));
        self.storage.read(effects, &mut self.ring, &mut self.core);
        self.again |= self.storage.driver.upkeep(&mut self.core);
        self.run_pubsub(now);
        self.peers.set_position(self.storage.driver.wal().records_end().get());
        self.with_peers(Peers::flush);
        self.with_clients(now, Clients::flush);
        self.memory.publish(self.me.core, self.clients.held(), &self.shared);
        self.again |= self.flush_mail() | self.pubsub.has_work() | self.clients.has_work();
        self.again |= self.feeds.has_work();
    }

    /// Executes the effects that are neither for the log nor replies.
    #[inline]
    fn pass_on(&mut self, effects: &mut Effects) {
        #[rustfmt::skip]
        let Effects {
            sends, jobs, configuration, documents, has_failover_news, policy_decision, leaders,
            divergences, refused, stopped, disconnects, node_queries, events, has_split,
            // For the storage.
            batch: _, released: _, deleted: _, rebuilt: _, values_from: _, checkpoint: _,
            loads: _, reads: _, scan: _, repairs: _,
            // For `act` and `deliver`.
            proposed: _, room_requests: _, replies: _, publications: _, script_reads: _,
        } = effects;
        #[cfg(feature = "failpoints")]
        sends.retain(|(_, message)| !crate::failpoints::is_lost(message));
        each(sends, |(to, message)| {
            #[cfg(feature = "failpoints")]
            crate::failpoints::sending(&message);
            if to.node == self.me.node {
                self.mailboxes.push(to, message);
            } else {
                self.peers.push(to, message);
            }
        });
        each(jobs, |job| self.script_tasks.push_job(job));
        if let Some(configuration) = configuration.take() {
            self.shared.layouts.offer(News::Configuration(configuration));
        }
        each(documents, |(document, stored)| self.shared.document(document).offer(stored));
        if std::mem::take(has_failover_news) {
            self.shared.failover.publish(&self.core);
        }
        if std::mem::take(has_split) {
            let (core, map) = (self.me.core.0, &self.core.config().map);
            tracing::info!(target: "raft", core, shards = map.shard_count(), "split into shards");
            self.feeds.regroup(map);
            self.tracking.regroup(map);
        }
        if let Some(text) = policy_decision.take() {
            tracing::warn!(target: "node", "the auto policy {text}");
        }
        each(leaders, |new| self.log_leader(&new));
        each(divergences, |found| admin::log_divergence(self.me.core.0, &found));
        each(refused, |token| self.clients.stop_pipeline(token, StopsAt::NextWrite));
        each(stopped, |token| self.clients.stop_pipeline(token, StopsAt::NextCommand));
        each(disconnects, |token| self.clients.disconnect(token));
        each(node_queries, |query| self.pubsub.script_queries.push_back(query));
        each(events, |batch| self.feeds.arrived.push_back(batch));
    }

    /// Hands replies, and the messages of scripts, to their clients.
    fn deliver(&mut self, now: WallMillis, effects: &mut Effects) {
        for (token, (step, publication)) in effects.publications.drain(..) {
            if step == Workspace::TRACE_STEP {
                self.monitors.recorder.script(&publication.message);
                continue;
            }
            self.clients.script_published((token, publication), step, &mut self.pubsub);
        }
        if !effects.replies.is_empty() {
            // Once for all of them: what this turn has done so far is part of their time.
            self.meter.set_time(Instant::now());
        }
        let sends_away = self.service.lacks_leaders && self.shared.config.sentinel_port().is_some();
        self.with_clients(now, |clients, ring, context| {
            if sends_away {
                effects.replies.iter().for_each(|it| clients.close_if_unserved(it, ring, context));
            }
            each(&mut effects.script_reads, |it| clients.take_script_reads(it, context));
            for (token, reply) in effects.replies.drain(..) {
                failpoint!("reply_before_send");
                context.trace.answered(token, Instant::now);
                clients.reply(token, reply, context);
                context.pubsub.send_script_messages(|of, _| of == token);
            }
            context.pubsub.send_script_messages(|_, _| true);
        });
    }

    fn log_leader(&self, new: &NewLeader) {
        let (core, map) = (self.me.core.0, &self.core.config().map);
        let (group, term, leader) = (new.group.get(), new.term.get(), new.leader.get());
        if map.nodes().len() > 1 {
            tracing::info!(target: "raft", core, group, term, leader, "new leader");
        } else if group == 0 {
            let shards = map.group_count();
            tracing::info!(target: "raft", leader, shards, "new leader of all shards");
        }
    }
}

/// Empties a list of effects that most turns do not have.
#[inline]
fn each<T>(effects: &mut Vec<T>, execute: impl FnMut(T)) {
    if !effects.is_empty() {
        effects.drain(..).for_each(execute);
    }
}
