//! Decodes a value item by item, so that the caller decides how much of it is in memory.
//!
//! Every step takes at least one byte of input, so no count makes a loop run ahead of the bytes.

mod foreign;
mod input;
mod item;
mod packed;
mod stream;

use std::collections::BTreeSet;
use std::io::Read;

pub(crate) use self::foreign::{module_name, pass_key_metadata, pass_module_parts};
pub(crate) use self::input::Input;
pub(crate) use self::item::Item;
use self::packed::{Element, Packed, Packing};
use self::stream::StreamCursor;
use crate::format::{Dialect, kind};
use crate::{Error, Stream, Unsupported, Value};

// What a node of a quicklist holds.
const NODE_PLAIN: u64 = 1;
const NODE_PACKED: u64 = 2;

/// What a type turned out to be.
#[derive(Debug)]
pub(crate) enum Start {
    String(Vec<u8>),
    Collection(Cursor),
    /// The input is behind the value.
    Unsupported(Unsupported),
}

/// A position in a collection.
#[derive(Debug)]
pub(crate) struct Cursor {
    position: Position,
    losses: BTreeSet<Unsupported>,
}

#[derive(Debug)]
enum Position {
    Rows(Rows),
    Stream(Box<StreamCursor>),
}

/// A position in a list, set, sorted set or hash.
#[derive(Debug)]
struct Rows {
    shape: Shape,
    layout: Layout,
    /// Rows or packed strings that the input still has.
    left: u64,
    packed: Option<Packed>,
    /// Fields that have expired by then are left out.
    dumped_at_ms: u64,
}

/// What a row consists of.
#[derive(Clone, Copy, Debug)]
enum Shape {
    List,
    Set,
    SortedSet { is_binary: bool },
    Hash(Expiry),
}

/// Where a field has its expiry time.
#[derive(Clone, Copy, Debug)]
enum Expiry {
    Nowhere,
    /// A number before the field: 0 for none, or else the distance from `base_ms`.
    Before {
        base_ms: u64,
    },
    /// Behind the value; 0 or -1 for none.
    Behind,
}

#[derive(Clone, Copy, Debug)]
enum Layout {
    /// A count, and the rows.
    Plain,
    /// One packed string.
    One(Packing),
    /// A count, and so many ziplists.
    Quicklist1,
    /// A count, and so many listpacks or single elements.
    Quicklist2,
}

impl Cursor {
    /// Begins the value of type `kind` that `input` is at. `dumped_at_ms` is 0 if it is not known.
    pub(crate) fn start(
        input: &mut Input<impl Read>,
        dialect: Dialect,
        kind: u8,
        dumped_at_ms: u64,
    ) -> Result<Start, Error> {
        let position = match kind {
            kind::STRING => return input.string().map(Start::String),
            kind::MODULE_1 | kind::MODULE_2 => {
                let what = Unsupported::ModuleValue(module_name(input.number()?));
                // Only the module knows where a value of the first version ends.
                return match kind {
                    kind::MODULE_1 => Err(Error::Unsupported(what)),
                    _ => pass_module_parts(input).map(|()| Start::Unsupported(what)),
                };
            }
            _ if dialect == Dialect::Valkey && kind > kind::VALKEY_HASH_EXPIRING => {
                return Err(Error::Unsupported(Unsupported::Type(kind)));
            }
            kind::ARRAY => {
                return foreign::pass_array(input).map(|()| Start::Unsupported(Unsupported::Array));
            }
            kind::STREAM_1 | kind::STREAM_2 | kind::STREAM_3 | kind::STREAM_4 | kind::STREAM_5 => {
                Position::Stream(Box::new(StreamCursor::new(kind, input.count()?)))
            }
            _ => {
                let (shape, layout) = form(input, dialect, kind)?;
                let left = if matches!(layout, Layout::One(_)) { 1 } else { input.count()? };
                Position::Rows(Rows { shape, layout, left, packed: None, dumped_at_ms })
            }
        };
        Ok(Start::Collection(Self { position, losses: BTreeSet::new() }))
    }

    /// What the first item is added to.
    pub(crate) fn empty_value(&self) -> Value {
        match &self.position {
            Position::Stream(_) => Value::Stream(Stream::default()),
            Position::Rows(rows) => match rows.shape {
                Shape::List => Value::List(Vec::new()),
                Shape::Set => Value::Set(Vec::new()),
                Shape::SortedSet { .. } => Value::SortedSet(Vec::new()),
                Shape::Hash(_) => Value::hash(Vec::new()),
            },
        }
    }

    /// The next item. After `None` the input is behind the value, and the cursor is used up.
    pub(crate) fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Item>, Error> {
        match &mut self.position {
            Position::Rows(rows) => rows.next(input),
            Position::Stream(stream) => stream.next(input, &mut self.losses),
        }
    }

    /// What the collection has had so far that no item says.
    pub(crate) fn take_losses(&mut self) -> BTreeSet<Unsupported> {
        std::mem::take(&mut self.losses)
    }
}

/// The form of a type's rows. Reads what comes before their number.
fn form(
    input: &mut Input<impl Read>,
    dialect: Dialect,
    kind: u8,
) -> Result<(Shape, Layout), Error> {
    let (hash, text) = (Shape::Hash(Expiry::Nowhere), Shape::SortedSet { is_binary: false });
    let (listpack, ziplist) = (Layout::One(Packing::Listpack), Layout::One(Packing::Ziplist));
    Ok(match kind {
        kind::LIST => (Shape::List, Layout::Plain),
        kind::LIST_ZIPLIST => (Shape::List, ziplist),
        kind::LIST_QUICKLIST_1 => (Shape::List, Layout::Quicklist1),
        kind::LIST_QUICKLIST_2 => (Shape::List, Layout::Quicklist2),
        kind::SET => (Shape::Set, Layout::Plain),
        kind::SET_INTSET => (Shape::Set, Layout::One(Packing::Intset)),
        kind::SET_LISTPACK => (Shape::Set, listpack),
        kind::SORTED_SET => (Shape::SortedSet { is_binary: true }, Layout::Plain),
        kind::SORTED_SET_TEXT => (text, Layout::Plain),
        kind::SORTED_SET_ZIPLIST => (text, ziplist),
        kind::SORTED_SET_LISTPACK => (text, listpack),
        kind::HASH => (hash, Layout::Plain),
        kind::HASH_ZIPMAP => (hash, Layout::One(Packing::Zipmap)),
        kind::HASH_ZIPLIST => (hash, ziplist),
        kind::HASH_LISTPACK => (hash, listpack),
        kind::VALKEY_HASH_EXPIRING if dialect == Dialect::Valkey => {
            (Shape::Hash(Expiry::Behind), Layout::Plain)
        }
        kind::HASH_EXPIRING_1 => (Shape::Hash(Expiry::Before { base_ms: 0 }), Layout::Plain),
        kind::HASH_EXPIRING_2 => {
            let base_ms = input.time_ms()?.cast_unsigned().saturating_sub(1);
            (Shape::Hash(Expiry::Before { base_ms }), Layout::Plain)
        }
        kind::HASH_LISTPACK_EXPIRING_1 => (Shape::Hash(Expiry::Behind), listpack),
        kind::HASH_LISTPACK_EXPIRING_2 => {
            let _earliest = input.time_ms()?;
            (Shape::Hash(Expiry::Behind), listpack)
        }
        _ => return Err(Error::Unsupported(Unsupported::Type(kind))),
    })
}

impl Rows {
    fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Item>, Error> {
        loop {
            match self.row(input)? {
                // The server had not yet removed it.
                Some(Item::Field(_, _, Some(at @ 1..))) if at <= self.dumped_at_ms => {}
                item => return Ok(item),
            }
        }
    }

    fn row(&mut self, input: &mut Input<impl Read>) -> Result<Option<Item>, Error> {
        loop {
            if let Some(packed) = &mut self.packed
                && !packed.is_done()?
            {
                return packed_row(packed, self.shape).map(Some);
            }
            let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
            self.left = left;
            let packing = match self.layout {
                Layout::Plain => return plain_row(input, self.shape).map(Some),
                Layout::One(packing) => packing,
                Layout::Quicklist1 => Packing::Ziplist,
                Layout::Quicklist2 => match input.number()? {
                    NODE_PLAIN => return plain_row(input, self.shape).map(Some),
                    NODE_PACKED => Packing::Listpack,
                    _ => return Err(Error::Malformed("a node of a list has an unknown encoding")),
                },
            };
            self.packed = Some(Packed::new(packing, input.string()?)?);
        }
    }
}

fn plain_row(input: &mut Input<impl Read>, shape: Shape) -> Result<Item, Error> {
    Ok(match shape {
        Shape::List | Shape::Set => Item::Element(input.string()?),
        Shape::SortedSet { is_binary: true } => {
            scored(input.string()?, f64::from_le_bytes(input.array()?))?
        }
        Shape::SortedSet { is_binary: false } => {
            let member = input.string()?;
            let score = match input.byte()? {
                253 => f64::NAN,
                254 => f64::INFINITY,
                255 => f64::NEG_INFINITY,
                len => parse_score(&input.bytes(len.into())?),
            };
            scored(member, score)?
        }
        Shape::Hash(Expiry::Nowhere) => Item::Field(input.string()?, input.string()?, None),
        Shape::Hash(Expiry::Before { base_ms }) => {
            let distance = input.number()?;
            let expires_at_ms = if distance == 0 { 0 } else { base_ms.saturating_add(distance) };
            Item::Field(input.string()?, input.string()?, Some(expires_at_ms))
        }
        Shape::Hash(Expiry::Behind) => {
            let (field, value) = (input.string()?, input.string()?);
            Item::Field(field, value, Some(input.time_ms()?.max(0).cast_unsigned()))
        }
    })
}

fn packed_row(packed: &mut Packed, shape: Shape) -> Result<Item, Error> {
    let first = packed.string()?;
    Ok(match shape {
        Shape::List | Shape::Set => Item::Element(first),
        Shape::SortedSet { .. } => match packed.element()? {
            Element::Integer(score) => Item::Scored(first, score as f64),
            Element::Bytes(text) => scored(first, parse_score(text))?,
        },
        Shape::Hash(Expiry::Nowhere) => Item::Field(first, packed.string()?, None),
        Shape::Hash(_) => {
            Item::Field(first, packed.string()?, Some(packed.integer()?.max(0).cast_unsigned()))
        }
    })
}

/// NaN if the text is no number.
fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

fn scored(member: Vec<u8>, score: f64) -> Result<Item, Error> {
    match score.is_nan() {
        true => Err(Error::Malformed("a score is not a number")),
        false => Ok(Item::Scored(member, score)),
    }
}
