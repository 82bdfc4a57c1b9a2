//! Checks the replies to pipelines, and records them in the histories of their key sets.

use coracle_engine::{Effects, Reply, Token};
use coracle_net::resp;

use super::client::{Connection, Sent, Stop};
use crate::event::Step;
use crate::plan::Fault;
use crate::report::Failure;
use crate::serializability::Pipeline;
use crate::session_traffic::lacks_value;
use crate::transactions::{Awaited, Request, Shape, scripts, wire};
use crate::world::World;

const STOPS: &str = "a failed write stops its pipeline";

impl World {
    /// Takes the replies of a drain that are for clients in connection order.
    pub(crate) fn pipeline_replies(&mut self, host: usize, effects: &Effects) -> Step {
        let Effects { stopped, refused, .. } = effects;
        if effects.replies.is_empty() {
            return Ok(());
        }
        for (client, connection) in self.connections_of(host) {
            let is_own = |token: &Token| token.0 >> 32 == connection.last_token.0 >> 32;
            let mut own: Vec<_> = effects.replies.iter().filter(|it| is_own(&it.0)).collect();
            own.sort_by_key(|(token, _)| *token);
            let closes = effects.disconnects.iter().any(is_own);
            for (token, reply) in own {
                self.note_refusal(client, *token, reply, refused.contains(token));
                self.note_reply(client, *token, reply, stopped.contains(token), closes)?;
            }
            // A connection delivers its replies in order.
            while let Some(sent) =
                self.pipelines.clients[client].sent.pop_front_if(|sent| sent.reply.is_some())
            {
                self.connection(client).progress_tick = self.hosts[host].ticks;
                self.deliver(client, sent)?;
            }
            if closes {
                self.disconnect(client);
            }
        }
        Ok(())
    }

    /// Records the commands that a lost connection had under way.
    pub(super) fn connection_lost(&mut self, client: usize) {
        let state = &mut self.pipelines.clients[client];
        (state.connection, state.watch) = (None, None);
        self.counters.pipelines_cut += u64::from(state.sent.len() > 1);
        for sent in std::mem::take(&mut state.sent) {
            let stop = sent.reply.as_ref().and_then(|(_, reply)| Stop::of(reply));
            if stop != Some(Stop::Refused) {
                self.record_unknown(sent);
            }
        }
    }

    /// Marks the commands that are under way with one whose refusal no later write may pass.
    fn note_refusal(&mut self, client: usize, token: Token, reply: &Reply, is_listed: bool) {
        let text = if let Reply::Error(text) = reply { text.as_str() } else { "" };
        // A read that was lost may have been executed with the writes behind it.
        let is_definite = text.contains("disk is full")
            || text.starts_with("SESSION")
            || text == scripts::KILLED
            || (Stop::of(reply) == Some(Stop::Refused) && !text.contains("was lost"));
        for sent in
            self.pipelines.clients[client].sent.iter_mut().filter(|_| is_definite || is_listed)
        {
            sent.follows_refusal =
                sent.follows_refusal.max(Some(is_definite && sent.token > token));
        }
    }

    /// Keeps a reply until those before it have come.
    fn note_reply(
        &mut self,
        client: usize,
        token: Token,
        reply: &Reply,
        is_listed: bool,
        closes: bool,
    ) -> Step {
        let Connection { host, protocol, number, .. } = *self.connection(client);
        let mut bytes = Vec::new();
        resp::encode_reply(reply, protocol, &mut bytes);
        self.trace.mix(coracle_crc::crc32c(&bytes).into());
        let answer = (self.moment(), self.parse(&bytes)?);
        let all = &mut self.pipelines.clients[client].sent;
        let Some(at) = all.iter().position(|it| it.token == token && it.reply.is_none()) else {
            return Err(self.failure("answers", format!("a second reply: {reply:?}")));
        };
        all[at].reply = Some(answer);
        let writes = matches!(&all[at].awaited, Awaited::Request(it) if it.transaction.writes());
        let stop = Stop::of(reply).filter(|_| writes || (is_listed && all[at].may_write));
        all.range_mut(at + 1..).for_each(|later| later.behind = later.behind.max(stop));
        self.counters.pipelines_stopped += u64::from(is_listed);

        let sent = &self.pipelines.clients[client].sent[at];
        let fails = |kind, what| Err(self.pipeline_failure(kind, client, sent, what));
        let follows_limit = sent.follows_refusal == Some(true) && *reply == Reply::stopped();
        if self.pipeline_plan().is_calm && Stop::of(reply).is_some() && !follows_limit {
            return fails("progress", "fails without any fault");
        }
        if is_listed && stop.is_none() {
            return fails(STOPS, "is listed as a failed write");
        }
        // The server has nothing left to refuse behind an earlier failure, or once it closes.
        let is_news = sent.behind.is_none() && *reply != Reply::stopped() && !closes;
        if stop.is_some() && is_news && !is_listed && !lacks_value(reply) {
            return fails(STOPS, "is not listed as a failed write");
        }
        self.check_certain_since(host, number, sent.arrived, reply)
    }

    fn deliver(&mut self, client: usize, sent: Sent) -> Step {
        let (_, reply) = sent.reply.as_ref().expect("it is answered");
        let fails =
            |world: &Self, kind, what| Err(world.pipeline_failure(kind, client, &sent, what));
        let error = if let Reply::Error(text) = reply { text.as_str() } else { "" };
        let is_excused = |request: &Request| {
            let mut groups = self.transactions.sets[request.set].groups.iter();
            groups.any(|&group| self.is_excused(reply, group, sent.arrived))
        };
        if Stop::of(reply) == Some(Stop::Uncertain)
            || (lacks_value(reply) && self.may_lack_values())
            || matches!(&sent.awaited, Awaited::Request(request) if is_excused(request))
        {
            self.pipelines.clients[client].watch = None;
            self.record_unknown(sent);
        } else if error.is_empty() || wire::is_result(error) {
            if sent.behind == Some(Stop::Refused) {
                return fails(self, STOPS, "is executed behind a refused write");
            }
            let writes = matches!(&sent.awaited, Awaited::Request(it) if it.transaction.writes());
            if writes && sent.follows_refusal == Some(true) {
                return fails(self, STOPS, "is a write, and is executed behind a refusal");
            }
            if !self.take_pipelined_result(client, &sent.awaited, reply)? {
                return fails(self, "answers", "has a reply of the wrong type");
            }
            self.counters.pipelined_commands += 1;
        } else if *reply == Reply::stopped()
            && sent.behind.is_none()
            && sent.follows_refusal.is_none()
        {
            return fails(self, STOPS, "is stopped though no command has failed");
        } else if self.may_refuse(&sent, error) {
            self.counters.refused += 1;
            let state = &mut self.pipelines.clients[client];
            state.watch = None;
            state.session.take_if(|_| error.starts_with("SESSIONEXPIRED"));
        } else {
            return fails(self, "answers", "gets an unexpected error");
        }
        Ok(())
    }

    /// Whether a command may get this error, after which it has no effect.
    fn may_refuse(&self, sent: &Sent, error: &str) -> bool {
        match error.split(' ').next() {
            Some("TRYAGAIN" | "CLUSTERDOWN") => true,
            Some("OOM") => self.may_lack_space(),
            Some("CROSSSLOT") => sent.is_early,
            Some("SESSIONEXPIRED") => self.sessions.time_jumped.is_some(),
            Some("SESSIONACKED") => self.pipeline_plan().has_careless_sessions,
            _ if error == scripts::KILLED => {
                matches!(&sent.awaited, Awaited::Request(it) if it.shape == Shape::KilledScript)
            }
            _ => false,
        }
    }

    fn may_lack_space(&self) -> bool {
        [Fault::FullDisk, Fault::ShortMemory].iter().any(|it| self.plan.faults.contains(it))
    }

    /// Returns `false` if the reply has the wrong type.
    fn take_pipelined_result(
        &mut self,
        client: usize,
        awaited: &Awaited,
        reply: &Reply,
    ) -> Result<bool, Failure> {
        let state = &mut self.pipelines.clients[client];
        match (awaited, reply) {
            (Awaited::SessionId, Reply::Integer(id)) => {
                state.session.get_or_insert((id.cast_unsigned(), 0));
                self.counters.sessions += 1;
            }
            (Awaited::Versions, Reply::Array(versions)) => {
                return Ok(state.watch.as_mut().is_none_or(|watch| watch.take_versions(versions)));
            }
            (Awaited::Request(request), Reply::Null) if !request.watched.is_empty() => {
                self.counters.watches_failed += 1;
            }
            (Awaited::Request(request), _) => {
                let Some(answers) = request.answers(&self.transactions.sets[request.set], reply)
                else {
                    return Ok(false);
                };
                // The read of the watched keys directly follows their `WATCH`.
                let watch = state.watch.as_mut();
                if let Some(watch) = watch.filter(|it| it.versions.is_some() && it.seen.is_none()) {
                    watch.see(&request.transaction.commands, &answers);
                }
                self.counters.blocking_commands += u64::from(request.blocks);
                self.check_answers(request, &answers)?;
                self.record_transaction(request, answers);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Records a command that may have taken effect. One behind a refused write must not have, so
    /// it stays out of the history, where any effect shows.
    fn record_unknown(&mut self, sent: Sent) {
        let Awaited::Request(mut request) = sent.awaited else { return };
        if let Some(Pipeline::Connection { ended_ns, may_fail, .. }) =
            &mut request.transaction.pipeline
        {
            *ended_ns = sent.reply.map_or(u64::MAX, |(at, _)| at);
            *may_fail = sent.is_early
                || request.once.is_some()
                || !request.watched.is_empty()
                || self.may_lack_space()
                || self.lone_read_errors.values().any(|&at| at >= sent.arrived);
        }
        self.give_up_on(Request { is_uncertain: sent.behind != Some(Stop::Refused), ..*request });
    }

    pub(super) fn pipeline_failure(
        &self,
        kind: &'static str,
        client: usize,
        sent: &Sent,
        what: &str,
    ) -> Failure {
        let state = &self.pipelines.clients[client];
        let Connection { host, number, .. } = state.connection.expect("the client is connected");
        let (addr, mut lines) = (self.hosts[host].addr, vec![self.describe(sent)]);
        lines.extend(state.sent.iter().map(|it| format!("under way: {}", self.describe(it))));
        self.failure(
            kind,
            format!("on connection {number} to {addr}, this {what}: {}", lines.join("\n  ")),
        )
    }

    fn describe(&self, sent: &Sent) -> String {
        let command = match &sent.awaited {
            Awaited::SessionId => "KV.SESSION".to_owned(),
            Awaited::Versions => "WATCH".to_owned(),
            Awaited::Request(request) => {
                let Request { set, shape, transaction, .. } = &**request;
                let group = |key: usize| self.transactions.sets[*set].groups[key].get();
                let groups: Vec<_> = transaction.keys().map(group).collect();
                format!("{shape:?} {:?} on set {set}, groups {groups:?}", transaction.commands)
            }
        };
        format!("command {} at {}, {command}: {:?}", sent.token.0 as u32, sent.arrived, sent.reply)
    }
}
