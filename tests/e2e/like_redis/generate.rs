//! Random commands, most of them right.

use fastrand::Rng;

use super::forms::{THEMES, Theme};
use super::wire::Call;

/// Keys of one bucket, and keys of all shards.
const KEYS: [&[&str]; 3] = [
    &["{a}1", "{a}2", "{a}3", "{a}4"],
    &["a", "b", "c", "d"],
    &["{a}1", "{a}2", "b", "c", "d", "e", "f"],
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
    theme: &'static Theme,
    /// The index of the family whose keys `$key` prefers, and the key for `$same`.
    family: usize,
    same: &'static str,
    /// How many different members there are. A few meet often, many fill several leaves of a tree.
    members: u32,
    /// Whether all members are numbers, which `SORT` needs.
    is_numeric: bool,
    /// The milliseconds of the latest id of a stream.
    latest_id: u64,
    /// For `RESTORE`.
    payloads: Vec<Vec<u8>>,
}

impl Generator {
    pub(crate) fn new(seed: u64, payloads: &[Vec<u8>]) -> Self {
        let mut rng = Rng::with_seed(seed);
        Self {
            keys: KEYS[seed as usize % KEYS.len()],
            theme: &THEMES[seed as usize % THEMES.len()],
            family: 0,
            same: "",
            members: [4, 8, 8, 30, 400][rng.usize(..5)],
            is_numeric: rng.u8(..3) == 0,
            latest_id: 0,
            payloads: payloads.to_vec(),
            rng,
        }
    }

    /// As [`Self::new`], with one of other themes.
    pub(crate) fn among(themes: &'static [Theme], seed: u64, payloads: &[Vec<u8>]) -> Self {
        Self { theme: &themes[seed as usize % themes.len()], ..Self::new(seed, payloads) }
    }

    /// The same with other keys and another theme.
    pub(crate) fn on(self, keys: &'static [&'static str], theme: &'static Theme) -> Self {
        Self { keys, theme, ..self }
    }

    /// Commands that add to a key, after its deletion if `is_anew`.
    pub(crate) fn content(&mut self, is_anew: bool) -> Vec<Call> {
        self.family = self.rng.usize(..self.theme.families.len());
        self.same = self.own_key();
        let mut calls = if is_anew { vec![self.fill("DEL $same")] } else { Vec::new() };
        for (head, element) in self.theme.families[self.family].fills {
            let mut call = self.fill(head);
            for _ in 0..if element.is_empty() { 0 } else { self.rng.u32(1..=self.members) } {
                call.extend(self.fill(element));
            }
            calls.push(call);
        }
        calls
    }

    /// Any command; one in eight has an argument wrong, missing or too many.
    pub(crate) fn call(&mut self) -> Call {
        self.family = self.rng.usize(..self.theme.families.len());
        let forms = match self.rng.u8(..5) {
            0 => self.pick(self.theme.guests),
            _ => self.theme.families[self.family].forms,
        };
        let (head, options) = self.pick(forms);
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
        // Valkey executes this form, so it aborts a transaction of which Redis executes the rest.
        if call.len() == 3 && call[0].eq_ignore_ascii_case(b"bitcount") {
            call.push(b"-1".into());
        }
        call
    }

    /// An `EVAL` of one of the theme's scripts.
    pub(crate) fn script(&mut self) -> Call {
        let head = vec![b"EVAL".to_vec(), self.pick(self.theme.scripts).into()];
        [head, self.fill("2 $key $key $value $ms")].concat()
    }

    /// The words of a form.
    pub(crate) fn fill(&mut self, form: &str) -> Call {
        form.split(' ').flat_map(|choices| self.words(choices)).collect()
    }

    fn words(&mut self, choices: &str) -> Call {
        let form = match self.pick(&choices.split('|').collect::<Vec<_>>()) {
            "$keys" => self.pick(&["1 $key", "2 $key $key", "2 $key $any", "3 $key $key $any"]),
            "$center" => self.pick(&["FROMMEMBER $member", "FROMLONLAT $place"]),
            "$shape" => self.pick(&["BYRADIUS $length $unit", "BYBOX $length $length $unit"]),
            "$unit" => "M|KM|KM|FT|MI",
            "$length" => "0|-1|30|150|150.5|900|7000|30000|400000",
            "$count" => "-1|0|1|1|2|2|3|5",
            "$group" => "g|g|g|h",
            "$consumer" => "ann|bob|",
            "$fields" => self.pick(&[
                "FIELDS 1 $member",
                "FIELDS 2 $member $member",
                "FIELDS 4 $member $member $member $member",
            ]),
            "$pairs" => {
                self.pick(&["FIELDS 1 $member $value", "FIELDS 2 $member 7 $member $value"])
            }
            "$expiry" => self.pick(&["EX $s", "PX $ms", "EXAT $at", "PXAT $atms"]),
            "$ids" => self.pick(&["IDS 1 $id", "IDS 2 $id $id", "IDS 4 $id $id $id $id"]),
            "$references" => "KEEPREF|DELREF|DELREF|ACKED|ACKED|ACKED",
            // The digests are those of the empty string and of 12.
            "$condition" => self.pick(&[
                "IFEQ|IFNE $token",
                "IFEQ|IFNE $token",
                "IFDEQ|IFDNE 2d06800538d394c2|7ecd2e572c949f74",
            ]),
            "$place" => return self.place(),
            word => return vec![self.word(word)],
        };
        self.fill(form)
    }

    fn word(&mut self, word: &str) -> Vec<u8> {
        let text = match word {
            "$key" if self.rng.u8(..8) > 0 => self.own_key().to_owned(),
            "$key" | "$any" => self.pick(self.keys).to_owned(),
            "$same" => self.same.to_owned(),
            "$member" => return self.member(),
            "$rank" => self.rank().to_string(),
            "$score" => self.score(),
            "$bound" => format!("{}{}", self.pick(&["", "("]), self.score()),
            "$lex" if self.rng.u8(..3) == 0 => self.pick(&["-", "+"]).to_owned(),
            "$lex" => return [vec![self.pick(b"[(")], self.member()].concat(),
            "$id" => self.id(),
            "$from" => format!("{}{}", self.pick(&["", "("]), self.id()),
            "$newid" => {
                self.latest_id += u64::from(self.rng.u8(..4) > 0);
                let sequence = self.pick(&["", "-0", "-1", "-*", "-*"]);
                format!("{}{sequence}", self.latest_id)
            }
            // Between the idle times that `$ms` sets.
            "$idle" => ((self.seconds() - TTL_STEP_SECONDS / 2) * 1000).to_string(),
            "$value" => return self.value(),
            // Values that meet often. The last two are compared by a coordinator.
            "$token" => match self.rng.u8(..6) {
                number @ 4.. => format!("{}{number}", "long".repeat(20)),
                number => ["", "12", "12", &"t".repeat(64)][usize::from(number)].to_owned(),
            },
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

    /// One of the keys that the current family has to itself, if there are enough.
    fn own_key(&mut self) -> &'static str {
        let own = self.keys.iter().skip(self.family % self.keys.len());
        self.pick(&own.step_by(self.theme.families.len()).copied().collect::<Vec<_>>())
    }

    /// A field, member or element. Some begin alike for longer than a tree compares at first.
    fn member(&mut self) -> Vec<u8> {
        match self.rng.u32(..self.members) {
            number if self.is_numeric || number % 4 == 0 => number.to_string().into(),
            2 => Vec::new(),
            3 => b"m1\xFF\r\n".to_vec(),
            number if number % 4 == 2 => format!("{}{number}", "long".repeat(20)).into(),
            number => format!("m{number}").into(),
        }
    }

    fn rank(&mut self) -> i64 {
        let reach = i64::from(self.members);
        let (near, any) = (self.rng.i64(-3..3), self.rng.i64(-reach..=reach));
        self.pick(&[0, -1, near, near, near, any, any, any, any, i64::MAX, i64::MIN])
    }

    /// Mostly one whose sums are exact, in whichever order they are made.
    fn score(&mut self) -> String {
        match self.rng.u8(..16) {
            0 | 1 => self.pick(&["inf", "+inf", "-inf", "-inf"]).to_owned(),
            2 => self.pick(&["0", "-0", "1e3", ".5", "+2", "4294967296"]).to_owned(),
            3..8 => (f64::from(self.rng.i8(-40..40)) / 8.0).to_string(),
            _ => self.rng.i8(-3..6).to_string(),
        }
    }

    /// An id of a stream: mostly a recent one, and sometimes one at a border.
    fn id(&mut self) -> String {
        let (recent, max) = (self.latest_id.saturating_sub(self.rng.u64(..12)), u64::MAX);
        match self.rng.u8(..40) {
            0 => format!("{max}-{}", max - self.rng.u64(..2)),
            1 => format!("{recent}-{max}"),
            2 => self.pick(&["0-0", "0-1", "1-", "1-x", "18446744073709551616", "-", "+"]).into(),
            _ => format!("{recent}{}", self.pick(&["", "-0", "-0", "-1"])),
        }
    }

    /// Longitude and latitude: in one region, on both sides of the date line, or anywhere.
    fn place(&mut self) -> Call {
        let (x, y) = (self.rng.f64() * 2.0 - 1.0, self.rng.f64() * 2.0 - 1.0);
        let place = match self.rng.u8(..4) {
            0 => [x * 180.0, y * 85.0],
            1 => [180f64.copysign(x) - x, 80.0 + y * 5.0],
            _ => [13.0 + x, 38.0 + y],
        };
        place.map(|degrees| format!("{degrees:.6}").into()).to_vec()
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

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }
}
