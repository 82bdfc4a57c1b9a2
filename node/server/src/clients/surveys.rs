//! The answers of the client connections to questions that are asked of all cores.

use std::time::Instant;

use coracle_engine::Core;
use coracle_ring::Ring;

use super::connection::Connection;
use super::{Clients, Context};
use crate::admin::{Answer, Filter, Question, digest_rows};

impl Clients {
    /// Answers the questions of other cores, and sends the replies to the clients of this core that
    /// have started a survey.
    pub(super) fn answer_surveys(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let (surveys, here) = (context.shared.surveys(), context.me.core);
        for (number, question) in surveys.questions(here) {
            let answer = match question {
                Question::List(filter) => {
                    let open = self.slots.iter().filter_map(|slot| slot.connection.as_ref());
                    let selected = open.filter(|connection| filter.matches(&connection.state));
                    let line = |c: &Connection| (c.state.id, c.line(context.now));
                    Answer::Lines(selected.map(line).collect())
                }
                Question::Kill(filter) | Question::KillOne(filter) => {
                    Answer::Killed(self.kill(&filter, ring, context.core))
                }
                Question::Digests { now } => Answer::Digests(digest_rows(context.core, now)),
            };
            surveys.answer(here, number, answer);
        }
        for (token, reply) in surveys.take_finished(here, Instant::now()) {
            self.reply(token, reply, context);
        }
    }

    /// Closes connections, and returns their number. A connection that waits for the reply of a
    /// survey gets that first.
    fn kill(&mut self, filter: &Filter, ring: &mut Ring, core: &mut Core) -> u64 {
        let mut count = 0;
        for index in 0..self.slots.len() {
            let Some(connection) = self.slots[index].connection.as_mut() else { continue };
            if !filter.matches(&connection.state) {
                continue;
            }
            count += 1;
            if connection.is_surveying() {
                connection.closing = true;
                self.touch(index);
            } else {
                self.close(index, ring, core);
            }
        }
        count
    }
}
