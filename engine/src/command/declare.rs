//! The macros that expand the table. `table.rs` explains the notation of a row.

/// Defines the ids, `Op`, the static tables, and the macros `with_parsers` and `with_handlers`.
///
/// Those two hand the functions that the rows name to a macro of the caller, so that the table
/// imports neither the parsers nor the store.
macro_rules! declare {
    (
        entries { $(
            $(#[$doc:meta])*
            $entry:ident = $entry_code:literal
            [$entry_access:ident $entry_role:ident $entry_old:ident] $entry_args:tt;
        )* }
        commands { $(
            $id:ident $name:literal $since:literal
            $family:ident $speed:ident [$($mark:ident)*]
            $summary:literal
            $args:tt $($syntax:literal)?
            $(tips[$($tip:literal)*])?
            $(scope($scope:ident) $({ $($stated:tt)* })?)?
            $(parse($parser_module:ident::$parser:ident))?
            $(like($target:ident $(, $flags:expr)?))?
            $(
                op($op:ident = $code:literal $(, $stored:tt)?) => $module:ident::$handler:ident
                { access: $access:ident $(, $property:ident: $value:expr)* }
            )*
            $(subcommands { $(
                $sub_id:ident $sub:literal [$($sub_mark:ident)*] $sub_args:tt
                $($sub_syntax:literal)? $({ $($sub_stated:tt)* })?
                => $sub_summary:literal;
            )* })?
            ;
        )* }
    ) => {
        /// Names each command and each subcommand.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum CommandId {
            $( #[doc = $summary] $id, )*
            $($($( #[doc = $sub_summary] $sub_id, )*)?)*
        }

        /// The operation of an encoded command. These codes are stored in the log: never reuse or
        /// renumber one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum Op {
            $( $(#[$doc])* $entry = $entry_code, )*
            $($( #[doc = $summary] $op = $code, )*)*
        }

        impl Op {
            #[inline(always)]
            pub(super) const fn from_code(code: u8) -> Option<Self> {
                const BY_CODE: &[Option<Op>; 256] = &{
                    let mut ops = [None; 256];
                    $( ops[$entry_code] = Some(Op::$entry); )*
                    $($( ops[$code] = Some(Op::$op); )*)*
                    ops
                };
                BY_CODE[code as usize]
            }

            #[inline]
            pub(super) const fn definition(self) -> &'static Definition {
                &DEFINITIONS[self as usize]
            }
        }

        /// By the code of the operation.
        static DEFINITIONS: [Definition; 256] = {
            use $crate::command::properties::{Access::*, Cost::*, Growth::*, Old::*, Role::*};
            let mut all = [Definition::UNUSED; 256];
            $( all[$entry_code] = Definition {
                properties: Properties::of_entry($entry_access, $entry_role, $entry_old),
                signature: signature!($entry_args),
            }; )*
            $($( all[$code] = Definition {
                properties: Properties { access: $access $(, $property: $value)* },
                signature: signature!($($stored)? $args),
            }; )*)*
            all
        };

        /// By [`Spec::index`].
        pub(super) const ROWS: &[Row] = &[ $( Row {
            id: CommandId::$id,
            command: CommandId::$id,
            stated: stated!($($($($stated)*)?)?),
            name: $name,
            name_words: 1,
            since: $since,
            family: Family::$family,
            speed: Speed::$speed,
            marks: Marks::NONE$(.with(Mark::$mark))*,
            summary: $summary,
            signature: signature!($args),
            has_options: Option::<&str>::is_some(&first!($(Some($syntax),)? None)),
            syntax: first!($($syntax,)? syntax!($args)),
            tips: &[$($($tip),*)?],
            scope: first!($(Some(Scope::$scope),)? None),
            op: first!($(Some(Op::$target),)? $(Some(Op::$op),)* None),
            flags: first!($($($flags,)?)? 0),
        }, )* ];

        /// All commands.
        pub static SPECS: &[Spec] = &[ $( spec!(ROWS[CommandId::$id as usize]), )* ];

        /// By the [`Spec::index`] of the command that they belong to.
        pub(super) static SUBCOMMANDS: &[&[Spec]] =
            &[ $( &[ $($( spec!(SUB_ROWS[CommandId::$sub_id as usize - ROWS.len()]), )*)? ], )* ];

        /// By [`CommandId`].
        pub(super) static TREATMENTS: &[Treatment] = &[
            $( ROWS[CommandId::$id as usize].treatment(), )*
            $($($( SUB_ROWS[CommandId::$sub_id as usize - ROWS.len()].treatment(), )*)?)*
        ];

        const SUB_ROWS: &[Row] = &[ $($($( Row {
            id: CommandId::$sub_id,
            stated: stated!($($($sub_stated)*)?),
            name: concat!($name, "|", $sub),
            name_words: 2,
            marks: ROWS[CommandId::$id as usize].marks$(.with(Mark::$sub_mark))*,
            summary: $sub_summary,
            signature: signature!($sub_args),
            has_options: Option::<&str>::is_some(&first!($(Some($sub_syntax),)? None)),
            syntax: first!($($sub_syntax,)? syntax!($sub_args)),
            ..ROWS[CommandId::$id as usize]
        }, )*)?)* ];

        /// Calls a macro with `Id => module::parser,` for each row that names a parser.
        macro_rules! with_parsers {
            ($callback:ident) => {
                $callback! {
                    $($( $id => $parser_module::$parser, )?)*
                }
            };
        }
        pub(super) use with_parsers;

        /// Calls a macro with `Op Access module::handler [(arguments) …],` for each operation on
        /// keys. The first list of arguments is that of the encoded command.
        macro_rules! with_handlers {
            ($callback:ident) => {
                $callback! {
                    $($( $op $access $module::$handler [$($stored)? $args], )*)*
                }
            };
        }
        pub(crate) use with_handlers;
    };
}

/// The first of its expressions.
macro_rules! first {
    ($first:expr $(, $rest:expr)*) => {
        $first
    };
}

/// The part of its `Treatment` that a row states.
macro_rules! stated {
    () => {
        None
    };
    (reach: $reach:ident, in_multi: $in_multi:ident, paused_by: $paused_by:ident) => {
        Some((Reach::$reach, InMulti::$in_multi, PausedBy::$paused_by))
    };
}

/// The `Signature` of the first of its argument lists.
macro_rules! signature {
    (($($name:ident: $kind:ident),*) $($other:tt)?) => {
        Signature::of(&[$(Arg::$kind),*])
    };
}

/// An argument list in the notation of the Redis documentation.
macro_rules! syntax {
    (()) => { "" };
    (($name:ident: $kind:ident $(, $names:ident: $kinds:ident)*)) => {
        concat!(syntax!($name $kind) $(, " ", syntax!($names $kinds))*)
    };
    ($name:ident Keys) => { concat!(stringify!($name), " [", stringify!($name), " ...]") };
    ($name:ident List) => { syntax!($name Keys) };
    ($name:ident Rest) => { concat!("[", stringify!($name), " ...]") };
    ($name:ident Pairs) => {
        concat!("key ", stringify!($name), " [key ", stringify!($name), " ...]")
    };
    ($name:ident $kind:ident) => { stringify!($name) };
}

/// The `Spec` of a `Row`.
macro_rules! spec {
    ($row:expr) => {{
        const ROW: Row = $row;
        const FLAGS: Names = ROW.flag_names();
        const ACL: Names = ROW.categories();
        ROW.spec(&FLAGS, &ACL)
    }};
}

pub(super) use {declare, first, signature, spec, stated, syntax};
