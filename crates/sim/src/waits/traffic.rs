//! The traffic of the listers, and the jobs of their runs.

use coracle_engine::{Reply, Via};

use super::answers::Checked;
use super::listers::Sent;
use crate::client::{self, Client, Verdict};
use crate::event::Step;
use crate::plan::WaitPlan;
use crate::transactions::scripts::NO_KEY;
use crate::world::World;

impl World {
    pub(super) const fn wait_plan(&self) -> WaitPlan {
        self.plan.waits.expect("the run has listers")
    }

    /// Adds the listers, if the run has any.
    pub(crate) fn add_listers(&mut self) {
        for _ in 0..self.plan.waits.map_or(0, |plan| plan.clients) {
            let (client, host) = (self.clients.len(), *self.rng.pick(&self.open_hosts));
            self.clients.push(Client::new(client as u64, host, &mut self.rng));
            self.listers.clients.insert(client, None);
        }
    }

    /// The turn of a lister.
    pub(crate) fn lister_next(&mut self, client: usize) {
        let host = self.clients[client].host;
        if self.hosts[host].core.is_none() {
            return self.client_later(client);
        }
        let now_ms = self.nodes[self.node_of(host)].wall(self.now).0;
        let (database, request) = self.listers.draw(&self.wait_plan(), now_ms, &mut self.rng);
        let attempt = request.attempt(database);
        let wall_ms = self.has_right_clocks().then_some(now_ms);
        let sent = Sent { database, request, call_ns: self.moment(), wall_ms };
        self.listers.clients.insert(client, Some(sent));
        let state = &mut self.clients[client];
        (state.serial, state.via) = (state.serial + 1, Via::Plain);
        self.transmit(client, Vec::new(), vec![attempt]);
    }

    pub(crate) fn lister_reply(&mut self, client: usize, reply: &Reply) -> Step {
        let sent = self.listers.clients.insert(client, None).flatten().expect("it has waited");
        self.client_later(client);
        let checked = match reply {
            Reply::Error(text) if text != NO_KEY => self.check_error(&sent, text, reply),
            _ => self.check_listed(&sent, reply),
        };
        checked.map_err(|(kind, text)| {
            let (database, request) = (sent.database.get(), &sent.request);
            self.failure(kind, format!("{request:?} in database {database}: {text}"))
        })
    }

    fn check_error(&mut self, sent: &Sent, text: &str, reply: &Reply) -> Checked {
        let mut lone = self.lone_read_errors.keys();
        let is_excused = lone.any(|&group| self.is_excused(reply, group, sent.call_ns / 1000));
        match client::judge_error(text) {
            _ if self.wait_plan().is_calm => {
                return Err(("progress", format!("without any fault it is answered {text}")));
            }
            Verdict::Refused(None) => self.counters.refused += 1,
            Verdict::Unknown => self.counters.unknown += 1,
            _ if is_excused => {}
            _ => return Err(("answers", format!("an unexpected error: {text}"))),
        }
        Ok(())
    }
}
