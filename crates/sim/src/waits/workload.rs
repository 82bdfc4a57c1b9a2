//! The random choice of the listers' requests.

use coracle_engine::Database;

use super::keys::{Hash, first_name};
use super::listers::Listers;
use super::request::Request;
use crate::plan::WaitPlan;
use crate::rng::Rng;

/// The hashes that are in use at once.
const HASHES_MAX: usize = 6;

/// Requests with their weights. Semicolons separate commands. The first word says how they are
/// sent, and [`Listers::fill`] explains the words in braces.
type Templates = &'static [(u64, &'static str)];

/// For both databases.
const LISTINGS: Templates = &[
    (3, "alone DBSIZE"),
    (3, "alone RANDOMKEY"),
    (3, "alone KEYS *"),
    (1, "alone SCAN 0 COUNT 2|1000"),
    (2, "multi|script DBSIZE;HLEN {key};RANDOMKEY"),
    (2, "multi|script RENAME {key} {renamed};DBSIZE|RANDOMKEY"),
    (1, "multi|script KEYS *;HPEXPIRE {key} 9000000000 FIELDS 1 id"),
    (4, "each KEYS|SCAN|RANDOMKEY;HLEN @"),
    (1, "each KEYS|SCAN|RANDOMKEY;RENAME @ @1|@2|@3"),
    (4, "alone HLEN {key}"),
];
const OF_TOKENS: Templates = &[
    (20, "alone RENAME {key} {renamed}"),
    (4, "each KEYS|RANDOMKEY;HSETEX @ PX 3|20|100 FIELDS {fields}"),
];
const OF_HASHES: Templates = &[
    (12, "new"),
    (3, "alone RENAME {key} {renamed}"),
    (3, "alone|multi HPEXPIRE {key} 9000000000 NX FIELDS 1 f0"),
    (1, "each RANDOMKEY;DEL @"),
    (1, "alone FLUSHDB"),
];

impl Listers {
    /// Draws a request and its database.
    pub(super) fn draw(
        &mut self,
        plan: &WaitPlan,
        now_ms: u64,
        rng: &mut Rng,
    ) -> (Database, Request) {
        if rng.chance(0.5) {
            return (plan.hash_database, self.draw_for_hashes(now_ms, rng));
        }
        // `FLUSHALL` may have removed them.
        if self.tokens_from_ns.is_none() || rng.chance(0.02) {
            return (
                plan.token_database,
                Request::Fill((0..plan.tokens).map(first_name).collect()),
            );
        }
        let token = rng.below(plan.tokens);
        let key = self.tokens.get(&token).cloned().unwrap_or_else(|| first_name(token));
        (plan.token_database, Self::fill(pick(OF_TOKENS, rng), &key, rng))
    }

    fn draw_for_hashes(&mut self, now_ms: u64, rng: &mut Rng) -> Request {
        if self.hashes.len() > HASHES_MAX {
            let oldest = self.hashes.pop_front().expect("there are some");
            return Request::Alone(format!("DEL {oldest}"));
        }
        let template = pick(OF_HASHES, rng);
        if template != "new" && !self.hashes.is_empty() {
            let hash = self.hashes[rng.below(self.hashes.len() as u64) as usize];
            return Self::fill(template, &hash.to_string(), rng);
        }
        self.hashes_made += 1;
        let life_ms = *rng.pick(&[30, 100, 400]);
        let hash = Hash {
            number: self.hashes_made,
            due_ms: now_ms + rng.between(1, life_ms),
            timed: *rng.pick(&[2, 3, 9, 40]),
            lasting: rng.below(2),
            place: 0,
        };
        self.hashes.push_back(hash);
        let timed = format!("HSETEX {hash} PXAT {} FIELDS {}", hash.due_ms, fields(hash.timed));
        match hash.lasting {
            0 => Request::Alone(timed),
            _ => Request::Multi(vec![timed, format!("HSET {hash} id 1")]),
        }
    }

    /// Draws the words of a template for a key. `A|B` is either of the two.
    fn fill(template: &str, key: &str, rng: &mut Rng) -> Request {
        let mut draw = |word: &str| match word {
            "{key}" => key.to_owned(),
            "{renamed}" => format!("{}{}", &key[..key.len() - 1], rng.below(10)),
            "{fields}" => fields(*rng.pick(&[1, 1, 3, 12])),
            _ => (*rng.pick(&Vec::from_iter(word.split('|')))).to_owned(),
        };
        let (shape, commands) = template.split_once(' ').expect("it has a command");
        let shape = draw(shape);
        let line = |line: &str| Vec::from_iter(line.split(' ').map(&mut draw)).join(" ");
        let mut lines = Vec::from_iter(commands.split(';').map(line));
        match shape.as_str() {
            "alone" => Request::Alone(lines.remove(0)),
            "multi" => Request::Multi(lines),
            "script" => Request::Script(lines),
            _ => Request::Each(lines.remove(0), lines.remove(0)),
        }
    }
}

/// One of these templates or of the listings.
fn pick(own: Templates, rng: &mut Rng) -> &'static str {
    rng.pick_weighted(&[LISTINGS, own].concat())
}

/// The arguments behind `FIELDS` that set so many.
fn fields(count: u64) -> String {
    (0..count).fold(count.to_string(), |all, field| format!("{all} f{field} v"))
}
