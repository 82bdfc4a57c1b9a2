//! Plots of block characters. They need no colour, so they survive a pipe or a paste.

use std::fmt;

use super::run::{Run, Step};
use crate::words::{count_within, short};

const ROWS: usize = 4;
const LABEL_COLUMNS: usize = 7;

/// Width of the bars, and of a plot over time; two of those fit side by side.
pub(super) const PLOT_COLUMNS: usize = 30;

/// By eighths of a cell.
const RISING: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const WIDENING: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];

/// Bars on a logarithmic scale: on a linear one, the slowest request leaves the median no length.
pub(super) struct Bars {
    low: f64,
    high: f64,
}

impl Bars {
    /// A scale for these values. It starts at a third of the least.
    pub(super) fn of(values: impl Iterator<Item = f64> + Clone) -> Self {
        let values = values.filter(|&value| value > 0.0);
        let low = values.clone().fold(f64::MAX, f64::min) / 3.0;
        Self { low, high: values.fold(0.0, f64::max) }
    }

    pub(super) fn bar(&self, value: f64) -> String {
        if value <= self.low {
            return String::new();
        }
        let share = (value / self.low).ln() / (self.high / self.low).ln();
        let eighths = (share.min(1.0) * (PLOT_COLUMNS * 8) as f64).round() as usize;
        "█".repeat(eighths / 8) + WIDENING[eighths % 8]
    }
}

/// A figure over the seconds of a run.
pub(super) struct Timeline {
    title: String,
    /// `None` is drawn as a gap.
    values: Vec<Option<f64>>,
    end: f64,
    /// The value of a full column.
    pub(super) top: f64,
}

impl Timeline {
    /// `None` if the run has no whole second.
    pub(super) fn answers(title: &str, run: &Run) -> Option<Self> {
        Self::of(title, run, |step| Some(step.answers))
    }

    pub(super) fn p99(title: &str, run: &Run) -> Option<Self> {
        Self::of(title, run, |step| step.p99_ms)
    }

    fn of(title: &str, run: &Run, value: fn(&Step) -> Option<f64>) -> Option<Self> {
        let steps = run.steps(PLOT_COLUMNS);
        let end = steps.last()?.end;
        let values: Vec<_> = steps.iter().map(value).collect();
        let top = values.iter().flatten().copied().fold(0.0, f64::max);
        Some(Self { title: title.to_owned(), values, end, top })
    }

    fn lines(&self) -> Vec<String> {
        let margin = " ".repeat(LABEL_COLUMNS);
        let mut lines = vec![format!("{margin} {}", self.title)];
        for row in (0..ROWS).rev() {
            let cells: String = (0..PLOT_COLUMNS).map(|column| self.cell(column, row)).collect();
            lines.push(if row == ROWS - 1 {
                format!("{:>LABEL_COLUMNS$}┤{cells}", label(self.top))
            } else {
                format!("{margin}│{cells}")
            });
        }
        lines.push(format!("{:>LABEL_COLUMNS$}└{}", 0, "─".repeat(PLOT_COLUMNS)));
        let end = format!("{} s", short(self.end));
        lines.push(format!("{margin} 0 s{end:>width$}", width = PLOT_COLUMNS - 3));
        lines
    }

    fn cell(&self, column: usize, row: usize) -> char {
        let value = self.values[column * self.values.len() / PLOT_COLUMNS];
        let Some(value) = value.filter(|&value| value > 0.0) else { return ' ' };
        // At least one eighth: a little must not look like nothing.
        let eighths = ((value / self.top * (ROWS * 8) as f64).round() as usize).max(1);
        RISING[eighths.saturating_sub(row * 8).min(8)]
    }
}

fn label(value: f64) -> String {
    if value < 1e5 { short(value) } else { count_within(value as u64, LABEL_COLUMNS - 2) }
}

/// Writes an empty line and the two plots.
pub(super) fn side_by_side(
    f: &mut fmt::Formatter<'_>,
    left: &Timeline,
    right: &Timeline,
) -> fmt::Result {
    writeln!(f)?;
    for (left, right) in left.lines().iter().zip(right.lines()) {
        let line = format!("{left:<width$}{right}", width = LABEL_COLUMNS + PLOT_COLUMNS + 3);
        writeln!(f, "{}", line.trim_end())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_factors_add_equal_lengths() {
        let bars = Bars::of([3.0, 0.0, 27.0].into_iter());
        let lengths = [0.0, 3.0, 9.0, 27.0].map(|value| bars.bar(value).chars().count());
        assert_eq!(lengths, [0, 10, 20, 30]);
        assert_eq!(Bars::of([0.0].into_iter()).bar(0.0), "");
    }

    #[test]
    fn columns_are_as_high_as_their_values() {
        let values = vec![Some(800.0), None, Some(0.0), Some(1.0), Some(300.0)];
        let lines = Timeline { title: "t".to_owned(), values, end: 5.0, top: 800.0 }.lines();
        let want = [
            "        t",
            "    800┤██████                        ",
            "       │██████                        ",
            "       │██████                  ▄▄▄▄▄▄",
            "       │██████            ▁▁▁▁▁▁██████",
            "      0└──────────────────────────────",
            "        0 s                        5 s",
        ];
        assert_eq!(lines, want);
    }
}
