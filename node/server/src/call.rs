//! A command of a client with its row in the table, which is looked up once.

use coracle_engine::Reply;
use coracle_engine::command::{self, RowId, Spec};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    /// The row of the command.
    pub(crate) spec: &'static Spec,
    /// That of its subcommand, if it names a known one, and otherwise the same.
    pub(crate) row: &'static Spec,
    pub(crate) id: RowId,
    /// Its name and arguments. Of a large command, these are only the first.
    pub(crate) args: &'a [&'a [u8]],
    /// The number of all of them.
    pub(crate) count: usize,
}

impl<'a> Call<'a> {
    /// `None` for an unknown command.
    #[inline]
    pub(crate) fn find(args: &'a [&'a [u8]]) -> Option<Self> {
        let spec = command::lookup(args.first()?)?;
        let row = args.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec);
        let id = row.row_id();
        Some(Self { spec, row, id, args, count: args.len() })
    }

    /// The arguments behind the names of the command and the subcommand.
    pub(crate) fn rest(&self) -> &'a [&'a [u8]] {
        &self.args[if std::ptr::eq(self.spec, self.row) { 1 } else { 2 }..]
    }

    pub(crate) fn has_unknown_subcommand(&self) -> bool {
        self.count > 1 && !self.row.subcommands().is_empty()
    }

    pub(crate) fn check_arity(&self) -> Result<(), Reply> {
        if self.row.accepts(self.count) { Ok(()) } else { Err(command::wrong_arity(self.row)) }
    }
}
