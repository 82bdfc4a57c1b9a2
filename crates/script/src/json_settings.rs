//! The settings of `cjson`, and the functions by which a script reads and changes them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::bridge::{Native, Stack, Value};
use crate::error::{Result, bad_argument};
use crate::run::Run;

/// Significant digits of a number: the default, and also the most.
pub(crate) const PRECISION_MAX: usize = 14;
/// Nesting depth of arrays and objects: the default, and the most that the thread's stack allows.
pub(crate) const DEPTH_MAX: usize = 1000;
const INT_MAX: usize = i32::MAX as usize;

/// The settings of one instance of the library. The defaults are those of Lua CJSON.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// An excessively sparse array is encoded as an object, instead of being an error.
    pub(crate) converts_sparse: bool,
    /// An array is excessively sparse if its highest index exceeds both its count times this ratio
    /// and `sparse_safe`. With 0, none is.
    pub(crate) sparse_ratio: usize,
    pub(crate) sparse_safe: usize,
    pub(crate) encode_depth_max: usize,
    pub(crate) decode_depth_max: usize,
    pub(crate) precision: usize,
    pub(crate) invalid_numbers: InvalidNumbers,
    /// NaN, infinity, hexadecimal numbers and leading zeros are accepted.
    pub(crate) decodes_invalid_numbers: bool,
    /// Decoded arrays get a metatable by which `encode` knows them, even if they are empty.
    pub(crate) marks_arrays: bool,
    /// Only reported: no buffer outlives a call.
    keeps_buffer: bool,
}

/// What `encode` does with NaN and infinity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidNumbers {
    Refuse,
    Write,
    WriteNull,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            converts_sparse: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: PRECISION_MAX,
            invalid_numbers: InvalidNumbers::Refuse,
            decodes_invalid_numbers: true,
            marks_arrays: false,
            keeps_buffer: true,
        }
    }
}

/// The instances of the library in one run. The tag of a function is the number of its instance,
/// and that of the global `cjson` is 0.
#[derive(Default)]
pub(crate) struct Instances {
    newest: Cell<u64>,
    /// The others have the defaults.
    changed: RefCell<BTreeMap<u64, Settings>>,
}

impl Instances {
    /// The tag of a new instance.
    pub(crate) fn add(&self) -> f64 {
        self.newest.update(|newest| newest + 1);
        self.newest.get() as f64
    }

    /// The settings of the function that is running.
    pub(crate) fn settings(&self, stack: &Stack<'_>) -> Settings {
        self.changed.borrow().get(&(stack.tag() as u64)).copied().unwrap_or_default()
    }
}

/// Each changes the settings whose arguments are not nil, and returns all.
pub(crate) const FUNCTIONS: &[(&str, Native)] = &[
    ("encode_sparse_array", |stack, run| {
        change(stack, run, "encode_sparse_array", 3, |it, args| {
            args.switch(&mut it.converts_sparse)?;
            args.integer(2, &mut it.sparse_ratio, 0, INT_MAX)?;
            args.integer(3, &mut it.sparse_safe, 0, INT_MAX)
        })
    }),
    ("encode_max_depth", |stack, run| {
        change(stack, run, "encode_max_depth", 1, |it, args| {
            args.integer(1, &mut it.encode_depth_max, 1, INT_MAX)
        })
    }),
    ("decode_max_depth", |stack, run| {
        change(stack, run, "decode_max_depth", 1, |it, args| {
            args.integer(1, &mut it.decode_depth_max, 1, INT_MAX)
        })
    }),
    ("encode_number_precision", |stack, run| {
        change(stack, run, "encode_number_precision", 1, |it, args| {
            args.integer(1, &mut it.precision, 1, PRECISION_MAX)
        })
    }),
    ("encode_keep_buffer", |stack, run| {
        change(stack, run, "encode_keep_buffer", 1, |it, args| args.switch(&mut it.keeps_buffer))
    }),
    ("decode_invalid_numbers", |stack, run| {
        change(stack, run, "decode_invalid_numbers", 1, |it, args| {
            args.switch(&mut it.decodes_invalid_numbers)
        })
    }),
    ("decode_array_with_array_mt", |stack, run| {
        change(stack, run, "decode_array_with_array_mt", 1, |it, args| {
            args.switch(&mut it.marks_arrays)
        })
    }),
    ("encode_invalid_numbers", |stack, run| {
        change(stack, run, "encode_invalid_numbers", 1, |it, args| {
            use InvalidNumbers::{Refuse, Write, WriteNull};
            if let Some(index) = args.choice(&["off", "on", "null"])? {
                it.invalid_numbers = [Refuse, Write, WriteNull][index];
            }
            match it.invalid_numbers {
                WriteNull => args.stack.push_bytes(b"null"),
                other => args.stack.push_boolean(other == Write),
            }
        })
    }),
];

/// Calls `act` for the function `name`, which takes `count` arguments. An error changes nothing.
fn change(
    stack: &Stack<'_>,
    run: &Run<'_>,
    name: &'static str,
    count: usize,
    act: fn(&mut Settings, &Arguments<'_>) -> Result<()>,
) -> Result<()> {
    if !stack.arg(count + 1).is_nil() {
        return Err(bad_argument(count + 1, name, "found too many arguments"));
    }
    let mut settings = run.json.settings(stack);
    act(&mut settings, &Arguments { stack, name })?;
    let mut changed = run.json.changed.borrow_mut();
    changed.insert(stack.tag() as u64, settings);
    // The nodes of the map may be half empty.
    run.budget.check_size(2 * changed.len() * size_of::<(u64, Settings)>())
}

struct Arguments<'a> {
    stack: &'a Stack<'a>,
    name: &'static str,
}

impl Arguments<'_> {
    /// Stores the argument at `position` unless it is nil, and pushes the setting.
    fn integer(&self, position: usize, setting: &mut usize, min: usize, max: usize) -> Result<()> {
        let value = self.stack.arg(position);
        if !value.is_nil() {
            let refuse = |why: String| bad_argument(position, self.name, &why);
            let number = (self.stack.to_number(value)?)
                .ok_or_else(|| refuse(format!("number expected, got {}", value.type_name())))?;
            if !(min as f64..=max as f64).contains(&number.trunc()) {
                return Err(refuse(format!("expected integer between {min} and {max}")));
            }
            *setting = number as usize;
        }
        self.stack.push_count(*setting)
    }

    /// Stores the first argument unless it is nil, and pushes the setting.
    fn switch(&self, setting: &mut bool) -> Result<()> {
        *setting = self.choice(&["off", "on"])?.map_or(*setting, |index| index == 1);
        self.stack.push_boolean(*setting)
    }

    /// The index of the first argument among `names`; `false` and `true` are the first two.
    fn choice(&self, names: &[&str]) -> Result<Option<usize>> {
        let why = match self.stack.arg(1) {
            Value::Nil => return Ok(None),
            Value::Boolean(truth) => return Ok(Some(usize::from(truth))),
            other => match self.stack.to_text(other)? {
                Some(text) => match names.iter().position(|name| *text == *name.as_bytes()) {
                    Some(index) => return Ok(Some(index)),
                    None => format!("invalid option '{}'", String::from_utf8_lossy(&text)),
                },
                None => format!("string expected, got {}", other.type_name()),
            },
        };
        Err(bad_argument(1, self.name, &why))
    }
}
