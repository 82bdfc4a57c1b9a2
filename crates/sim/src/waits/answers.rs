//! Checks the answers to listers: a listing shows one moment, and what has expired never shows.

use std::collections::BTreeSet;

use coracle_engine::Reply;
use coracle_engine::testing::show;

use super::keys::{Hash, token_of};
use super::listers::Sent;
use super::request::Request;
use crate::plan::Fault;
use crate::transactions::scripts::{elements, text};
use crate::world::World;

/// The error is the name of a rule, and what has broken it.
pub(super) type Checked = Result<(), (&'static str, String)>;

const ATOMIC: &str = "atomic listings";
const EXPIRY: &str = "expiry never shows";

/// How far the Unix time of a shard may be behind wall clocks that are right: without faults, and
/// after a change of leaders (`docs/internals/transactions.md`).
const CALM_LAG_MS: u64 = 10;
const LAG_MS: u64 = 100;

impl World {
    /// Checks the reply to a request that was executed.
    pub(super) fn check_listed(&mut self, sent: &Sent, reply: &Reply) -> Checked {
        let malformed = || ("answers", format!("it is answered {}", show(reply)));
        let mut listed = BTreeSet::new();
        for (line, reply) in calls(&sent.request, reply).ok_or_else(malformed)? {
            match (&Vec::from_iter(line.split(' '))[..], reply) {
                (["DBSIZE"], &Reply::Integer(size)) => self.check_size(sent, size)?,
                ([name @ ("KEYS" | "SCAN" | "RANDOMKEY"), ..], _) => {
                    let names = names(name, reply).ok_or_else(malformed)?;
                    self.check_names(sent, name, &names)?;
                    listed.extend(names);
                }
                (["HLEN", key], &Reply::Integer(count)) => {
                    self.check_fields(sent, key, count.cast_unsigned(), listed.contains(key))?;
                }
                // The field has a time already, so it exists.
                (["HPEXPIRE", key, _, "NX", ..], _) if show(reply) == "[:0]" => {
                    Hash::parse(key).map_or(Ok(()), |hash| self.check_shown(sent, hash))?;
                }
                (["RENAME", _, to], Reply::Status(_)) => self.note_name(to),
                (["RENAME", from, _], Reply::Error(_)) if !listed.contains(from) => {}
                (["RENAME", from, _], _) => self.check_fields(sent, from, 0, true)?,
                (["DBSIZE" | "HLEN", ..], _) | (_, Reply::Error(_)) => return Err(malformed()),
                _ => {}
            }
        }
        if matches!(sent.request, Request::Fill(_)) {
            let now_ns = self.moment();
            self.listers.tokens_from_ns.get_or_insert(now_ns);
        }
        Ok(())
    }

    pub(super) fn has_right_clocks(&self) -> bool {
        !self.plan.faults.contains(&Fault::ClockJump)
            && self.nodes.iter().all(|node| node.drift_ppm == 0)
    }

    /// The number of tokens, if a request must find exactly those.
    fn tokens_for(&self, sent: &Sent) -> Option<u64> {
        let plan = self.wait_plan();
        let exist = self.listers.tokens_from_ns.is_some_and(|from_ns| from_ns < sent.call_ns);
        (sent.database == plan.token_database && exist && self.plan.load.flush == 0.0)
            .then_some(plan.tokens)
    }

    fn check_size(&mut self, sent: &Sent, size: i64) -> Checked {
        let Some(tokens) = self.tokens_for(sent) else { return Ok(()) };
        self.counters.listings_checked += 1;
        require(size.cast_unsigned() == tokens, ATOMIC, || format!("{size} of {tokens} tokens"))
    }

    fn check_names(&mut self, sent: &Sent, command: &str, names: &[&str]) -> Checked {
        names.iter().for_each(|name| self.note_name(name));
        let hashes = names.iter().filter_map(|name| Hash::parse(name));
        hashes.filter(|hash| hash.lasting == 0).try_for_each(|it| self.check_shown(sent, it))?;
        let Some(tokens) = self.tokens_for(sent) else { return Ok(()) };
        let mut found = Vec::from_iter(names.iter().map(|name| token_of(name)));
        found.sort_unstable();
        let is_right = match command {
            "KEYS" => found.iter().copied().eq((0..tokens).map(Some)),
            "RANDOMKEY" => matches!(found[..], [Some(_)]),
            // The steps of a scan are promised no common moment.
            _ => return Ok(()),
        };
        self.counters.listings_checked += 1;
        require(is_right, ATOMIC, || format!("{command} finds {names:?} of {tokens} tokens"))
    }

    /// Checks the number of fields of a key, which the same request may have listed.
    fn check_fields(&mut self, sent: &Sent, key: &str, count: u64, is_listed: bool) -> Checked {
        require(count > 0 || !is_listed, ATOMIC, || format!("{key} is listed and missing"))?;
        match Hash::parse(key).filter(|_| count > 0) {
            None => Ok(()),
            Some(hash) if count == hash.lasting + hash.timed => self.check_shown(sent, hash),
            Some(hash) if count == hash.lasting => {
                let now_ns = self.moment();
                self.listers.missed_ns.entry(hash.number).or_insert(now_ns);
                self.counters.expiries_seen += 1;
                Ok(())
            }
            Some(_) => Err((EXPIRY, format!("{key} has {count} fields: some have gone, not all"))),
        }
    }

    /// Checks that a request may see the expiring fields of a hash.
    fn check_shown(&self, sent: &Sent, hash: Hash) -> Checked {
        let missed_ns = self.listers.missed_ns.get(&hash.number);
        let is_missed = missed_ns.is_some_and(|&missed_ns| missed_ns < sent.call_ns);
        require(!is_missed, EXPIRY, || format!("{hash} has fields that an earlier read missed"))?;
        let late_ms = sent.wall_ms.map_or(0, |wall_ms| wall_ms.saturating_sub(hash.due_ms));
        let lag_ms = if self.wait_plan().is_calm { CALM_LAG_MS } else { LAG_MS };
        require(late_ms <= lag_ms, EXPIRY, || format!("{hash} shows {late_ms} ms after its time"))
    }

    /// Remembers where a key is, so that most commands find it.
    fn note_name(&mut self, name: &str) {
        self.listers.tokens.extend(token_of(name).map(|token| (token, name.to_owned())));
        let Some(seen) = Hash::parse(name) else { return };
        let known = self.listers.hashes.iter_mut().find(|hash| hash.number == seen.number);
        known.into_iter().for_each(|hash| *hash = seen);
    }
}

fn require(holds: bool, rule: &'static str, text: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err((rule, text())) }
}

/// The commands that a request has executed, each with its reply.
fn calls<'a>(request: &'a Request, reply: &'a Reply) -> Option<Vec<(&'a str, &'a Reply)>> {
    match request {
        Request::Alone(line) => Some(vec![(line, reply)]),
        Request::Multi(lines) | Request::Script(lines) => {
            let replies = elements(reply).filter(|it| it.len() == lines.len())?;
            Some(lines.iter().map(String::as_str).zip(replies).collect())
        }
        Request::Each(..) => {
            let pairs = elements(reply)?.as_chunks().0.iter();
            pairs.map(|[line, reply]| Some((text(line)?, reply))).collect()
        }
        Request::Fill(_) => (*reply == Reply::OK).then(Vec::new),
    }
}

/// The keys in the reply of a listing.
fn names<'a>(command: &str, reply: &'a Reply) -> Option<Vec<&'a str>> {
    let names = match (command, reply) {
        ("RANDOMKEY", Reply::Null) => &[],
        ("RANDOMKEY", _) => std::slice::from_ref(reply),
        ("SCAN", _) => elements(elements(reply)?.get(1)?)?,
        _ => elements(reply)?,
    };
    names.iter().map(text).collect()
}
