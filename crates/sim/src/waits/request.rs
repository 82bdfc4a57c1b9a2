//! The requests of listers, and how they are sent.

use coracle_engine::Database;
use coracle_engine::command::Selection;

use crate::session::{Attempt, Form};
use crate::transactions::scripts::{self, EACH, FILL};

/// Commands that take effect atomically, as lines of words.
#[derive(Debug)]
pub(super) enum Request {
    Alone(String),
    Multi(Vec<String>),
    /// A script calls them, and declares no key.
    Script(Vec<String>),
    /// The script [`EACH`], with a listing and the command for each key of it.
    Each(String, String),
    /// The script [`FILL`], with the names of the tokens.
    Fill(Vec<String>),
}

impl Request {
    pub(super) fn attempt(&self, database: Database) -> Attempt {
        let words =
            |line: &String| Vec::from_iter(line.split(' ').map(|it| it.as_bytes().to_vec()));
        let all = |lines: &[String]| Vec::from_iter(lines.iter().map(words));
        // Cores remember what a body has needed. No key set has such a number.
        let body = usize::MAX - usize::from(database.get());
        let eval =
            |name, args: Vec<Vec<Vec<u8>>>| vec![scripts::eval(name, body, &[], &args.concat())];
        let (form, commands) = match self {
            Self::Alone(line) => (Form::Plain, vec![words(line)]),
            Self::Multi(lines) => (Form::Transaction, all(lines)),
            Self::Script(lines) => {
                (Form::Plain, vec![scripts::calling(&all(lines), body, &[], false, false)])
            }
            Self::Each(listing, line) => {
                (Form::Plain, eval(EACH, vec![words(listing), words(line)]))
            }
            Self::Fill(names) => (Form::Plain, eval(FILL, all(names))),
        };
        Attempt { selection: Selection::of(database), form, commands, ..Attempt::plain(&[]) }
    }
}
