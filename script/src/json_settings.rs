//! The settings of `cjson`, and the functions by which a script reads and changes them.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLua, IntoLuaMulti, Lua, MultiValue, Result, Value};

use crate::convert::type_name;
use crate::library::{Library, bad_argument};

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

/// Adds the functions. Each changes the settings whose arguments are not nil, and returns all.
pub(crate) fn install(cjson: &Library<'_>, settings: &Rc<Cell<Settings>>) -> Result<()> {
    let add = |name, count: usize, act: fn(&mut Settings, &Arguments<'_>) -> Result<MultiValue>| {
        let shared = Rc::clone(settings);
        cjson.add(name, move |lua, _, values: (Value, Value, Value, Value)| {
            let arguments = Arguments { lua, name, values: values.into() };
            if !arguments.values[count].is_nil() {
                return Err(bad_argument(count + 1, name, "found too many arguments"));
            }
            let mut settings = shared.get();
            let results = act(&mut settings, &arguments)?;
            shared.set(settings);
            Ok(results)
        })
    };
    add("encode_sparse_array", 3, |it, args| {
        let converts = args.switch(&mut it.converts_sparse)?;
        let ratio = args.integer(1, &mut it.sparse_ratio, 0, INT_MAX)?;
        (converts, ratio, args.integer(2, &mut it.sparse_safe, 0, INT_MAX)?)
            .into_lua_multi(args.lua)
    })?;
    add("encode_max_depth", 1, |it, args| {
        args.integer(0, &mut it.encode_depth_max, 1, INT_MAX)?.into_lua_multi(args.lua)
    })?;
    add("decode_max_depth", 1, |it, args| {
        args.integer(0, &mut it.decode_depth_max, 1, INT_MAX)?.into_lua_multi(args.lua)
    })?;
    add("encode_number_precision", 1, |it, args| {
        args.integer(0, &mut it.precision, 1, PRECISION_MAX)?.into_lua_multi(args.lua)
    })?;
    add("encode_keep_buffer", 1, |it, args| {
        args.switch(&mut it.keeps_buffer)?.into_lua_multi(args.lua)
    })?;
    add("decode_invalid_numbers", 1, |it, args| {
        args.switch(&mut it.decodes_invalid_numbers)?.into_lua_multi(args.lua)
    })?;
    add("decode_array_with_array_mt", 1, |it, args| {
        args.switch(&mut it.marks_arrays)?.into_lua_multi(args.lua)
    })?;
    add("encode_invalid_numbers", 1, |it, args| {
        use InvalidNumbers::{Refuse, Write, WriteNull};
        if let Some(index) = args.choice(&["off", "on", "null"])? {
            it.invalid_numbers = [Refuse, Write, WriteNull][index];
        }
        match it.invalid_numbers {
            WriteNull => "null".into_lua(args.lua)?,
            other => Value::Boolean(other == Write),
        }
        .into_lua_multi(args.lua)
    })
}

struct Arguments<'a> {
    lua: &'a Lua,
    name: &'static str,
    values: [Value; 4],
}

impl Arguments<'_> {
    /// Stores the argument at `index` unless it is nil, and returns the setting.
    fn integer(&self, index: usize, setting: &mut usize, min: usize, max: usize) -> Result<usize> {
        let value = &self.values[index];
        if !value.is_nil() {
            let refuse = |why: String| bad_argument(index + 1, self.name, &why);
            let number = (self.lua.coerce_number(value.clone())?)
                .ok_or_else(|| refuse(format!("number expected, got {}", type_name(value))))?;
            if !(min as f64..=max as f64).contains(&number.trunc()) {
                return Err(refuse(format!("expected integer between {min} and {max}")));
            }
            *setting = number as usize;
        }
        Ok(*setting)
    }

    /// Stores the first argument unless it is nil, and returns the setting.
    fn switch(&self, setting: &mut bool) -> Result<bool> {
        *setting = self.choice(&["off", "on"])?.map_or(*setting, |index| index == 1);
        Ok(*setting)
    }

    /// The index of the first argument among `names`; `false` and `true` are the first two.
    fn choice(&self, names: &[&str]) -> Result<Option<usize>> {
        let why = match &self.values[0] {
            Value::Nil => return Ok(None),
            Value::Boolean(truth) => return Ok(Some(usize::from(*truth))),
            other => match self.lua.coerce_string(other.clone())? {
                Some(text) => match names.iter().position(|name| text == *name) {
                    Some(index) => return Ok(Some(index)),
                    None => format!("invalid option '{}'", text.to_string_lossy()),
                },
                None => format!("string expected, got {}", type_name(other)),
            },
        };
        Err(bad_argument(1, self.name, &why))
    }
}
