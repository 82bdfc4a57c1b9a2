//! Why rules are refused. No error holds a password or a hash.

/// Why one rule is refused. The caller must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// It is no rule.
    #[error("Syntax error")]
    Syntax,
    /// It names a command or category that does not exist.
    #[error("Unknown command or category name in ACL")]
    UnknownName,
    /// It begins a selector.
    #[error("Selectors are not supported by Coracle; make one user for each set of rights")]
    Selector,
    /// It limits a user to some databases, as Valkey can.
    #[error(
        "Rights for single databases are not supported by Coracle; write alldbs, and limit the \
         user by its keys or with -select"
    )]
    Databases,
    /// It has no SHA-256 hash behind `#` or `!`.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    BadHash,
    /// It removes a password that the user does not have.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// It adds a pattern for a user who has all keys or channels, which are named here.
    #[error(
        "Adding a pattern after the * pattern (or the 'all{0}' flag) is not valid and does not \
         have any effect. Try 'reset{0}' to start with an empty list of patterns"
    )]
    AfterAll(&'static str),
    /// It is not text on one line.
    #[error("A rule must be UTF-8 without spaces or control characters; use ? for other bytes")]
    NotText,
    /// It exceeds a limit.
    #[error("A user may have {max} {what}")]
    Limit {
        /// What is counted.
        what: &'static str,
        /// The most that is allowed.
        max: usize,
    },
}

/// Why a change of users is refused. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// A rule is wrong.
    #[error("Error in ACL SETUSER modifier {rule}: {error}")]
    Rule {
        /// The rule in quotes, or its position if it may be a secret.
        rule: String,
        /// What is wrong with it.
        error: RuleError,
    },
    /// The name is empty, longer than this many bytes, or not text.
    #[error("Usernames must be 1 to {0} bytes of UTF-8 without spaces or control characters")]
    Name(usize),
    /// It names the built-in user.
    #[error("The user 'node' is built in, and logs in with the peer secret; choose another name")]
    Reserved,
    /// It deletes `default`.
    #[error("The 'default' user cannot be removed")]
    DeletesDefault,
    /// The result would exceed a limit.
    #[error("A cluster may have {max} {what}, and this would make {count}; delete some users")]
    Limit {
        /// What is counted.
        what: &'static str,
        /// The most that is allowed.
        max: usize,
        /// What the change would make.
        count: usize,
    },
}

/// Why an ACL file, or encoded users, cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct FileError {
    /// Counted from 1.
    pub line: usize,
    /// What is wrong there.
    pub problem: String,
}
