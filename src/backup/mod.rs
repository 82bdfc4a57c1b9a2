//! `coracle backup`, `restore`, `import` and `export`.
//!
//! In: flags. Out: progress on stderr, a result as text or JSON on stdout, and an exit status.
//!
//! Not here: the work itself, which is in the crate `backup`.

mod flags;
mod screen;
