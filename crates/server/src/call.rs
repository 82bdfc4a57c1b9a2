//! A command of a client with its row in the table, which is looked up once.

use coracle_engine::Reply;
use coracle_engine::command::{self, CommandId, Spec, Treatment};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    /// The row of the command.
    pub(crate) spec: &'static Spec,
    /// That of its subcommand, if it names a known one, and otherwise the same.
    pub(crate) row: &'static Spec,
    pub(crate) id: CommandId,
    pub(crate) treatment: &'static Treatment,
    /// Its name and arguments. Of an abridged call, these are only the starts of the first.
    pub(crate) args: &'a [&'a [u8]],
    /// The number of all of them.
    pub(crate) count: usize,
    pub(crate) is_abridged: bool,
}

impl<'a> Call<'a> {
    /// `None` for an unknown command.
    #[inline(always)]
    pub(crate) fn find(args: &'a [&'a [u8]]) -> Option<Self> {
        let spec = command::lookup(args.first()?)?;
        let name = args.get(1).filter(|_| !spec.subcommands().is_empty());
        let row = name.and_then(|name| spec.subcommand(name)).unwrap_or(spec);
        let id = row.id;
        Some(Self {
            spec,
            row,
            id,
            treatment: id.treatment(),
            args,
            count: args.len(),
            is_abridged: false,
        })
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

/// A [`Call`] that owns its arguments.
#[derive(Clone, Debug)]
pub(crate) struct KeptCall {
    head: Call<'static>,
    args: Vec<Box<[u8]>>,
}

impl KeptCall {
    pub(crate) fn new(call: &Call<'_>) -> Self {
        let args = call.args.iter().map(|&arg| arg.into()).collect();
        Self { head: Call { args: &[], ..*call }, args }
    }

    pub(crate) const fn id(&self) -> CommandId {
        self.head.id
    }

    pub(crate) const fn treatment(&self) -> &'static Treatment {
        self.head.treatment
    }

    pub(crate) fn lend<T>(&self, then: impl FnOnce(&Call<'_>) -> T) -> T {
        let args: Vec<_> = self.args.iter().map(|arg| &**arg).collect();
        then(&Call { args: &args, ..self.head })
    }

    pub(crate) fn into_args(self) -> Vec<Box<[u8]>> {
        self.args
    }

    pub(crate) fn bytes(&self) -> usize {
        self.args.iter().map(|arg| arg.len() + size_of_val(arg)).sum()
    }
}
