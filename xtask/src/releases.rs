//! The released versions in `releases.txt`, and their sources from the repository's history.
//!
//! What is built from a release is kept in `<target>/releases/<version>`, and built only once.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use crate::context::{Context, read};
use crate::environment::once_for;
use crate::process::{self, CARGO_LIMIT};

/// Why a check that needs a release is skipped.
pub(crate) const NO_HISTORY: &str =
    "the repository lacks the commit of that release (`git fetch --unshallow`, then again)";

/// A row of the table that has a commit.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) version: String,
    commit: String,
    pub(crate) feature_level: u16,
}

/// All releases, oldest first.
pub(crate) fn all(context: &Context) -> Result<Vec<Release>> {
    parse(&read(&context.root().join("releases.txt"))?)
}

impl Release {
    /// False in a shallow clone, and in a copy of the files without git.
    pub(crate) fn is_in_history(&self, context: &Context) -> bool {
        let mut git = context.command("git");
        git.args(["cat-file", "-e", &format!("{}^{{commit}}", self.commit)]);
        git.output().is_ok_and(|output| output.status.success())
    }

    /// The folder of what is built from this release.
    pub(crate) fn dir(&self, context: &Context) -> PathBuf {
        context.target().join("releases").join(&self.version)
    }

    /// Its program `coracle`, unoptimized.
    pub(crate) fn binary(&self, context: &Context) -> Result<PathBuf> {
        let (dir, target) = (self.dir(context), context.target().join("releases/build"));
        self.build_once(context, &dir, "", |source| {
            let mut cargo = context.cheap_cargo(source, &target);
            cargo.args(["build", "--locked", "--package=coracle", "--bin=coracle"]);
            process::run(&mut cargo, CARGO_LIMIT)?;
            fs::copy(target.join("debug/coracle"), dir.join("coracle"))
                .with_context(|| format!("cannot copy the program to {}", dir.display()))?;
            Ok(())
        })?;
        Ok(dir.join("coracle"))
    }

    /// Lets `build` fill `dir` from the release's source, unless it has done so for the same commit
    /// and the same other `inputs`.
    pub(crate) fn build_once(
        &self,
        context: &Context,
        dir: &Path,
        inputs: &str,
        build: impl FnOnce(&Path) -> Result<()>,
    ) -> Result<()> {
        once_for(dir, &format!("{}{inputs}", self.commit), || {
            let source = context.target().join("releases/source");
            // An interrupted run may have left the files of another release.
            let _ = fs::remove_dir_all(&source);
            for dir in [dir, &source] {
                fs::create_dir_all(dir)
                    .with_context(|| format!("cannot make {}", dir.display()))?;
            }
            let archive = source.join("source.tar");
            let mut git = context.command("git");
            git.args(["archive", "--output"]).arg(&archive).arg(&self.commit);
            process::run(&mut git, CARGO_LIMIT)?;
            // Releases share a target directory. With the times of their commits on the files,
            // cargo would take the build of one release for that of the next.
            let mut tar = context.command("tar");
            process::run(tar.current_dir(&source).arg("-xmf").arg(&archive), CARGO_LIMIT)?;
            build(&source)?;
            fs::remove_dir_all(&source)
                .with_context(|| format!("cannot remove {}", source.display()))
        })
    }
}

fn parse(table: &str) -> Result<Vec<Release>> {
    let mut releases = Vec::new();
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] | [_, "-", _] => {}
            [version, commit, level] if let Ok(feature_level) = level.parse() => {
                let (version, commit) = (version.to_owned(), commit.to_owned());
                releases.push(Release { version, commit, feature_level });
            }
            _ => bail!("releases.txt has `{line}`; write a version, a commit and a feature level"),
        }
    }
    Ok(releases)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_with_a_commit_are_releases() {
        let release = Release { version: "0.1.0".into(), commit: "abc".into(), feature_level: 2 };
        assert_eq!(parse("# a b 1\n\n0.1.0  abc 2\n0.2.0 - 3\n").unwrap(), [release]);
        for row in ["0.1.0 abc", "0.1.0 abc two", "0.1.0 abc 2 3"] {
            assert!(parse(row).unwrap_err().to_string().contains(row));
        }
    }
}
