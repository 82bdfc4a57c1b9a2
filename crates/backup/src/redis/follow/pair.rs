//! The server and the cluster, as the two sides of a comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_dial::{Batch, Info, Retry};
use coracle_engine::{Database, Reply};
use coracle_setup::fatal::Fatal;

use super::equality::Terms;
use super::marker::{Key, Names};
use super::receive::RESTART_FIX;
use crate::DatabaseMap;
use crate::load::link::{Link, unexpected};
use crate::load::named;
use crate::redis::query::{
    Query, Question, bytes, has_field_times, integer, key_counts, list, question, version,
};

/// How long a node may take to count keys that its replicas have yet to apply.
const COUNT_TIME: Duration = Duration::from_secs(10);

/// The two sides. Keys and questions have the databases of the server.
pub(super) struct Pair<'a> {
    pub(super) query: Query<'a>,
    pub(super) link: Link<'a>,
    pub(super) databases: DatabaseMap,
    pub(super) terms: Terms,
    /// How many keys the next round takes.
    pub(super) round_keys: usize,
}

/// A scan of all databases that are moved: the cursor of each one that is not finished.
pub(super) struct Scan(Vec<(u32, Vec<u8>)>);

impl Scan {
    pub(super) fn begin(pair: &mut Pair<'_>) -> Result<Self, Fatal> {
        let (info, mut cursors) = (pair.query.info("keyspace")?, Vec::new());
        for (database, ..) in key_counts(&info) {
            cursors.extend(pair.databases.number(database)?.map(|_| (database, b"0".to_vec())));
        }
        Ok(Self(cursors))
    }

    pub(super) const fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    /// A page of each database. After an error the same pages are next.
    pub(super) fn next(&mut self, query: &mut Query<'_>) -> Result<Vec<Key>, Fatal> {
        let ask = |it: &(u32, Vec<u8>)| question(it.0, &[b"SCAN", &it.1, b"COUNT", b"500"]);
        let replies = query.ask(&Vec::from_iter(self.0.iter().map(ask)))?;
        let (mut cursors, mut keys) = (Vec::new(), Vec::new());
        for (&(database, _), reply) in self.0.iter().zip(&replies) {
            let page = page(reply, |name| Some(Key::new(database, name)));
            let (cursor, found) = page.ok_or_else(|| query.malformed("SCAN"))?;
            cursors.extend((cursor != b"0").then_some((database, cursor)));
            keys.extend(found);
        }
        self.0 = cursors;
        Ok(keys)
    }
}

impl<'a> Pair<'a> {
    pub(super) fn new(
        mut query: Query<'a>,
        link: Link<'a>,
        databases: DatabaseMap,
    ) -> Result<Self, Fatal> {
        let info = query.info("server")?;
        let terms = Terms {
            tells_times: version(&info) >= Some((7, 0)),
            has_field_times: has_field_times(&info),
            compares_groups: false,
            now_ms: 0,
        };
        Ok(Self { query, link, databases, terms, round_keys: usize::MAX })
    }

    pub(super) fn target(&self, database: u32) -> u32 {
        self.databases.number(database).ok().flatten().expect("only moved databases are compared")
    }

    pub(super) fn ask_cluster(&mut self, questions: &[Question]) -> Result<Vec<Reply>, Fatal> {
        let mut batch = Batch::default();
        for (database, args) in questions {
            batch.push(self.target(*database), &args.iter().map(|it| &**it).collect::<Vec<_>>());
        }
        self.link.execute(&batch)
    }

    /// For each question, the replies of the server and of the cluster.
    pub(super) fn ask(&mut self, questions: &[Question]) -> Result<Vec<(Reply, Reply)>, Fatal> {
        Ok(self.query.ask(questions)?.into_iter().zip(self.ask_cluster(questions)?).collect())
    }

    /// Returns the number of keys that are moved.
    pub(super) fn compare_counts(&mut self, names: &Names) -> Result<u64, Fatal> {
        let mut wanted = BTreeMap::new();
        for (database, keys, expiring) in key_counts(&self.query.info("keyspace")?) {
            if let Some(target) = self.databases.number(database)? {
                wanted.insert(target, (keys, expiring));
            }
        }
        let own = integer(&self.link.call(0, &names.command(b"EXISTS"))?).unwrap_or(0) as u64;
        let retry = Retry::within(COUNT_TIME);
        loop {
            let info = Info::of(&self.link.call(0, &[b"INFO", b"keyspace"])?);
            let found: BTreeMap<_, _> = key_counts(&info).map(|it| (it.0, (it.1, it.2))).collect();
            let of = |database: u32| {
                let (keys, expiring) = found.get(&database).copied().unwrap_or_default();
                let keys = keys.saturating_sub(if database == 0 { own } else { 0 });
                (wanted.get(&database).copied().unwrap_or_default(), (keys, expiring))
            };
            let all = Database::every().map(|it| it.get().into()).chain(wanted.keys().copied());
            let Some(database) = all.into_iter().find(|&it| of(it).0 != of(it).1) else { break };
            if !retry.pause() {
                let ((keys, expiring), (ours, our_expiring)) = of(database);
                return Err(differs(format!(
                    "for database {database} the server has {keys} keys, of which {expiring} \
                     expire; the cluster has {ours} and {our_expiring}"
                )));
            }
        }
        Ok(wanted.values().map(|it| it.0).sum())
    }

    /// The next members of the import's set, and the cursor behind them.
    pub(super) fn members(
        &mut self,
        set: &[u8],
        cursor: &[u8],
    ) -> Result<(Vec<u8>, Vec<Key>), Fatal> {
        let reply = self.link.call(0, &[b"SSCAN", set, cursor, b"COUNT", b"500"])?;
        page(&reply, Key::decode).ok_or_else(|| unexpected("cannot read a set", reply))
    }
}

pub(super) fn differs(cause: String) -> Fatal {
    let fix = format!("send the server CLIENT UNPAUSE, and {RESTART_FIX}");
    Fatal::failed("the cluster differs from the server, and stays closed", cause, fix)
}

pub(super) fn key_differs(key: &Key, what: &str) -> Fatal {
    differs(format!("{}: {what}", named(key.database, &key.name)))
}

fn page(reply: &Reply, key: impl Fn(&[u8]) -> Option<Key>) -> Option<(Vec<u8>, Vec<Key>)> {
    let [cursor, names] = list(reply)? else { return None };
    let keys = list(names)?.iter().map(|name| key(bytes(name)?)).collect::<Option<_>>()?;
    Some((bytes(cursor)?.to_vec(), keys))
}
