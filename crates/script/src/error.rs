//! The errors of functions that Lua calls.

/// The text of Lua's own error for a refused allocation.
pub(crate) const NO_MEMORY: &str = "not enough memory";

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// What unwinds a script. It is boxed so that a [`Result`] fits into registers.
#[derive(Debug)]
pub(crate) struct Error(Box<Cause>);

#[derive(Debug)]
pub(crate) enum Cause {
    /// A script sees this text.
    Runtime(String),
    /// The message of the compiler.
    Syntax(String),
    /// The error is the top value of Lua's stack.
    OnStack,
}

impl Error {
    #[cold]
    pub(crate) fn runtime(text: impl Into<String>) -> Self {
        Self(Box::new(Cause::Runtime(text.into())))
    }

    pub(crate) fn syntax(text: impl Into<String>) -> Self {
        Self(Box::new(Cause::Syntax(text.into())))
    }

    #[cold]
    pub(crate) fn on_stack() -> Self {
        Self(Box::new(Cause::OnStack))
    }

    pub(crate) fn cause(&self) -> &Cause {
        &self.0
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::runtime(error.to_string())
    }
}

/// A "bad argument" error, worded as by Lua's own functions.
pub(crate) fn bad_argument(position: usize, function: &str, why: &str) -> Error {
    Error::runtime(format!("bad argument #{position} to '{function}' ({why})"))
}
