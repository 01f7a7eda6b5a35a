//! Line charts as SVG, for a page that defines their colours.
//!
//! Values have the units of the data. Lengths are pixels in the coordinates of the picture.

use std::iter::successors;

use super::page::escape;

/// The width of a full-width chart, and of a chart that may be shown beside another.
pub(crate) const WIDE: f64 = 900.0;
pub(crate) const HALF: f64 = 400.0;
/// Margins around the plot, in pixels. The height of the legend is added to the top margin.
const LEFT: f64 = 74.0;
const RIGHT: f64 = 18.0;
const BOTTOM: f64 = 40.0;
const TOP: f64 = 14.0;
/// The height of a row in the legend, and the width of a letter there.
const LEGEND_ROW: f64 = 20.0;
const LETTER: f64 = 7.2;
/// The approximate number of ticks on an axis.
const TICKS: f64 = 6.0;
/// The number of colours that a page defines, as `--c0` and so on.
pub(crate) const COLOURS: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Axis {
    /// The title, with the unit.
    pub(crate) title: String,
    /// Whether the axis is logarithmic. It does not show values of 0 and below.
    pub(crate) is_log: bool,
    /// The first and last value. Charts that are compared must have the same range.
    pub(crate) range: (f64, f64),
    /// The values that get a label on the axis. If this is empty, round numbers get labels.
    pub(crate) marked: Vec<f64>,
    /// Formats the value at a tick.
    pub(crate) label: fn(f64) -> String,
}

#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) name: String,
    /// The index of the line's colour. Indices beyond the last colour reuse the colours with dashed lines.
    pub(crate) colour: usize,
    pub(crate) points: Vec<(f64, f64)>,
    /// The confidence interval at each point, if the points are medians.
    pub(crate) ranges: Vec<(f64, f64)>,
}

impl Series {
    fn class(&self) -> String {
        let dashes = if self.colour < COLOURS { "" } else { " dashes" };
        format!("line c{}{dashes}", self.colour % COLOURS)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Chart {
    /// The text that screen readers use.
    pub(crate) title: String,
    /// The width with margins.
    pub(crate) width: f64,
    /// The height of the plot without margins.
    pub(crate) height: f64,
    pub(crate) x: Axis,
    pub(crate) y: Axis,
    /// The lines. Later ones are drawn over earlier ones.
    pub(crate) series: Vec<Series>,
    /// Vertical lines, each with its position on the horizontal axis and its label.
    pub(crate) marks: Vec<(f64, String)>,
}

impl Axis {
    /// The position of a value, from 0 to 1 within the range; `None` if it cannot be drawn.
    fn fraction(&self, value: f64) -> Option<f64> {
        let (from, to) = self.range;
        let fraction = if self.is_log {
            (value / from).ln() / (to / from).ln()
        } else {
            (value - from) / (to - from)
        };
        fraction.is_finite().then_some(fraction)
    }

    /// The position and the escaped label of each tick that can be drawn.
    fn labels(&self) -> Vec<(f64, String)> {
        let labelled = |tick| Some((self.fraction(tick)?, escape(&(self.label)(tick))));
        self.ticks().into_iter().filter_map(labelled).collect()
    }

    /// The values that get a grid line: the marked ones, or else powers of ten or round steps.
    fn ticks(&self) -> Vec<f64> {
        if !self.marked.is_empty() {
            return self.marked.clone();
        }
        let (from, to) = self.range;
        if self.is_log {
            let first = 10_f64.powf(from.log10().ceil());
            let ticks = successors(Some(first), |tick| Some(tick * 10.0)).take(100);
            return ticks
                .take_while(|&tick| tick <= to * (1.0 + 1e-9))
                .collect();
        }
        let step = round_step((to - from) / TICKS);
        let ticks = (0..100).map(|index| ((from / step).ceil() + f64::from(index)) * step);
        ticks.take_while(|&tick| tick <= to + step * 1e-9).collect()
    }
}

/// The smallest of 1, 2, 5, 10, 20, ... (and 0.5, 0.2, ...) that is not less than `step`.
fn round_step(step: f64) -> f64 {
    let power = 10_f64.powf(step.log10().floor());
    let mut steps = [1.0, 2.0, 5.0].into_iter().map(|digit| digit * power);
    let round = steps.find(|&round| round >= step * (1.0 - 1e-9));
    round.unwrap_or(10.0 * power)
}

impl Chart {
    /// Draws the legend, the grid, the marks and the series.
    pub(crate) fn svg(&self) -> String {
        let legend = self.legend_rows();
        let top = TOP + LEGEND_ROW * legend.len() as f64;
        let height = top + self.height + BOTTOM;
        let width = self.width;
        let title = escape(&self.title);
        let mut out = format!(
            "<svg class=\"chart\" viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{title}\">\n"
        );

        for (row, names) in legend.iter().enumerate() {
            let middle = 12.0 + LEGEND_ROW * row as f64;
            for &(series, x) in names {
                let class = series.class();
                let name = escape(&series.name);
                let text_x = x + 24.0;
                let text_y = middle + 4.0;
                out += &format!(
                    "<path class=\"{class}\" d=\"M{x} {middle}h18\"/><text x=\"{text_x}\" y=\"{text_y}\">{name}</text>\n"
                );
            }
        }

        self.draw_grid(top, &mut out);
        for (value, label) in &self.marks {
            let Some((x, _)) = self.position(*value, self.y.range.0, top) else {
                continue;
            };
            let (anchor, text_x) = if x > width / 2.0 {
                ("end ", x - 6.0)
            } else {
                ("", x + 6.0)
            };
            let length = self.height;
            let text_y = top + 14.0;
            let label = escape(label);
            out += &format!(
                "<path class=\"mark\" d=\"M{x:.1} {top}v{length}\"/>\
                 <text class=\"{anchor}note\" x=\"{text_x:.1}\" y=\"{text_y}\">{label}</text>\n"
            );
        }

        for series in &self.series {
            self.draw_series(series, top, &mut out);
        }
        out + "</svg>\n"
    }

    /// Draws the line of a series, and each point with its range. The shape of the points differs from series to
    /// series, so that the lines can be told apart in print.
    fn draw_series(&self, series: &Series, top: f64, out: &mut String) {
        let class = series.class();
        let name = escape(&series.name);
        let path = self.path(series, top);
        if !path.is_empty() {
            *out += &format!("<path class=\"{class}\" d=\"{path}\"><title>{name}</title></path>\n");
        }

        let shape = match series.colour % 4 {
            0 => "m-4 0a4 4 0 1 0 8 0a4 4 0 1 0 -8 0",
            1 => "m-3.5 -3.5h7v7h-7z",
            2 => "m0 -4.5l4.5 8h-9z",
            _ => "m0 -5l5 5l-5 5l-5 -5z",
        };
        for (&(x, y), &(low, high)) in series.points.iter().zip(&series.ranges) {
            let positions = [y, low.max(self.y.range.0), high].map(|y| self.position(x, y, top));
            if let [Some((x, middle)), Some((_, low)), Some((_, high))] = positions {
                *out += &format!(
                    "<path class=\"{class}\" d=\"M{x:.1} {low:.1}V{high:.1}\"/>\
                     <path class=\"{class} point\" d=\"M{x:.1} {middle:.1}{shape}\"/>\n"
                );
            }
        }
    }

    /// The coordinates of a point in the picture; `None` if it is outside of the horizontal axis or cannot be drawn.
    fn position(&self, x: f64, y: f64, top: f64) -> Option<(f64, f64)> {
        let (x, y) = self.x.fraction(x).zip(self.y.fraction(y))?;
        if !(-1e-9..=1.0 + 1e-9).contains(&x) {
            return None;
        }
        let x = LEFT + (self.width - RIGHT - LEFT) * x;
        Some((x, top + self.height * (1.0 - y.clamp(0.0, 1.0))))
    }

    /// Draws the grid lines with their labels, and the axes with their titles.
    fn draw_grid(&self, top: f64, out: &mut String) {
        let bottom = top + self.height;
        let right = self.width - RIGHT;
        for (fraction, label) in self.y.labels() {
            let y = bottom - self.height * fraction;
            let text_x = LEFT - 8.0;
            let text_y = y + 4.0;
            *out += &format!(
                "<path class=\"grid\" d=\"M{LEFT} {y:.1}H{right}\"/>\
                 <text class=\"end\" x=\"{text_x}\" y=\"{text_y:.1}\">{label}</text>\n"
            );
        }

        for (fraction, label) in self.x.labels() {
            let x = LEFT + (right - LEFT) * fraction;
            let text_y = bottom + 17.0;
            *out += &format!(
                "<path class=\"grid\" d=\"M{x:.1} {top}V{bottom}\"/>\
                 <text class=\"middle\" x=\"{x:.1}\" y=\"{text_y}\">{label}</text>\n"
            );
        }

        let below = bottom + 34.0;
        let middle = top + self.height / 2.0;
        let x_title = escape(&self.x.title);
        let y_title = escape(&self.y.title);
        *out += &format!(
            "<path class=\"axis\" d=\"M{LEFT} {top}V{bottom}H{right}\"/>\
             <text class=\"end note\" x=\"{right}\" y=\"{below}\">{x_title}</text>\
             <text class=\"middle note\" transform=\"translate(14 {middle}) rotate(-90)\">{y_title}</text>\n"
        );
    }

    /// The path of a line. It is interrupted at points that cannot be drawn, and stays within the plot.
    fn path(&self, series: &Series, top: f64) -> String {
        let mut path = String::new();
        let mut letter = 'M';
        for &(x, y) in &series.points {
            let position = self.position(x, y, top);
            path.extend(position.map(|(x, y)| format!("{letter}{x:.1} {y:.1}")));
            letter = if position.is_some() { 'L' } else { 'M' };
        }
        path
    }

    /// The rows of the legend. Each lists its series with their horizontal positions.
    fn legend_rows(&self) -> Vec<Vec<(&Series, f64)>> {
        let mut rows: Vec<Vec<(&Series, f64)>> = Vec::new();
        let mut x = self.width;
        for series in &self.series {
            let width = 46.0 + LETTER * series.name.len() as f64;
            if x + width > self.width - RIGHT {
                rows.push(Vec::new());
                x = LEFT;
            }
            if let Some(row) = rows.last_mut() {
                row.push((series, x));
            }
            x += width;
        }
        rows
    }
}

/// The range of all values above 0, extended to powers of ten; `None` if there are no such values.
pub(crate) fn decades(values: impl IntoIterator<Item = f64>) -> Option<(f64, f64)> {
    let values = values.into_iter().filter(|value| *value > 0.0);
    let (from, to) = values.fold((f64::INFINITY, 0.0_f64), |(from, to), value| {
        (value.min(from), value.max(to))
    });
    if to <= 0.0 {
        return None;
    }
    let from = from.log10().floor();
    let to = to.log10().ceil();
    Some((10_f64.powf(from), 10_f64.powf(to.max(from + 1.0))))
}

/// Formats a number with `k`, `M` or `G` for thousands, millions and billions.
pub(crate) fn short(value: f64) -> String {
    match value.abs() {
        size if size >= 1e9 => format!("{}G", plain(value / 1e9)),
        size if size >= 1e6 => format!("{}M", plain(value / 1e6)),
        size if size >= 1e3 => format!("{}k", plain(value / 1e3)),
        _ => plain(value),
    }
}

/// Formats microseconds as us, ms or s.
pub(crate) fn micros(value: f64) -> String {
    match value {
        size if size >= 1e6 => format!("{} s", plain(value / 1e6)),
        size if size >= 1e3 => format!("{} ms", plain(value / 1e3)),
        _ => format!("{} us", plain(value)),
    }
}

/// Formats a number with up to three decimals and without trailing zeros.
pub(crate) fn plain(value: f64) -> String {
    let text = format!("{value:.3}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    if text == "-0" { "0" } else { text }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn axis(is_log: bool, range: (f64, f64)) -> Axis {
        Axis {
            title: "t".to_owned(),
            is_log,
            range,
            marked: Vec::new(),
            label: plain,
        }
    }

    fn chart(points: Vec<(f64, f64)>) -> Chart {
        Chart {
            title: "a <b>".to_owned(),
            width: WIDE,
            height: 100.0,
            x: axis(false, (0.0, 10.0)),
            y: axis(true, (1.0, 100.0)),
            series: vec![Series {
                name: "x & y".to_owned(),
                colour: 9,
                points,
                ranges: Vec::new(),
            }],
            marks: vec![(5.0, "limit".to_owned())],
        }
    }

    #[test]
    fn ticks_are_round_numbers_within_the_range() {
        let ticks = [-1.0, 0.0, 1.0, 2.0, 3.0, 4.0];
        assert_eq!(axis(false, (-1.0, 4.6)).ticks(), ticks);
        assert_eq!(axis(true, (10.0, 1000.0)).ticks(), [10.0, 100.0, 1000.0]);
        assert_eq!(
            [0.7, 1.0, 3.0, 60.0].map(round_step),
            [1.0, 1.0, 5.0, 100.0]
        );
    }

    #[test]
    fn line_is_interrupted_at_points_that_cannot_be_drawn() {
        let chart = chart(vec![
            (0.0, 1.0),
            (1.0, 0.0),
            (2.0, 100.0),
            (3.0, 1e9),
            (11.0, 1.0),
        ]);
        let path = chart.path(&chart.series[0], 0.0);
        assert_eq!(path.matches('M').count(), 2, "{path}");
        assert_eq!(path, "M74.0 100.0M235.6 0.0L316.4 0.0");
    }

    #[test]
    fn chart_names_its_lines_and_escapes_text() {
        let svg = chart(vec![(0.0, 1.0), (1.0, 2.0)]).svg();
        for text in [
            "aria-label=\"a &lt;b&gt;\"",
            "x &amp; y",
            "class=\"line c1 dashes\"",
            ">limit<",
        ] {
            assert!(svg.contains(text), "{text} in {svg}");
        }
        assert_eq!(svg.matches("<text").count(), svg.matches("</text>").count());
    }

    #[test]
    fn medians_are_drawn_with_their_ranges() {
        let mut chart = chart(vec![(0.0, 10.0), (10.0, 10.0)]);
        chart.series[0].ranges = vec![(1.0, 100.0), (10.0, 10.0)];
        chart.x.marked = vec![0.0, 10.0];
        let svg = chart.svg();
        assert_eq!(svg.matches(" point\"").count(), 2, "{svg}");
        assert!(svg.contains("M74.0 134.0V34.0"), "{svg}");
        assert_eq!(chart.x.ticks(), [0.0, 10.0]);
    }

    #[test]
    fn long_legend_has_several_rows() {
        let mut chart = chart(vec![]);
        chart.series = vec![chart.series[0].clone(); 30];
        assert!(chart.legend_rows().len() > 1);
    }

    #[test]
    fn ranges_reach_the_next_powers_of_ten() {
        assert_eq!(decades([30.0, 0.0, 2_000.0]), Some((10.0, 10_000.0)));
        assert_eq!(decades([10.0]), Some((10.0, 100.0)));
        assert_eq!(decades([0.0]), None);
    }

    #[test]
    fn numbers_are_written_short() {
        assert_eq!(
            [0.0, 250.0, 2_500.0, 1e6, 12e9].map(short),
            ["0", "250", "2.5k", "1M", "12G"]
        );
        assert_eq!([10.0, 1e3, 2.5e6].map(micros), ["10 us", "1 ms", "2.5 s"]);
        assert_eq!(plain(-0.0), "0");
    }
}
