//! Where a dump goes: a new file, standard output, or a named pipe.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use coracle_setup::fatal::Fatal;
use rustix::fs::{Mode, OFlags, fcntl_setfl, open};
use rustix::io::Errno;

use crate::Progress;
use crate::redis::new_file::{NewFile, unwritable};

/// The open output of an export.
#[derive(Debug)]
pub struct Output {
    place: Place,
    /// For messages.
    name: PathBuf,
    bytes: u64,
}

#[derive(Debug)]
enum Place {
    File(NewFile),
    Stream(File),
}

impl Output {
    /// Opens standard output for `-`, a named pipe once it has a reader, or else a new file.
    ///
    /// # Errors
    /// For a terminal, and as [`NewFile::create`].
    pub fn open(path: &Path, replaces: bool, progress: &dyn Progress) -> Result<Self, Fatal> {
        let is_dash = path.as_os_str() == "-";
        let name = if is_dash { Path::new("standard output") } else { path };
        let failed = |error| unwritable(name, &error);
        let place = if is_dash && io::stdout().is_terminal() {
            let fix = "pipe it into a program, or name a file";
            return Err(Fatal::usage("a dump is no text", "standard output is a terminal", fix));
        } else if is_dash {
            Place::Stream(stdout().map_err(failed)?)
        } else if path.metadata().is_ok_and(|it| it.file_type().is_fifo()) {
            Place::Stream(open_pipe(path, progress).map_err(failed)?)
        } else {
            Place::File(NewFile::create(path, replaces, "replace it with --force")?)
        };
        Ok(Self { place, name: name.to_owned(), bytes: 0 })
    }

    /// Its name for messages.
    pub fn name(&self) -> &Path {
        &self.name
    }

    /// The name that a new file has until it is whole; `None` for a stream.
    pub fn partial_file(&self) -> Option<&Path> {
        match &self.place {
            Place::File(new) => Some(new.temporary_path()),
            Place::Stream(_) => None,
        }
    }

    /// Whether text on standard output would mix with the dump, also by a name like `/dev/stdout`.
    pub fn is_stdout(&self) -> bool {
        let identity = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
        stdout().is_ok_and(|stdout| identity(&stdout) == identity(self.file()))
    }

    /// What to tell the user about an error of a write.
    pub(super) fn explainer(&self) -> impl Fn(io::Error) -> Fatal + use<> {
        let name = self.name.clone();
        move |error| match error.kind() {
            io::ErrorKind::BrokenPipe => Fatal::failed(
                "the dump is not whole",
                format!("the program that reads {} has ended", name.display()),
                "discard what that has written, see why it ended, and export again",
            ),
            _ => unwritable(&name, &error),
        }
    }

    /// Makes a file durable. Returns the size of the dump.
    pub(super) fn finish(self) -> Result<u64, Fatal> {
        let failed = self.explainer();
        match self.place {
            Place::File(new) => drop(new.publish()?),
            // The shell has redirected standard output.
            Place::Stream(file) if file.metadata().is_ok_and(|it| it.is_file()) => {
                file.sync_all().map_err(failed)?;
            }
            Place::Stream(_) => {}
        }
        Ok(self.bytes)
    }

    fn file(&self) -> &File {
        match &self.place {
            Place::File(new) => new.file(),
            Place::Stream(file) => file,
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file().write(bytes).inspect(|&count| self.bytes += count as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Without the buffer of `io::Stdout`, which looks for line ends.
fn stdout() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

fn open_pipe(path: &Path, progress: &dyn Progress) -> io::Result<File> {
    match open(path, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
        Ok(pipe) => Ok(fcntl_setfl(&pipe, OFlags::empty()).map(|()| pipe.into())?),
        Err(Errno::NXIO) => {
            progress.warn(&format!("waiting for a program to read {}", path.display()));
            File::options().write(true).open(path)
        }
        Err(error) => Err(error.into()),
    }
}
