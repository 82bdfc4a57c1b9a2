//! Random commands, most of them right.

use fastrand::Rng;

use super::wire::Call;

/// Each command with options, of which a call gets up to three in any order. `a|b` is one of two
/// words; [`Generator::word`] explains those with `$`.
const FORMS: &[(&str, &[&str])] = &[
    ("GET|STRLEN|TYPE|DUMP $key", &[]),
    ("SET|PUT $key $value", &[]),
    ("SET $key $value", &["NX|XX|GET|KEEPTTL", "NX|XX|GET", "EX $s", "PX $ms", "EXAT $at"]),
    ("SET $key $value", &["PXAT $atms", "GET"]),
    ("APPEND|GETSET|SETNX $key $value", &[]),
    ("SETEX $key $s $value", &[]),
    ("PSETEX $key $ms $value", &[]),
    ("GETDEL|PERSIST $key", &[]),
    ("GETEX $key", &["EX $s", "PX $ms", "EXAT $at", "PXAT $atms", "PERSIST"]),
    ("INCR|DECR $key", &[]),
    ("INCRBY|DECRBY $key $number", &[]),
    ("INCRBYFLOAT $key 0.5|-2.25|3|1e3|.125|+1.0|-0|2.5E-1|+inf|nan", &[]),
    ("GETRANGE|SUBSTR $key $index $index", &[]),
    ("SETRANGE $key $offset $value", &[]),
    ("MGET|EXISTS|TOUCH|DEL|UNLINK $key", &["$key"]),
    ("MSET|MSETNX $key $value", &["$key $value"]),
    ("EXPIRE $key $s", &["NX|XX|GT|LT"]),
    ("PEXPIRE $key $ms", &["NX|XX|GT|LT"]),
    ("EXPIREAT $key $at", &["NX|XX|GT|LT"]),
    ("PEXPIREAT $key $atms", &["NX|XX|GT|LT"]),
    ("TTL|PTTL|EXPIRETIME|PEXPIRETIME $key", &[]),
    ("SETBIT $key $offset 0|1", &[]),
    ("GETBIT $key $offset", &[]),
    ("BITCOUNT $key", &["$index $index"]),
    ("BITCOUNT $key $index $index BIT|BYTE", &[]),
    ("BITPOS $key 0|1", &["$index"]),
    ("BITPOS $key 0|1 $index $index BIT|BYTE", &[]),
    ("BITFIELD $key", &["GET $type $field", "SET|INCRBY $type $field $number"]),
    ("BITFIELD $key OVERFLOW WRAP|SAT|FAIL", &["SET|INCRBY $type $field $number"]),
    ("BITFIELD_RO $key", &["GET $type $field", "GET $type $field", "SET u8 0 1", "OVERFLOW SAT"]),
    ("BITOP AND|OR|XOR|NOT $key $key", &["$key"]),
    ("RENAME|RENAMENX $key $key", &[]),
    ("COPY $key $key", &["REPLACE", "DB 0|0|1"]),
    ("LCS $key $key", &["LEN|IDX|IDX", "IDX WITHMATCHLEN", "MINMATCHLEN 1|2|4"]),
    ("RESTORE $key 0|$ms $payload", &["REPLACE", "REPLACE", "IDLETIME 7", "FREQ 0|255|256"]),
    ("RESTORE $key $atms $payload ABSTTL", &["REPLACE"]),
    ("OBJECT ENCODING|ENCODING|ENCODING|REFCOUNT|IDLETIME|FREQ $key", &[]),
    ("MEMORY USAGE $key", &["SAMPLES 0|5"]),
];

/// Scripts on two keys, with a value and a time to live in milliseconds.
const SCRIPTS: &[&str] = &[
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
    "return {redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]), redis.call('GET', KEYS[2])}",
    "local old = redis.call('MGET', KEYS[1], KEYS[2]) \
     redis.call('MSET', KEYS[1], old[2] or ARGV[1], KEYS[2], old[1] or #ARGV[1] / 4) return old",
    "local n = redis.pcall('INCRBY', KEYS[1], #ARGV[1]) \
     if type(n) == 'number' then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return n",
    "redis.setresp(3) return {redis.call('GET', KEYS[1]) == nil, {double = #ARGV[1] / 8}}",
    "return {#ARGV[1] / -3, true, false, redis.status_reply('FINE'), {map = {a = 1}}, nil, 1}",
    "redis.call('APPEND', KEYS[1], redis.sha1hex(ARGV[1])) return redis.error_reply('MINE no')",
    "local text = cjson.encode({ARGV[1], #ARGV[1] / 7}) return {text, cjson.decode(text)[1]}",
    "redis.call('SET', KEYS[1], 2^(#ARGV[1] % 53)) return bit.tobit(#ARGV[1] * 2^50 + 77)",
    "return {bit.tohex(bit.rol(#ARGV[1], 29)), struct.pack('>I2<i4s', #ARGV[1], -2, KEYS[1])}",
];

/// What replaces an argument or is added. None is a short time to live, which would end during the
/// test, nor an offset between the limits of both servers.
const JUNK: &[&str] = &[
    "",
    "x",
    "0",
    "-1",
    "1.5",
    " 1",
    "+1",
    "01",
    "nx",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775808",
];

/// Unix time in seconds from which all expiries lie that are given as one. The others end before.
pub(crate) const ABSOLUTE_FROM: i64 = 8_000_000_000;
/// Times to live are multiples of so many seconds, so that the time the test takes decides nothing.
pub(crate) const TTL_STEP_SECONDS: i64 = 1000;

pub(crate) struct Generator {
    pub(crate) rng: Rng,
    keys: &'static [&'static str],
    /// For `RESTORE`.
    payloads: Vec<Vec<u8>>,
}

impl Generator {
    pub(crate) fn new(seed: u64, keys: &'static [&'static str], payloads: &[Vec<u8>]) -> Self {
        Self { rng: Rng::with_seed(seed), keys, payloads: payloads.to_vec() }
    }

    /// Any command; one in eight has an argument wrong, missing or too many.
    pub(crate) fn call(&mut self) -> Call {
        let (head, options) = self.pick(FORMS);
        let mut call = self.fill(head);
        for _ in 0..if options.is_empty() { 0 } else { self.pick(&[0, 1, 1, 1, 2, 3]) } {
            let option = self.pick(options);
            call.extend(self.fill(option));
        }
        let (at, junk) = (self.rng.usize(1..call.len()), Vec::from(self.pick(JUNK)));
        match self.rng.u8(..32) {
            0 | 1 => call[at] = junk,
            2 => drop(call.remove(at)),
            3 => call.push(junk),
            _ => {}
        }
        call
    }

    /// An `EVAL` of one of [`SCRIPTS`].
    pub(crate) fn script(&mut self) -> Call {
        let head = vec![b"EVAL".to_vec(), self.pick(SCRIPTS).into()];
        [head, self.fill("2 $key $key $value $ms")].concat()
    }

    /// The words of a form.
    pub(crate) fn fill(&mut self, form: &str) -> Call {
        form.split(' ').map(|word| self.word(word)).collect()
    }

    fn word(&mut self, choices: &str) -> Vec<u8> {
        let text = match self.pick(&choices.split('|').collect::<Vec<_>>()) {
            "$key" => self.pick(self.keys).to_owned(),
            "$value" => return self.value(),
            "$payload" => return self.payloads[self.rng.usize(..self.payloads.len())].clone(),
            "$number" => self.number().to_string(),
            "$index" => {
                let reach = self.pick(&[3, 12, 100, 900]);
                self.rng.i32(-reach..=reach).to_string()
            }
            "$offset" => {
                let reach = self.pick(&[8, 70, 900]);
                self.rng.u32(..reach).to_string()
            }
            "$field" => format!("{}{}", self.pick(&["", "", "#"]), self.rng.u8(..20)),
            "$type" => {
                let any = self.rng.u8(1..=64);
                format!("{}{}", self.pick(&['i', 'u']), self.pick(&[1, 8, 63, 64, any, any]))
            }
            "$s" => self.seconds().to_string(),
            "$ms" => (self.seconds() * 1000).to_string(),
            // Some have passed.
            "$at" | "$atms" if self.rng.u8(..8) == 0 => "1000".to_owned(),
            "$at" => (ABSOLUTE_FROM + self.seconds()).to_string(),
            "$atms" => {
                ((ABSOLUTE_FROM + self.seconds()) * 1000 + self.rng.i64(0..1000)).to_string()
            }
            word if self.rng.u8(..8) == 0 => word.to_ascii_lowercase(),
            word => word.to_owned(),
        };
        text.into_bytes()
    }

    /// Values of up to 64 bytes are kept in the index, longer ones in the log.
    pub(crate) fn value(&mut self) -> Vec<u8> {
        let reach = self.pick(&[4, 12, 50, 200]);
        let len = self.rng.usize(..reach);
        match self.rng.u8(..6) {
            0 | 1 => self.number().to_string().into_bytes(),
            2 => vec![self.pick(&[0, 0xFF]); len],
            3 => (0..len).map(|_| self.rng.u8(..)).collect(),
            _ => (0..len).map(|_| self.pick(b"ghk")).collect(),
        }
    }

    /// Often next to a power of two, where something overflows.
    fn number(&mut self) -> i64 {
        let (near, power) = (self.rng.i64(-2..=2), 1i64 << self.rng.u32(..63));
        let any = self.rng.i64(-300..300);
        self.pick(&[0, any, any, any, power, -power, i64::MAX, i64::MIN]).saturating_add(near)
    }

    fn seconds(&mut self) -> i64 {
        self.rng.i64(1..1_000_000) * TTL_STEP_SECONDS
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }
}
