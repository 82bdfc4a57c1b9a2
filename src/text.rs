//! Pieces of text output that fit a terminal of 80 columns. Lines and tables escape control
//! characters.

use coracle_text::one_line;

const COLUMNS: usize = 80;

/// `1,2,3`.
pub(crate) fn ids(ids: &[u32]) -> String {
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

/// Ascending numbers as `0-3,7`, or `-` if there are none.
pub(crate) fn ranges(numbers: &[u32]) -> String {
    let runs = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, _, .., last] => format!("{first}-{last}"),
        short => ids(short),
    });
    if numbers.is_empty() { "-".to_owned() } else { runs.collect::<Vec<_>>().join(",") }
}

/// `shard 3` or `shards 0-3,7`.
pub(crate) fn named(noun: &str, numbers: &[u32]) -> String {
    format!("{noun}{} {}", if numbers.len() == 1 { "" } else { "s" }, ranges(numbers))
}

/// `1 shard` or `2 shards`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// At most eight columns: `1.5 MiB`, `150 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024);
    let value = bytes as f64 / 1024_u64.pow(power) as f64;
    let unit = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize];
    format!("{value:.*} {unit}", usize::from(power > 0 && value < 10.0))
}

pub(crate) fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

/// The name of a role or state, as in JSON.
pub(crate) fn word(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

/// A line with its end, broken after spaces or commas. What follows a break is indented.
pub(crate) fn line(text: &str) -> String {
    wrapped(&one_line(text.as_bytes()), 4)
}

/// Aligned columns. The last one may take several lines.
pub(crate) fn table<const N: usize>(header: [&str; N], rows: Vec<[String; N]>) -> String {
    let (lines, last_column) = aligned(header, rows);
    lines.iter().map(|line| wrapped(line, last_column.min(COLUMNS - 16))).collect()
}

/// Aligned columns with one line for each row, however wide: a lone cell below it would mislead.
pub(crate) fn wide_table<const N: usize>(header: [&str; N], rows: Vec<[String; N]>) -> String {
    aligned(header, rows).0.into_iter().map(|line| line + "\n").collect()
}

/// The rows as lines, and where their last column begins.
fn aligned<const N: usize>(header: [&str; N], mut rows: Vec<[String; N]>) -> (Vec<String>, usize) {
    rows.iter_mut().flatten().for_each(|cell| *cell = one_line(cell.as_bytes()).into_owned());
    rows.insert(0, header.map(str::to_owned));
    let width = |at: usize| rows.iter().map(|row| row[at].chars().count() + 2).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N - 1).map(width).collect();
    let show = |row: &[String; N]| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<String>() + &row[N - 1]
    };
    (rows.iter().map(show).collect(), widths.iter().sum())
}

fn wrapped(text: &str, indent: usize) -> String {
    let (mut done, mut line) = (String::new(), String::new());
    for piece in text.split_inclusive([' ', ',']) {
        let width = piece.trim_end().chars().count();
        if width > 0 && line.chars().count() + width > COLUMNS {
            done = done + line.trim_end() + "\n";
            line = " ".repeat(indent.min(COLUMNS.saturating_sub(width)));
        }
        line += piece;
    }
    done + line.trim_end() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        assert_eq!(ranges(&[0, 1, 2, 4, 5, 9]), "0-2,4,5,9");
        assert_eq!(
            [0, 1536, 150 << 20, u64::MAX].map(size),
            ["0 B", "1.5 KiB", "150 MiB", "16 EiB"]
        );
        assert_eq!([119, 120, 7200].map(duration), ["119 s", "2 min", "2 h"]);
    }

    #[test]
    fn a_long_cell_continues_in_its_column() {
        let shards = ranges(&(0..1000).step_by(3).collect::<Vec<_>>());
        let text = table(["set", "shards"], vec![["1".to_owned(), shards.clone()]]);
        assert!(text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        assert_eq!(text.lines().skip(1).map(|line| &line[5..]).collect::<String>(), shards);
    }
}
