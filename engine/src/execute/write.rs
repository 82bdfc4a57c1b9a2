//! What writes do to a store and what they answer. A function of the log and of nothing else:
//! where the bytes of a value are decides when a command is applied, never what it does.

use crate::Reply;
use crate::command::decimal::{Decimal, NOT_FINITE, ROUNDS};
use crate::command::encoding::{Op, TIMED, expire, getex, set};
use crate::command::{NOT_A_FLOAT, NOT_AN_INTEGER, TOO_LONG, VALUE_BYTES_MAX, parse_integer};
use crate::execute::bits;
use crate::execute::keys::Keys;
use crate::execute::log_command::LogCommand;
use crate::execute::values::{Values, not_there, unknown_here};
use crate::planted::{Bug, planted};
use crate::store::{Bucket, Item, Key, SMALL_VALUE_BYTES, Value};
use crate::values::located::Located;

/// Executes a command on one bucket. The bytes that it needs are in memory.
pub(super) fn execute(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
) -> Reply {
    bucket.sweep_some(command.clock);
    for key in command.view.keys() {
        bucket.remove_if_expired(key, command.clock);
    }
    execute_on(bucket, values, command)
}

/// The same on any keys, of which those of the command are not dead.
pub(super) fn execute_on(
    bucket: &mut impl Keys,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
) -> Reply {
    Write { bucket, values, command }.execute()
}

/// One write on a bucket whose dead items among the command's keys are gone.
struct Write<'a, 'b, K> {
    bucket: &'a mut K,
    values: &'a mut Values<'b>,
    command: LogCommand<'a>,
}

impl<K: Keys> Write<'_, '_, K> {
    fn execute(mut self) -> Reply {
        let LogCommand { view, index, .. } = self.command;
        match view.op {
            Op::Set => self.set(),
            Op::MSet => self.mset(),
            Op::Append => self.append(),
            Op::IncrBy | Op::NewClient => self.incr_by(),
            Op::SetRange => self.set_range(),
            Op::BitField => self.bit_field(),
            Op::Del if planted(Bug::UnaskedDeleteSkipped) && !self.command.needs_reply => Reply::OK,
            Op::Del => Reply::count(view.keys().filter(|key| self.remove(key)).count()),
            Op::GetDel => {
                let reply = self.old(view.key());
                self.remove(view.key());
                reply
            }
            Op::Expire => self.expire(),
            Op::Persist => {
                let cleared = self.bucket.update(view.key(), |item| {
                    let had = item.expires_at != 0;
                    if had {
                        (item.expires_at, item.version) = (0, index);
                    }
                    had
                });
                Reply::Integer(i64::from(cleared == Some(true)))
            }
            Op::GetEx if view.flags & getex::KEEP != 0 => self.old(view.key()),
            Op::GetEx => self.get_ex(),
            Op::MSetNx => {
                if view.keys().any(|key| self.get(key).is_some()) {
                    return Reply::Integer(0);
                }
                self.mset();
                Reply::Integer(1)
            }
            Op::IncrByFloat => self.incr_by_float(),
            Op::Get
            | Op::StrLen
            | Op::Exists
            | Op::MGet
            | Op::GetRange
            | Op::Ttl
            | Op::Type
            | Op::Scan
            | Op::Keys
            | Op::Size
            | Op::RandomKey
            | Op::Unchanged
            | Op::Reads
            | Op::Fetch
            | Op::Recall
            | Op::Wait
            | Op::Holders
            | Op::BitFieldRead
            | Op::BitCount
            | Op::BitPos
            | Op::Dump
            | Op::Describe
            | Op::Version => Reply::error("ERR a read stands in the log"),
            Op::Clock
            | Op::Time
            | Op::Check
            | Op::Flush
            | Op::Exec
            | Op::Writes
            | Op::Apply
            | Op::Prepare
            | Op::Decide
            | Op::Finish
            | Op::Forget
            | Op::Rename
            | Op::Copy
            | Op::Bitwise
            | Op::Lcs
            | Op::Script => Reply::error("ERR not a command on one bucket"),
        }
    }

    fn get(&self, key: &[u8]) -> Option<&Item> {
        self.bucket.get(key, self.command.clock)
    }

    /// The value that a key has, as an answer; if no client asked, anything.
    fn old(&mut self, key: &[u8]) -> Reply {
        match self.bucket.get(key, self.command.clock) {
            Some(item) if self.command.needs_reply => {
                self.values.reply(item).unwrap_or_else(|_| not_there())
            }
            _ => Reply::Null,
        }
    }

    /// Puts argument `arg` of the command as the value of `key`.
    fn put(&mut self, key: &[u8], arg: usize, (start, end): (usize, usize), expires_at: u64) {
        let LogCommand { payload, location, index, .. } = self.command;
        let len = end - start;
        let in_log = location.filter(|_| len > SMALL_VALUE_BYTES && arg <= Located::ARG_MAX);
        let value = if let Some(location) = in_log {
            let len = u32::try_from(len).expect("values are bounded");
            Value::Log(Located { location, len, arg: arg as u16 })
        } else {
            Value::Memory(payload.bytes()[start..end].to_vec())
        };
        let checksum = payload.checksum();
        let item = Item { key: Key::new(key), value, version: index, expires_at, checksum };
        let old = self.bucket.insert(item);
        match (in_log, old.as_ref().and_then(|old| old.value.located())) {
            (Some(new), Some(old)) => self.values.cache.replace(old.location, new, payload),
            _ => self.values.forget(old.as_ref()),
        }
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        let old = self.bucket.remove(key);
        self.values.forget(old.as_ref());
        old.is_some()
    }

    /// Puts bytes that the command computed as the value of `key`.
    fn put_computed(&mut self, key: &[u8], bytes: Vec<u8>) {
        let LogCommand { payload, index, .. } = self.command;
        let (checksum, expires_at) =
            self.get(key).map_or((0, 0), |old| (old.checksum, old.expires_at));
        let checksum = crc32c::crc32c_append(checksum, &payload.checksum().to_le_bytes());
        let value = Value::Memory(bytes);
        let item = Item { key: Key::new(key), value, version: index, expires_at, checksum };
        let old = self.bucket.insert(item);
        self.values.forget(old.as_ref());
    }

    /// Changes a value that is in memory where it is.
    fn change(&mut self, key: &[u8], change: impl FnOnce(&mut Vec<u8>)) {
        let LogCommand { payload, index, .. } = self.command;
        self.bucket.update(key, |item| {
            if let Value::Memory(bytes) = &mut item.value {
                change(bytes);
            }
            item.version = index;
            item.checksum = crc32c::crc32c_append(item.checksum, &payload.checksum().to_le_bytes());
        });
    }

    /// As [`Write::put_computed`] for a value whose bytes cannot be computed here.
    fn put_missing(&mut self, key: &[u8], len: usize) {
        let LogCommand { payload, index, .. } = self.command;
        self.bucket.update(key, |item| {
            item.value = Value::Missing(u32::try_from(len).expect("values are bounded"));
            item.version = index;
            item.checksum = crc32c::crc32c_append(item.checksum, &payload.checksum().to_le_bytes());
        });
    }

    fn set(&mut self) -> Reply {
        let LogCommand { view, .. } = self.command;
        let (key, has) = (view.key(), |flag| view.flags & flag != 0);
        // A plain SET needs no look at what was there.
        let old = if view.flags & !TIMED == 0 { None } else { self.get(key) };
        let refused = (has(set::NX) && old.is_some()) || (has(set::XX) && old.is_none());
        let kept = if has(set::KEEP_TTL) { old.map_or(0, |old| old.expires_at) } else { 0 };
        let reply = match () {
            () if has(set::GET) => self.old(key),
            () if has(set::COUNT) => Reply::Integer(i64::from(!refused)),
            () if refused && has(set::BUSY) => {
                Reply::error("BUSYKEY Target key name already exists.")
            }
            () if refused => Reply::Null,
            () => Reply::OK,
        };
        if !refused {
            match self.expiry() {
                _ if view.expires_at == 0 => self.put(key, 1, view.range(1), kept),
                Some(at) => self.put(key, 1, view.range(1), at),
                None => drop(self.remove(key)),
            }
        }
        reply
    }

    /// The expiry that the command gives its key, or `None` if that time has passed.
    fn expiry(&self) -> Option<u64> {
        let LogCommand { view, clock, .. } = self.command;
        match view.time_to_live().filter(|_| clock.ahead.is_some()) {
            Some(ms) => clock.expiry_in(ms),
            None => clock.expiry_at(view.expires_at),
        }
    }

    fn mset(&mut self) -> Reply {
        let LogCommand { view, payload, .. } = self.command;
        let mut ranges = view.ranges().enumerate();
        while let (Some((_, (start, end))), Some((arg, value))) = (ranges.next(), ranges.next()) {
            self.put(&payload.bytes()[start..end], arg, value, 0);
        }
        Reply::OK
    }

    fn append(&mut self) -> Reply {
        let LogCommand { view, .. } = self.command;
        let (key, suffix) = (view.key(), view.arg(1));
        let Some(old) = self.bucket.get(key, self.command.clock) else {
            self.put(key, 1, view.range(1), 0);
            return Reply::count(suffix.len());
        };
        let len = old.value.len() + suffix.len();
        if len > VALUE_BYTES_MAX {
            return Reply::error(TOO_LONG);
        }
        if matches!(old.value, Value::Memory(_)) {
            self.change(key, |value| value.extend_from_slice(suffix));
        } else if old.value.is_missing() {
            self.put_missing(key, len);
        } else {
            let mut bytes = self.values.copy(old, len);
            bytes.extend_from_slice(suffix);
            self.put_computed(key, bytes);
        }
        Reply::count(len)
    }

    fn incr_by(&mut self) -> Reply {
        let LogCommand { view, .. } = self.command;
        let (key, delta) = (view.key(), view.number(1));
        let number = match self.get(key).map(|old| &old.value) {
            None => Some(0),
            Some(Value::Memory(bytes)) => parse_integer(bytes),
            // Too long for a number.
            Some(Value::Log(_) | Value::Missing(_)) => None,
        };
        let Some(number) = number else { return Reply::error(NOT_AN_INTEGER) };
        let Some(sum) = number.checked_add(delta) else {
            return Reply::error("ERR increment or decrement would overflow");
        };
        self.put_computed(key, sum.to_string().into_bytes());
        Reply::Integer(sum)
    }

    fn incr_by_float(&mut self) -> Reply {
        let LogCommand { view, .. } = self.command;
        let parse = if view.flags & ROUNDS == 0 { Decimal::parse } else { Decimal::parse_rounded };
        let (key, by) = (view.key(), parse(view.arg(1)));
        let number = match self.get(key).map(|old| &old.value) {
            None => Some(Decimal::ZERO),
            // Replicas have longer ones in memory or not, and must all say the same.
            Some(value) if value.len() > SMALL_VALUE_BYTES => None,
            Some(Value::Memory(bytes)) => parse(bytes),
            Some(Value::Log(_) | Value::Missing(_)) => None,
        };
        let (Some(number), Some(by)) = (number, by) else { return Reply::error(NOT_A_FLOAT) };
        let Some(sum) = number.add(by) else {
            return Reply::error(NOT_FINITE);
        };
        let text = sum.to_text().into_bytes();
        self.put_computed(key, text.clone());
        Reply::Bulk(text)
    }

    fn get_ex(&mut self) -> Reply {
        let LogCommand { view, index, .. } = self.command;
        let (key, persist) = (view.key(), view.flags & getex::PERSIST != 0);
        let reply = self.old(key);
        let at = if persist { Some(0) } else { self.expiry() };
        match at {
            Some(at) => {
                self.bucket.update(key, |item| {
                    if item.expires_at != at {
                        (item.expires_at, item.version) = (at, index);
                    }
                });
            }
            None => drop(self.remove(key)),
        }
        reply
    }

    fn set_range(&mut self) -> Reply {
        let LogCommand { view, .. } = self.command;
        let (key, bytes) = (view.key(), view.arg(2));
        let old = self.bucket.get(key, self.command.clock);
        let len = old.map_or(0, |old| old.value.len());
        if bytes.is_empty() {
            return Reply::count(len);
        }
        let start = usize::try_from(view.number(1)).ok();
        let Some(range) = start.and_then(|start| Some(start..start.checked_add(bytes.len())?))
        else {
            return Reply::error("ERR offset is out of range");
        };
        if range.end > VALUE_BYTES_MAX {
            return Reply::error(TOO_LONG);
        }
        let len = len.max(range.end);
        self.edit(key, len, |value| value[range].copy_from_slice(bytes));
        Reply::count(len)
    }

    /// Whatever the bits are, the key gets a new version: a replica may not know them.
    fn bit_field(&mut self) -> Reply {
        let LogCommand { view, clock, .. } = self.command;
        let (key, end) = (view.key(), view.written_end());
        let read = |value: &[u8]| bits::read_fields(&view, value);
        match self.bucket.get(key, clock) {
            None if end == 0 => read(&[]),
            Some(old) if end == 0 => self.values.derive(old, read).unwrap_or_else(|_| not_there()),
            old => {
                let len = old.map_or(0, |old| old.value.len()).max(end);
                let mut reply = None;
                self.edit(key, len, |value| reply = Some(bits::write_fields(&view, value)));
                reply.unwrap_or_else(unknown_here)
            }
        }
    }

    /// Fills a value up to `len` with zeros, and changes it if this replica knows its bytes.
    fn edit(&mut self, key: &[u8], len: usize, change: impl FnOnce(&mut [u8])) {
        let change = |value: &mut Vec<u8>| {
            value.resize(len, 0);
            change(value);
        };
        let mut value = match self.bucket.get(key, self.command.clock) {
            Some(old) if old.value.is_missing() => return self.put_missing(key, len),
            Some(Item { value: Value::Memory(_), .. }) => return self.change(key, change),
            Some(old) => self.values.copy(old, len),
            None => Vec::with_capacity(len),
        };
        change(&mut value);
        self.put_computed(key, value);
    }

    fn expire(&mut self) -> Reply {
        let LogCommand { view, index, .. } = self.command;
        let (key, at, has) = (view.key(), self.expiry(), |flag| view.flags & flag != 0);
        let Some(old) = self.get(key) else { return Reply::Integer(0) };
        // One is a time to live, the other one a Unix time, perhaps: so what is left is compared.
        let left = |expires_at| self.command.clock.left(expires_at);
        let (current, new) = (old.expires_at, at.map_or(0, left));
        let refused = (has(expire::NX) && current != 0)
            || (has(expire::XX) && current == 0)
            || (has(expire::GT) && (current == 0 || new <= left(current)))
            || (has(expire::LT) && current != 0 && new >= left(current));
        if refused {
            return Reply::Integer(0);
        }
        match at {
            Some(at) => {
                self.bucket.update(key, |item| (item.expires_at, item.version) = (at, index));
            }
            None => drop(self.remove(key)),
        }
        Reply::Integer(1)
    }
}
