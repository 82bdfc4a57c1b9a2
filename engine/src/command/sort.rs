//! The options `BY` and `GET` of `SORT`, which share one argument of the encoded command.
//!
//! Each is a byte for its kind. A pattern follows that with its length as a u32, and its bytes.

use crate::Database;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::sort::PATTERNS;
use crate::command::selection::stored_key;
use crate::command::{Command, KEY_BYTES_MAX};

const NULL: u8 = 0;
const ELEMENT: u8 = 1;
const GET: u8 = 2;
const BY: u8 = 3;

/// A value that `SORT` finds for each element.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Column<'a> {
    /// `GET` without a `*`.
    Null,
    /// `GET #`.
    Element,
    Get(Pattern<'a>),
    /// The weight, which is no part of the result.
    By(Pattern<'a>),
}

/// `before*after` or `before*after->field`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pattern<'a> {
    text: &'a [u8],
    before: &'a [u8],
    after: &'a [u8],
    /// With one, the keys are hashes; otherwise strings.
    pub(crate) field: Option<&'a [u8]>,
}

impl<'a> Pattern<'a> {
    /// `None` if it has no `*`.
    pub(super) fn parse(text: &'a [u8]) -> Option<Self> {
        // Redis looks for the markers only up to the first zero byte.
        let searched = text.split(|&byte| byte == 0).next()?;
        let star = searched.iter().position(|&byte| byte == b'*')?;
        let arrow = searched[star..].windows(3).position(|it| it.starts_with(b"->"));
        let end = arrow.map_or(text.len(), |at| star + at);
        let field = arrow.map(|_| &text[end + 2..]);
        Some(Self { text, before: &text[..star], after: &text[star + 1..end], field })
    }

    /// The stored key for an element; `None` if no key of the database can have that name.
    pub(crate) fn key(self, database: Database, element: &[u8]) -> Option<Vec<u8>> {
        let fits = self.before.len() + element.len() + self.after.len() <= KEY_BYTES_MAX;
        let name = fits.then(|| [self.before, element, self.after].concat())?;
        Some(stored_key(database, &name).ok()?.into_owned())
    }
}

impl<'a> Column<'a> {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let (kind, pattern) = match self {
            Self::Null => return out.push(NULL),
            Self::Element => return out.push(ELEMENT),
            Self::Get(pattern) => (GET, pattern),
            Self::By(pattern) => (BY, pattern),
        };
        out.push(kind);
        out.extend((pattern.text.len() as u32).to_le_bytes());
        out.extend(pattern.text);
    }

    /// Stops at one that is malformed.
    pub(crate) fn decode_all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let column = match *bytes.split_off_first()? {
                NULL => return Some(Self::Null),
                ELEMENT => return Some(Self::Element),
                GET => Self::Get,
                _ => Self::By,
            };
            let len = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
            Pattern::parse(bytes.split_off(..len as usize)?).map(column)
        })
    }
}

impl CommandView<'_> {
    /// Whether it is a `SORT` whose patterns name other keys.
    pub(crate) const fn has_key_patterns(&self) -> bool {
        matches!(self.op, Op::Sort | Op::SortRo) && self.flags & PATTERNS != 0
    }
}

impl Command {
    /// For a `SORT` whose patterns name other keys, the first option that has one: `BY` or `GET`.
    /// [`Command::keys`] lacks those keys.
    pub fn key_pattern_option(&self) -> Option<&'static str> {
        let view = Some(self.view()).filter(CommandView::has_key_patterns)?;
        Column::decode_all(view.arg(2)).find_map(|column| match column {
            Column::By(_) => Some("BY"),
            Column::Get(_) => Some("GET"),
            Column::Null | Column::Element => None,
        })
    }
}
