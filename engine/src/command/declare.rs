//! The macros that expand the table. `table.rs` explains the notation of a row.

/// Defines `CommandId`, `Op`, the static tables, and the macros `with_parsers` and `with_handlers`.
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
            $id:ident $name:literal $since:literal $level:ident
            $family:ident $speed:ident [$($mark:ident)*]
            $summary:literal
            $args:tt $($syntax:literal)?
            $(tips[$($tip:literal)*])?
            $(scope($scope:ident))?
            $(parse($parser_module:ident::$parser:ident))?
            $(like($target:ident $(, $flags:expr)?))?
            $(
                op($op:ident = $code:literal $(, $stored:tt)?) => $module:ident::$handler:ident
                { access: $access:ident $(, $property:ident: $value:expr)* }
            )*
            $(subcommands { $(
                $sub:literal [$($sub_mark:ident)*] $sub_args:tt $($sub_syntax:literal)?
                => $sub_summary:literal;
            )* })?
            ;
        )* }
        additions { $(
            $kin:ident $new_name:literal $new_since:literal $new_level:ident $new_family:ident
            $new_summary:literal $new_syntax:literal [$($new_mark:ident)*] $(exactly $new_args:tt)?
            $(
                parse($new_parser_module:ident::$new_parser:ident)
                op($new_op:ident = $new_code:literal, $new_stored:tt)
                => $new_module:ident::$new_handler:ident
                { access: $new_access:ident $(, $new_property:ident: $new_value:expr)* }
            )?
            ;
        )* }
    ) => {
        /// Names of commands. Programs may match it exhaustively, so a new command shares the id of
        /// a similar one, and differs in [`Spec::name`] and [`Spec::index`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum CommandId {
            $( #[doc = $summary] $id, )*
        }

        /// The operation of an encoded command. These codes are stored in the log: never reuse or
        /// renumber one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum Op {
            $( $(#[$doc])* $entry = $entry_code, )*
            $($( #[doc = $summary] $op = $code, )*)*
            $($( #[doc = $new_summary] $new_op = $new_code, )?)*
        }

        impl Op {
            #[inline]
            pub(super) const fn from_code(code: u8) -> Option<Self> {
                match code {
                    $( $entry_code => Some(Self::$entry), )*
                    $($( $code => Some(Self::$op), )*)*
                    $($( $new_code => Some(Self::$new_op), )?)*
                    _ => None,
                }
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
                level: FeatureLevel::V0,
            }; )*
            $($( all[$code] = Definition {
                properties: Properties { access: $access $(, $property: $value)* },
                signature: signature!($($stored)? $args),
                level: FeatureLevel::$level,
            }; )*)*
            $($( all[$new_code] = Definition {
                properties: Properties { access: $new_access $(, $new_property: $new_value)* },
                signature: signature!($new_stored),
                level: FeatureLevel::$new_level,
            }; )?)*
            all
        };

        /// By [`CommandId`].
        const FIRST_ROWS: &[Row] = &[ $( Row {
            id: CommandId::$id,
            name: $name,
            name_words: 1,
            since: $since,
            level: FeatureLevel::$level,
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

        /// By [`Spec::index`].
        pub(super) const ROWS: &[Row] = &[ $( FIRST_ROWS[CommandId::$id as usize], )* $( Row {
            name: $new_name,
            since: $new_since,
            level: FeatureLevel::$new_level,
            family: Family::$new_family,
            marks: Marks::NONE$(.with(Mark::$new_mark))*,
            summary: $new_summary,
            signature: first!(
                $(signature!($new_args),)? FIRST_ROWS[CommandId::$kin as usize].signature
            ),
            has_options: stringify!($($new_args)?).is_empty(),
            syntax: $new_syntax,
            op: first!($(Some(Op::$new_op),)? None),
            ..FIRST_ROWS[CommandId::$kin as usize]
        }, )* ];

        /// All commands.
        pub static SPECS: &[Spec] = &[
            $( spec!(ROWS[CommandId::$id as usize]), )*
            $( spec!(ROWS[row_index(CommandId::$kin, $new_name)]), )*
        ];

        /// The position in [`ROWS`] of a command, or of the command of a subcommand.
        #[inline]
        pub(super) const fn row_index(id: CommandId, name: &str) -> usize {
            let mut index = FIRST_ROWS.len();
            while index < ROWS.len() {
                let row = &ROWS[index];
                if row.id as usize == id as usize && row.name.eq_ignore_ascii_case(name) {
                    return index;
                }
                index += 1;
            }
            id as usize
        }

        /// By the [`CommandId`] of the command that they belong to.
        pub(super) static SUBCOMMANDS: &[&[Spec]] = &[ $( &[ $($( spec!(Row {
            name: concat!($name, "|", $sub),
            name_words: 2,
            marks: ROWS[CommandId::$id as usize].marks$(.with(Mark::$sub_mark))*,
            summary: $sub_summary,
            signature: signature!($sub_args),
            has_options: Option::<&str>::is_some(&first!($(Some($sub_syntax),)? None)),
            syntax: first!($($sub_syntax,)? syntax!($sub_args)),
            ..ROWS[CommandId::$id as usize]
        }), )*)? ], )* ];

        /// Calls a macro with `Id => module::parser,` for each row that names a parser. Additions
        /// come first, with their name behind the id.
        macro_rules! with_parsers {
            ($callback:ident) => {
                $callback! {
                    $($( $kin $new_name => $new_parser_module::$new_parser, )?)*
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
                    $($( $new_op $new_access $new_module::$new_handler [$new_stored], )?)*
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

pub(super) use {declare, first, signature, spec, syntax};
