//! Script metadata that needs no interpreter: the SHA-1 digest, and the flags of the shebang line.

use std::fmt;

use coracle_engine::Reply;

/// Maximum length of a script. It bounds the time that a core spends on the digest.
pub const SCRIPT_BYTES_MAX: usize = 1 << 20;

/// The name of a script: the SHA-1 digest of its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Sha([u8; 20]);

impl Sha {
    /// The digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(sha1_smol::Sha1::from(bytes).digest().bytes())
    }

    /// The digest that has these bytes.
    pub const fn from_bytes(bytes: [u8; 20]) -> Self {
        Self(bytes)
    }

    /// Its bytes.
    pub const fn to_bytes(self) -> [u8; 20] {
        self.0
    }

    /// The digest as the reply of `SCRIPT LOAD`.
    pub fn reply(self) -> Reply {
        Reply::Bulk(self.to_string().into_bytes())
    }

    /// Reads 40 hexadecimal digits of either case. Every `EVALSHA` passes here, so this uses a
    /// table, where `hex` would branch on each digit.
    pub fn parse(hex: &[u8]) -> Option<Self> {
        /// By byte. Above 15 if that is no digit.
        const DIGITS: [u8; 256] = {
            let (mut digits, mut byte) = ([u8::MAX; 256], 0);
            while byte < 128 {
                if let Some(digit) = (byte as char).to_digit(16) {
                    digits[byte as usize] = digit as u8;
                }
                byte += 1u8;
            }
            digits
        };
        let hex: &[u8; 40] = hex.try_into().ok()?;
        let (mut bytes, mut all) = ([0; 20], 0);
        for (byte, pair) in bytes.iter_mut().zip(hex.as_chunks::<2>().0) {
            let [high, low] = pair.map(|it| DIGITS[usize::from(it)]);
            (*byte, all) = (high << 4 | low, all | high | low);
        }
        (all < 16).then_some(Self(bytes))
    }
}

impl fmt::Display for Sha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The flags of a shebang line such as `#!lua flags=no-writes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Whether the script has such a line.
    pub is_declared: bool,
    /// `no-writes`: the script is read-only.
    pub no_writes: bool,
    /// `no-cluster`: the script must not run in a cluster.
    pub no_cluster: bool,
    /// `allow-oom`: the script may write while the memory is full.
    pub allow_oom: bool,
}

impl Flags {
    /// Checks the length and the first line of a script. The error is the reply for the client.
    pub fn of(body: &[u8]) -> Result<Self, Reply> {
        if body.len() > SCRIPT_BYTES_MAX {
            return Err(Reply::Error(format!(
                "ERR the script has {} bytes, at most {SCRIPT_BYTES_MAX} are allowed; pass data \
                 as arguments",
                body.len()
            )));
        }
        if !body.starts_with(b"#!") {
            return Ok(Self::default());
        }
        let line = &body[..body.len() - code(body).len()];
        if line.len() == body.len() {
            return Err(Reply::error("ERR Invalid script shebang"));
        }
        let unexpected = |what: &str, word: &[u8]| {
            let word = String::from_utf8_lossy(&word[..word.len().min(128)]);
            Err(Reply::Error(format!("ERR {what}: {word}")))
        };
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        if let Some(engine) = words.next().filter(|engine| engine != b"#!lua") {
            return unexpected("Unexpected engine in script shebang", engine);
        }
        let mut flags = Self { is_declared: true, ..Self::default() };
        for word in words {
            let Some(list) = word.strip_prefix(b"flags=") else {
                return unexpected("Unknown lua shebang option", word);
            };
            for flag in list.split(|&byte| byte == b',').filter(|_| !list.is_empty()) {
                match flag {
                    b"no-writes" => flags.no_writes = true,
                    b"no-cluster" => flags.no_cluster = true,
                    b"allow-oom" => flags.allow_oom = true,
                    b"allow-stale" | b"allow-cross-slot-keys" => {}
                    _ => return unexpected("Unexpected flag in script shebang", flag),
                }
            }
        }
        Ok(flags)
    }

    /// Whether the shebang line of a script has `allow-oom`; `None` without such a line.
    pub fn allows_oom(body: &[u8]) -> Option<bool> {
        Self::of(body).ok().filter(|flags| flags.is_declared).map(|flags| flags.allow_oom)
    }
}

/// The script without its `#!` line. The line end stays, so that errors name the right lines.
pub(crate) fn code(body: &[u8]) -> &[u8] {
    if !body.starts_with(b"#!") {
        return body;
    }
    &body[body.iter().position(|&byte| byte == b'\n').unwrap_or(body.len())..]
}
