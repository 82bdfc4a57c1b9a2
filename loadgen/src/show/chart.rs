//! Line charts as SVG, to be placed inside a page.

use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::prelude::*;

use crate::words::{count_within, duration, short};

/// Blue and orange: both stand out on white and on black, and colour-blind readers tell them
/// apart. `page.css` has the same for the legends.
const COLOURS: [RGBColor; 2] = [RGBColor(0x2f, 0x81, 0xf7), RGBColor(0xd9, 0x73, 0x0d)];

/// Grey that lets the page shine through, light or dark.
const GRID: RGBAColor = RGBAColor(128, 128, 128, 0.25);

/// Lines with up to this many points show each, so that a single one is seen at all.
const DOTS_MAX: usize = 30;

/// The bottom of a latency axis is not below this.
const LATENCY_MS_MIN: f64 = 0.001;

/// Unit of the horizontal axis.
#[derive(Clone, Copy)]
pub(super) enum Across {
    Seconds,
    /// The number of nines of a percentile: 2 is 99 %.
    Nines,
}

/// Unit and scale of the vertical axis.
#[derive(Clone, Copy)]
pub(super) enum Up {
    /// Linear, from 0.
    Count,
    /// Logarithmic.
    Millis,
}

/// Points from left to right. One without a value interrupts the line.
pub(super) type Line = Vec<(f64, Option<f64>)>;

/// One or two lines.
pub(super) struct Chart {
    pub(super) across: Across,
    pub(super) up: Up,
    pub(super) lines: Vec<Line>,
}

impl Chart {
    pub(super) fn is_empty(&self) -> bool {
        self.points().next().is_none()
    }

    /// The `svg` element, `size` pixels wide and high.
    pub(super) fn svg(&self, size: (u32, u32)) -> String {
        let values = || self.points().map(|(_, value)| value);
        let top = values().fold(0.0, f64::max);
        match self.up {
            Up::Count => self.draw(size, 0.0..(top * 1.1).max(5.0), 0.0),
            Up::Millis => {
                // At least two powers of ten get a label. Rounding must not push one off the axis.
                let least = values().fold(top, f64::min).max(LATENCY_MS_MIN);
                let low = 10f64.powf(least.log10().floor());
                self.draw(size, (low * 0.999..top.max(low * 10.0) * 1.3).log_scale(), low)
            }
        }
    }

    fn points(&self) -> impl Iterator<Item = (f64, f64)> {
        self.lines.iter().flatten().filter_map(|&(x, value)| Some((x, value?)))
    }

    fn draw<Y>(&self, size: (u32, u32), up: Y, bottom: f64) -> String
    where
        Y: AsRangedCoord<Value = f64>,
        Y::CoordDescType: ValueFormatter<f64>,
    {
        let right = self.lines.iter().flatten().map(|&(x, _)| x).fold(1.0, f64::max);
        // A label needs about 80 pixels, and none is between two whole numbers.
        let labels = (size.0 as usize / 80).min(right as usize + 1);
        let mut svg = String::new();
        let draw = || -> Result<(), Box<dyn std::error::Error>> {
            let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
            let mut chart = ChartBuilder::on(&area)
                .margin_top(10)
                .margin_right(36)
                .x_label_area_size(26)
                .y_label_area_size(58)
                .build_cartesian_2d(0.0..right, up)?;
            chart
                .configure_mesh()
                .max_light_lines(0)
                .bold_line_style(GRID)
                .axis_style(GRID)
                .label_style(("sans-serif", 15))
                .x_labels(labels)
                .y_labels(7)
                .x_label_formatter(&|&x| self.across.label(x))
                .y_label_formatter(&|&y| self.up.label(y))
                .draw()?;
            for (line, colour) in self.lines.iter().zip(COLOURS) {
                for piece in line.split(|(_, value)| value.is_none()) {
                    let radius = if line.len() <= DOTS_MAX || piece.len() == 1 { 3 } else { 0 };
                    let points = piece.iter().filter_map(|&(x, y)| Some((x, y?.max(bottom))));
                    let style = colour.filled().stroke_width(2);
                    chart.draw_series(LineSeries::new(points, style).point_size(radius))?;
                }
            }
            Ok(area.present()?)
        };
        draw().expect("drawing into memory cannot fail");
        svg
    }
}

impl Across {
    fn label(self, x: f64) -> String {
        match self {
            Self::Seconds => format!("{} s", short(x)),
            Self::Nines => {
                let decimals = (x.round() as usize).saturating_sub(2);
                format!("{:.decimals$} %", 100.0 - 100.0 / 10f64.powf(x))
            }
        }
    }
}

impl Up {
    fn label(self, y: f64) -> String {
        match self {
            Self::Count if y < 1e6 => short(y),
            Self::Count => count_within(y as u64, 6),
            Self::Millis => duration(y),
        }
    }
}
