//! The parsers, by family: they turn a client's arguments into an encoded command.
//!
//! A parser gets the arguments after the name, and a header with the operation and flags of its
//! row. It refuses all that can be refused without a look at the store, in the order and the words
//! of Redis. A row without a parser uses [`declared`].

mod bitmap;
mod blocking;
mod collection;
mod conditional;
mod expiry;
mod generic;
mod geo;
mod hash;
mod hash_expiry;
mod keyspace;
mod list;
mod restore;
mod set;
mod sort;
mod sorted_set;
mod stream;
mod string;

use smallvec::SmallVec;

use crate::command::Command;
use crate::command::arguments::{Arguments, integer};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::signature::Arg;
use crate::command::table::{CommandId, with_parsers};

pub(super) type Parsed = Result<Command, CommandError>;

macro_rules! dispatch {
    ($( $id:ident => $module:ident::$parser:ident, )*) => {
        /// Calls the parser of the command.
        #[inline]
        pub(super) fn parse(args: Arguments<'_>, header: Header) -> Parsed {
            match args.spec.id {
                $( CommandId::$id => $module::$parser(args, header), )*
                _ => declared(args, header),
            }
        }
    };
}
with_parsers!(dispatch);

/// Encodes the arguments as the row declares them.
fn declared(args: Arguments<'_>, header: Header) -> Parsed {
    let (signature, rest) = (&args.spec.row().signature, args.rest());
    if !signature.accepts(u32::try_from(rest.len()).unwrap_or(u32::MAX)) {
        return Err(CommandError::WrongArity(args.spec.name));
    }
    if !signature.has_formats {
        return Ok(header.encode(rest));
    }
    let mut numbers = SmallVec::<[(usize, [u8; 8]); 4]>::new();
    for (position, _) in signature.args.iter().enumerate().filter(|(_, arg)| **arg == Arg::Integer)
    {
        numbers.push((position, integer(rest[position])?.to_le_bytes()));
    }
    let mut encoded = SmallVec::<[&[u8]; 8]>::from_slice(rest);
    for (position, number) in &numbers {
        encoded[*position] = number;
    }
    Ok(header.encode(&encoded))
}
