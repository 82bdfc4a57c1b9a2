//! Follows which database a connection has selected, from its commands and their replies.

use coracle_engine::Reply;
use coracle_engine::command::{CommandId, lookup, parse_integer};

/// The database of one connection. A new connection has database 0.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    pub(crate) database: u32,
    /// Commands in the open transaction.
    queued_count: usize,
    /// The place and the database of each `SELECT` among them.
    queued_selects: Vec<(usize, u32)>,
}

impl Selection {
    /// Whether a command must wait until the wanted database is selected. The others choose one
    /// themselves, or come before a `SELECT` can succeed.
    pub(crate) fn concerns(args: &[&[u8]]) -> bool {
        use CommandId::{Auth, Hello, Reset, Select};
        !matches!(id(args), Some(Auth | Hello | Reset | Select))
    }

    /// Notes an answered command. Returns the database that it has selected, if it has.
    pub(crate) fn note(&mut self, args: &[&[u8]], reply: &Reply) -> Option<u32> {
        let named = || u32::try_from(parse_integer(args.get(1)?)?).ok();
        let selected = match (id(args), reply) {
            (Some(CommandId::Select), Reply::Status("OK")) => named(),
            (Some(CommandId::Multi), Reply::Status("OK")) => {
                (self.queued_count, self.queued_selects) = (0, Vec::new());
                None
            }
            (Some(CommandId::Reset), _) => Some(0),
            (Some(CommandId::Exec), Reply::Array(replies)) => {
                let has_succeeded = |(at, _): &&(usize, u32)| replies.get(*at) == Some(&Reply::OK);
                self.queued_selects.iter().rfind(has_succeeded).map(|(_, database)| *database)
            }
            (id, Reply::Status("QUEUED")) => {
                let database = named().filter(|_| id == Some(CommandId::Select));
                self.queued_selects.extend(database.map(|it| (self.queued_count, it)));
                self.queued_count += 1;
                None
            }
            _ => None,
        };
        self.database = selected.unwrap_or(self.database);
        selected
    }
}

pub(crate) fn id(args: &[&[u8]]) -> Option<CommandId> {
    Some(lookup(args.first()?)?.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_select_that_has_succeeded_counts() {
        let (queued, refused) = (|| Reply::Status("QUEUED"), || Reply::error("ERR no"));
        let steps = [
            ("select 3", Reply::OK, 3),
            ("select 99", refused(), 3),
            ("multi", Reply::OK, 3),
            ("select 4", queued(), 3),
            ("discard", Reply::OK, 3),
            ("multi", Reply::OK, 3),
            ("set 1 v", queued(), 3),
            ("select 5", queued(), 3),
            ("select 99", queued(), 3),
            ("exec", Reply::Array(vec![Reply::OK, Reply::OK, refused()]), 5),
            ("reset", Reply::Status("RESET"), 0),
        ];
        let mut selection = Selection::default();
        for (line, reply, want) in steps {
            selection.note(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &reply);
            assert_eq!(selection.database, want, "{line}");
        }
    }
}
