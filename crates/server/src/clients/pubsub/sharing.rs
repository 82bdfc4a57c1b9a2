//! What nodes share through the broadcast beside messages: cached scripts, and their Sentinel
//! ports. Core 0 answers for its node.
//!
//! `SCRIPT LOAD` and `SCRIPT FLUSH` go to all nodes, and a node that starts fetches the loaded
//! scripts. A node that still lacks a script asks the others before it answers `NOSCRIPT`. That
//! covers what `EVAL` has cached, and what a node has missed while it was cut off.

use std::collections::HashSet;

use coracle_engine::{Reply, Token};
use coracle_raft::NodeId;
use coracle_ring::Ring;
use coracle_script::Sha;

use super::fragments::Outgoing;
use super::queries::answer_of;
use super::{PubSub, Waiter, key_counts, kills, pause, script_queries};
use crate::broadcast::{Item, Kind, strings};
use crate::clients::commands::waiting::Waiting;
use crate::clients::{Clients, Context};
use crate::shared::Shared;

/// Begins the names of the items below.
pub(super) const PREFIX: &[u8] = b"node|";
const LOAD: &[u8] = b"node|load";
const FLUSH: &[u8] = b"node|flush";
/// Asks for the scripts with these digests.
const THESE: &[u8] = b"node|these";
/// Asks for the loaded scripts without these digests.
const OTHERS: &[u8] = b"node|others";
const SENTINEL: &[u8] = b"node|sentinel";

impl PubSub {
    /// Whether there are other nodes to share scripts with.
    pub(in crate::clients) const fn shares_scripts(&self) -> bool {
        self.sharing.is_on
    }

    /// Empties the script caches of the other nodes, and then answers the command of `token`.
    pub(in crate::clients) fn flush_scripts(&mut self, token: Option<Token>) {
        let waiter = token.map_or(Waiter::Nobody, |token| Waiter::Reply(token, Reply::OK));
        // As a message it is kept for a node that lags.
        self.share(Kind::Message, body(FLUSH, &[]), waiter);
    }

    /// Fetches scripts for the held command of the client with this slot and id.
    pub(in crate::clients) fn look_up_scripts(&mut self, digests: &[Sha], client: (usize, u64)) {
        self.sharing.lookups.insert(client.0, (client.1, body(THESE, &texts(digests))));
        self.send_lookups();
    }

    /// Asks the nodes that have come since the last call. Called once per tick.
    pub(crate) fn tick_sharing(&mut self, is_first_core: bool, shared: &Shared) {
        self.send_lookups();
        if !is_first_core || !self.sharing.is_on || self.is_starting() {
            return;
        }
        let (current, lagging) = (self.broadcast.current(), self.broadcast.lagging());
        if std::mem::replace(&mut self.sharing.current_cores, current) >= current {
            return;
        }
        if shared.config.sentinel_port().is_some() {
            self.share(Kind::Query, body(SENTINEL, &[]), Waiter::SentinelPorts);
        }
        if !self.sharing.has_asked_all {
            self.sharing.has_asked_all = lagging == 0;
            let known = texts(&shared.scripts.loaded());
            self.share(Kind::Query, body(OTHERS, &known), Waiter::Scripts(None));
        }
    }

    /// A core that starts would not wait for the answers of the others yet.
    fn send_lookups(&mut self) {
        while !self.is_starting()
            && self.has_room()
            && let Some((slot, (id, body))) = self.sharing.lookups.pop_first()
        {
            self.share(Kind::Query, body, Waiter::Scripts(Some((slot, id))));
        }
    }

    pub(super) fn share(&mut self, kind: Kind, body: Vec<u8>, waiter: Waiter) {
        self.outbox.push(Outgoing { kind, body, message: Vec::new(), waiter }, &mut self.broadcast);
    }
}

impl Clients {
    /// Advances what this core asks of other nodes for its clients.
    pub(in crate::clients) fn tick_requests_to_nodes(
        &mut self,
        ring: &Ring,
        context: &mut Context<'_>,
    ) {
        self.reply_all(kills::tick(context), context);
        self.reply_all(key_counts::tick(context), context);
        self.tick_dismissals(ring, context);
    }

    fn reply_all(
        &mut self,
        replies: impl IntoIterator<Item = (Token, Reply)>,
        context: &mut Context<'_>,
    ) {
        replies.into_iter().for_each(|(token, reply)| self.reply(token, reply, context));
    }

    /// Answers a `SCRIPT LOAD` that a worker has compiled, once the other nodes have the script.
    pub(crate) fn script_loaded(&mut self, token: Token, reply: Reply, context: &mut Context<'_>) {
        let sha = if let Reply::Bulk(digest) = &reply { Sha::parse(digest) } else { None };
        match sha.filter(|_| context.pubsub.shares_scripts()) {
            Some(sha) => {
                let body = body(LOAD, &context.shared.scripts.export([sha]));
                context.pubsub.share(Kind::Query, body, Waiter::Reply(token, reply));
            }
            None => self.reply(token, reply, context),
        }
    }

    /// Takes the answers to an item.
    pub(super) fn take_answers(
        &mut self,
        waiter: Waiter,
        answers: &[Vec<u8>],
        context: &mut Context<'_>,
    ) {
        match waiter {
            Waiter::Scripts(client) => {
                answers.iter().for_each(|it| context.shared.scripts.import(strings(it)));
                client.into_iter().for_each(|it| self.wake(it, Waiting::end_script_lookup));
            }
            Waiter::Script(query, merge) => script_queries::finish(query, merge, answers, context),
            Waiter::KeyCounts => self.reply_all(key_counts::answered(answers, context), context),
            Waiter::Kill(number) => {
                self.reply_all(kills::answered(number, answers, context), context);
            }
            Waiter::SentinelPorts => {
                for answer in answers {
                    if let &[a, b, c, d, low, high] = &answer[..] {
                        let node = NodeId::new(u32::from_le_bytes([a, b, c, d]));
                        context.shared.note_sentinel_port(node, u16::from_le_bytes([low, high]));
                    }
                }
            }
            Waiter::Pause(pausing) => {
                if let Some((token, reply)) = pause::answered(pausing, answers, context) {
                    self.reply(token, reply, context);
                }
            }
            Waiter::TargetSearch(client) => {
                let is_found = answers.iter().any(|it| !it.is_empty());
                self.wake(client, |waiting| waiting.end_target_search(is_found));
            }
            Waiter::Redirect(client, target) if answers.iter().all(Vec::is_empty) => {
                self.report_broken(client, target, context.pubsub);
            }
            waiter => {
                if let Some((token, reply)) = context.pubsub.reply_of(waiter, answers) {
                    self.reply(token, reply, context);
                }
            }
        }
    }
}

/// Executes an item whose name begins with [`PREFIX`], and returns this core's answer.
pub(super) fn answer(item: &Item, context: &Context<'_>) -> Vec<u8> {
    let (mut words, scripts) = (strings(item.body()), &context.shared.scripts);
    let name = words.next();
    if name == Some(key_counts::QUERY) {
        return key_counts::answer(context.core);
    }
    match name.filter(|_| context.me.core.0 == 0 && item.sender().node != context.me.node) {
        Some(LOAD) => scripts.import(words),
        Some(FLUSH) => scripts.flush(),
        Some(THESE) => return answer_of(scripts.export(words.filter_map(Sha::parse)).iter()),
        Some(OTHERS) => {
            let known: HashSet<_> = words.filter_map(Sha::parse).collect();
            let wanted = scripts.loaded().into_iter().filter(|sha| !known.contains(sha));
            return answer_of(scripts.export(wanted).iter());
        }
        Some(SENTINEL) => {
            let port = context.shared.config.sentinel_port().unwrap_or(0);
            return [&context.me.node.get().to_le_bytes()[..], &port.to_le_bytes()].concat();
        }
        _ => {}
    }
    Vec::new()
}

fn texts(digests: &[Sha]) -> Vec<Vec<u8>> {
    digests.iter().map(|sha| sha.to_string().into_bytes()).collect()
}

fn body(name: &[u8], args: &[Vec<u8>]) -> Vec<u8> {
    answer_of([name].into_iter().chain(args.iter().map(Vec::as_slice)))
}
