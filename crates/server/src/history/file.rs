//! `history.jsonl` and `history-recent.jsonl`: the points of one resolution, so that they outlive
//! the crash that they explain.
//!
//! Nothing depends on the file. It is never synced, and a damaged line costs only its own point.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use super::point::{HistoryPoint, Resolution};

/// The file is written anew when so much has been appended, and so loses its old lines.
const APPENDED_BYTES_MAX: usize = 1 << 20;
/// Far more than a node of 256 cores writes.
const READ_BYTES_MAX: u64 = 16 << 20;

pub(crate) struct HistoryFile {
    path: PathBuf,
    /// The file that this process has written, and the bytes that it has appended since.
    open: Option<(File, usize)>,
}

impl HistoryFile {
    pub(crate) fn new(data_dir: &Path, resolution: Resolution) -> Self {
        let name =
            if resolution == Resolution::Day { "history.jsonl" } else { "history-recent.jsonl" };
        Self { path: data_dir.join(name), open: None }
    }

    /// The readable points in the order written. A later one replaces one of the same time.
    pub(crate) fn read(&self) -> Vec<HistoryPoint> {
        let mut bytes = Vec::new();
        let read = |file: File| file.take(READ_BYTES_MAX).read_to_end(&mut bytes);
        if let Err(error) = File::open(&self.path).and_then(read)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(target: "node", %error, "cannot read the history of the load");
        }
        HistoryPoint::parse_all(&coracle_text::decode(&bytes)).collect()
    }

    /// Saves the newest point. `all` gives the lines of all points, with that one.
    pub(crate) fn save(
        &mut self,
        newest: &HistoryPoint,
        all: impl FnOnce() -> String,
    ) -> io::Result<()> {
        // After an error the last line may be torn, so the next call begins anew.
        self.open = Some(match self.open.take() {
            Some((mut file, appended)) if appended < APPENDED_BYTES_MAX => {
                let line = newest.line();
                file.write_all(line.as_bytes())?;
                (file, appended + line.len())
            }
            _ => (self.replace(&all())?, 0),
        });
        Ok(())
    }

    fn replace(&self, lines: &str) -> io::Result<File> {
        let beside = self.path.with_extension("new");
        let mut file = File::create(&beside)?;
        let written =
            file.write_all(lines.as_bytes()).and_then(|()| fs::rename(&beside, &self.path));
        // The log needs the space of a full disk more.
        written.inspect_err(|_| _ = fs::remove_file(&beside)).map(|()| file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_stays_small_and_damage_costs_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = HistoryFile::new(dir.path(), Resolution::Day);
        assert_eq!(file.read(), []);
        let point = |time_ms| HistoryPoint {
            time_ms,
            core_cpu_ms: vec![u64::MAX; 256],
            ..HistoryPoint::default()
        };
        (0..500).map(point).for_each(|it| file.save(&it, || it.line()).unwrap());
        let (mut bytes, all) = (fs::read(&file.path).unwrap(), file.read());
        assert!(bytes.len() < APPENDED_BYTES_MAX && all.last() == Some(&point(499)));
        bytes[20..40].fill(0xff);
        fs::write(&file.path, &bytes[..bytes.len() - 9]).unwrap();
        assert_eq!(file.read(), all[1..all.len() - 1]);
    }
}
