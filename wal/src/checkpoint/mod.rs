//! Checkpoint files: containers of opaque sections, one per bucket, in the directory of the log.
//!
//! In: sections, by [`CheckpointWriter`]. Out: their bytes, by [`read_checkpoints`] in one pass,
//! which passes on a section only after checking it. The layout is described in
//! `docs/internals/checkpoint-format.md`.
//!
//! Contract: a directory has at most one writer at a time. A file gets its final name only when all
//! of it is on disk, and is never written again. The two newest checkpoints are kept, so that the
//! older one can replace a damaged file or damaged sections.
//!
//! Not here: the meaning of a section (`engine`); when to take a checkpoint, and on which thread.

mod error;
mod format;
mod reader;
mod writer;

use crate::disk::TEMPORARY_SUFFIX;

pub use error::CheckpointError;
pub use format::SECTIONS_MAX;
pub use reader::{
    CheckpointRead, CheckpointReport, DamagedFile, DamagedSection, FileDamage, SectionDamage,
    SectionRead, read_checkpoints,
};
pub use writer::{CheckpointWriter, Finished};

const SUFFIX: &str = ".ckp";

pub(crate) fn file_name(number: u64) -> String {
    format!("{number:010}{SUFFIX}")
}

fn unfinished_name(number: u64) -> String {
    format!("{number:010}{SUFFIX}{TEMPORARY_SUFFIX}")
}

/// The number of the checkpoint that a file of this name holds, if it is one.
fn number_of(name: &str) -> Option<u64> {
    let number = name.strip_suffix(SUFFIX)?.parse().ok()?;
    // Only one spelling is valid: "+1" and "1" parse as numbers too.
    (file_name(number) == name).then_some(number)
}

/// Whether a file of this name is an unfinished checkpoint.
fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_SUFFIX).and_then(number_of).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_spelling_of_a_checkpoint_name_counts() {
        let cases = [
            ("0000000007.ckp", Some(7), false),
            ("7.ckp", None, false),
            ("+000000007.ckp", None, false),
            ("0000000007.seg", None, false),
            ("0000000007.ckp.tmp", None, true),
            ("7.ckp.tmp", None, false),
            ("spare-7.tmp", None, false),
            ("12345678901.ckp", Some(12_345_678_901), false),
        ];
        for (name, number, unfinished) in cases {
            assert_eq!(number_of(name), number, "{name}");
            assert_eq!(is_unfinished(name), unfinished, "{name}");
        }
        assert_eq!(number_of(&file_name(12)), Some(12));
        assert!(is_unfinished(&unfinished_name(12)));
    }
}
