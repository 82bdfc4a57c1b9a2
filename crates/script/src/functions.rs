//! Libraries of functions, as far as they need no interpreter (Redis, "Redis functions").

use coracle_engine::Reply;
use mlua::chunk::ChunkMode;
use mlua::{Lua, LuaOptions, StdLib};

use crate::source::{SCRIPT_BYTES_MAX, Sha, code};

/// Maximum length of the source of a library.
pub const LIBRARY_BYTES_MAX: usize = SCRIPT_BYTES_MAX;

/// The flags of a function. The bits are stored: never change one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FunctionFlags(pub u8);

impl FunctionFlags {
    /// By their bits, in the order of `FUNCTION LIST`.
    pub(crate) const NAMES: [&str; 5] =
        ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// `no-writes`: the function is read-only.
    pub const fn no_writes(self) -> bool {
        self.0 & 1 != 0
    }

    /// `allow-oom`: it may write on a full node.
    pub const fn allows_oom(self) -> bool {
        self.0 & 1 << 1 != 0
    }

    /// `no-cluster`: it must not run in a cluster.
    pub const fn no_cluster(self) -> bool {
        self.0 & 1 << 3 != 0
    }

    /// The names of those that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        (0..).zip(Self::NAMES).filter(move |(bit, _)| self.0 >> bit & 1 != 0).map(|it| it.1)
    }
}

/// A call of `redis.register_function`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// Letters, digits and underscores.
    pub name: String,
    /// Its flags.
    pub flags: FunctionFlags,
    /// Its description, if it has one.
    pub description: Option<Vec<u8>>,
}

/// A function to call.
#[derive(Clone, Copy, Debug)]
pub struct Function<'a> {
    /// The digest of the source of its library.
    pub library: Sha,
    /// Its position among those that the library registers.
    pub position: usize,
    /// Its name, for errors.
    pub name: &'a str,
}

/// Checks the length and the first line of a library, such as `#!lua name=jobs`, and returns its
/// name. The error is the reply for the client.
pub fn library_name(source: &[u8]) -> Result<String, Reply> {
    let refuse = |why: &str| Err(Reply::Error(format!("ERR {why}")));
    let shown = |word: &[u8]| String::from_utf8_lossy(&word[..word.len().min(128)]).into_owned();
    if source.len() > LIBRARY_BYTES_MAX {
        return refuse(&format!(
            "the library has {} bytes, at most {LIBRARY_BYTES_MAX} are allowed; split it",
            source.len()
        ));
    }
    if !source.starts_with(b"#!") {
        return refuse("Missing library metadata");
    }
    let line = &source[..source.len() - code(source).len()];
    let Some(words) = words(line).filter(|_| line.len() < source.len()) else {
        return refuse("Invalid library metadata");
    };
    let mut name = None;
    for word in &words[1..] {
        match word.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case(b"name=")) {
            None => return refuse(&format!("Invalid metadata value given: {}", shown(word))),
            Some(_) if name.is_some() => {
                return refuse("Invalid metadata value, name argument was given multiple times");
            }
            Some((_, value)) => name = Some(value),
        }
    }
    let Some(name) = name else { return refuse("Library name was not given") };
    if name.is_empty() || !name.iter().all(|&it| it.is_ascii_alphanumeric() || it == b'_') {
        return refuse(
            "Library names can only contain letters, numbers, or underscores(_) and must be at \
             least one character long",
        );
    }
    match &words[0][2..] {
        engine if engine.eq_ignore_ascii_case(b"lua") => Ok(String::from_utf8_lossy(name).into()),
        engine => refuse(&format!("Engine '{}' not found", shown(engine))),
    }
}

/// Whether a library uses the global `server`, Valkey's name for `redis`, which Redis lacks. A
/// variable or a field of that name does not count. None of the library is run.
pub fn uses_valkey_name(source: &[u8]) -> bool {
    let code = code(source);
    // Lua's compiler resolves the names: what was that global is the only upvalue of this function.
    let has_upvalue = || -> mlua::Result<bool> {
        let lua = Lua::new_with(StdLib::NONE, LuaOptions::new())?;
        lua.gc_stop();
        let chunk = |text| lua.load(text).set_name("library").set_mode(ChunkMode::Text);
        // Valid code cannot close the function around it.
        chunk(code.to_vec()).into_function()?;
        let wrapped = [b"local server return function(...) ", code, b"\nend"].concat();
        Ok(chunk(wrapped).call::<mlua::Function>(())?.info().num_upvalues > 0)
    };
    memchr::memmem::find(code, b"server").is_some() && has_upvalue().unwrap_or(true)
}

/// Splits a line at spaces. A word may end with a part in quotes; `None` if that is not closed.
fn words(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let is_quote = |byte: &u8| b"\"'".contains(byte);
    let mut words = Vec::new();
    while !line.is_empty() {
        let end = line.iter().position(|it| it.is_ascii_whitespace() || is_quote(it));
        let (start, mut rest) = line.split_at(end.unwrap_or(line.len()));
        let mut word = start.to_vec();
        if let Some((quote, quoted)) = rest.split_first().filter(|it| is_quote(it.0)) {
            let end = quoted.iter().position(|it| it == quote)?;
            word.extend(&quoted[..end]);
            rest = &quoted[end + 1..];
            rest.first().is_none_or(u8::is_ascii_whitespace).then_some(())?;
        }
        words.push(word);
        line = rest.trim_ascii_start();
    }
    Some(words)
}
