//! Line charts. Each series has its own marker or dashes, so that a chart can be read in greyscale.
//!
//! A series that shows a policy or a server gets the look of it: see [`look`].
//! Values have the units of the data. Lengths are pixels.

use plotters::style::text_anchor::HPos;

use super::axis::Ruler;
pub(crate) use super::axis::{Axis, decades};
use super::canvas::{
    Canvas, Figure, Font, Foot, Frame, INK, LINE, PAPER, Point, SOFT, TICK_LABELS,
};
use super::look::{self, Look, Subject};

/// The width of a full-width chart, and of a chart that fits beside another or into a column of a paper.
pub(crate) const WIDE: f64 = 900.0;
pub(crate) const HALF: f64 = 400.0;

/// The space between the parts of a chart.
const GAP: f64 = 8.0;
/// The space between two plots with a common axis. The titles of both can overhang into it.
const BETWEEN_PLOTS: f64 = 2.0 * LINE;
/// The length of the sample of a line in the legend.
const SAMPLE: f64 = 44.0;
const LINE_WIDTH: f64 = 1.5;
/// A long line without confidence intervals gets about this many markers.
const MARKERS: f64 = 7.0;
/// A line with at most this many points has a marker at each.
const FEW_POINTS: usize = 10;

#[derive(Clone, Debug)]
pub(crate) struct Series {
    /// Its text in the legend. Without one, it is not listed.
    pub(crate) name: String,
    pub(crate) subject: Subject,
    /// A dotted line has the look of the solid one with the same `colour`.
    pub(crate) is_dotted: bool,
    /// The index of the line's look, unless its subject gives it one.
    pub(crate) colour: usize,
    pub(crate) points: Vec<(f64, f64)>,
    /// The confidence interval at each point, if the points are medians.
    pub(crate) ranges: Vec<(f64, f64)>,
}

impl Series {
    pub(crate) fn new(name: &str, colour: usize, points: Vec<Point>) -> Self {
        Self {
            name: name.to_owned(),
            subject: Subject::default(),
            is_dotted: false,
            colour,
            points,
            ranges: Vec::new(),
        }
    }

    /// Draws the line, the error bars and the markers. `turn` goes from 0 to 1 over the series of the chart.
    fn draw(&self, canvas: &Canvas<'_>, frame: &Frame, look: Look, turn: f64) {
        let pieces = self.pieces(frame);
        for piece in pieces.iter().filter(|piece| piece.len() > 1) {
            look.draw_line(canvas, piece, LINE_WIDTH);
        }

        for (&point, &(low, high)) in self.points.iter().zip(&self.ranges) {
            let Some((x, y)) = position(frame, point) else {
                continue;
            };
            let (bottom, top) = (frame.y_of(low), frame.y_of(high));
            if bottom > top {
                canvas.line(&[(x, bottom), (x, top)], look.colour, 0.9);
                for end in [bottom, top] {
                    canvas.line(&[(x - 2.5, end), (x + 2.5, end)], look.colour, 0.9);
                }
            }
            look.draw_marker(canvas, (x, y));
        }

        if self.ranges.is_empty() {
            // Each series starts at another place, so that lines on top of each other all show their markers.
            let spacing = (frame.right - frame.left) / MARKERS;
            let mut next = frame.left + turn * spacing;
            for piece in &pieces {
                for &point in piece {
                    if point.0 >= next || piece.len() == 1 || self.points.len() <= FEW_POINTS {
                        look.draw_marker(canvas, point);
                        next += spacing * (((point.0 - next) / spacing).floor() + 1.0);
                    }
                }
            }
        }
    }

    /// The positions of the points. A point that cannot be drawn ends a piece of the line.
    fn pieces(&self, frame: &Frame) -> Vec<Vec<Point>> {
        let positions = Vec::from_iter(self.points.iter().map(|&point| position(frame, point)));
        let pieces = positions
            .split(Option::is_none)
            .filter(|piece| !piece.is_empty());
        pieces
            .map(|piece| piece.iter().flatten().copied().collect())
            .collect()
    }
}

/// The position of a point; `None` if it is outside of the horizontal axis or cannot be drawn.
fn position(frame: &Frame, (x, y): (f64, f64)) -> Option<Point> {
    let is_visible = frame.x.axis.contains(x) && frame.y.axis.fraction(y).is_some();
    is_visible.then(|| (frame.x_of(x), frame.y_of(y)))
}

#[derive(Clone, Debug)]
pub(crate) struct Chart {
    /// The heading on a page or in the documentation, and the text that screen readers use.
    pub(crate) title: String,
    /// What tells it from the other charts of its block in the names of files.
    pub(crate) name: String,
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
    /// Sentences below the plot.
    pub(crate) notes: Vec<String>,
}

impl Chart {
    /// A chart without a title, marks and notes.
    pub(crate) fn new((width, height): (f64, f64), x: Axis, y: Axis, series: Vec<Series>) -> Self {
        Self {
            title: String::new(),
            name: String::new(),
            width,
            height,
            x,
            y,
            series,
            marks: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// An element for a page, which shows the title itself.
    pub(crate) fn svg(&self) -> String {
        self.figure("").element()
    }

    pub(crate) fn file(&self) -> String {
        self.titled().file()
    }

    /// The figure with the title as its heading, unless the axis or the legend says the same.
    pub(crate) fn titled(&self) -> Figure {
        let is_in_legend = |series: &Series| series.name == self.title;
        let is_repeated = self.title == self.y.title || self.series.iter().any(is_in_legend);
        let heading = if is_repeated { "" } else { &self.title };
        self.figure(heading)
    }

    /// The figure without a heading, for a page or a paper that has its own.
    pub(crate) fn untitled(&self, width: f64) -> Figure {
        Self {
            width,
            ..self.clone()
        }
        .figure("")
    }

    pub(crate) fn has_points(&self) -> bool {
        self.series
            .iter()
            .flat_map(|line| &line.points)
            .any(|point| !point.1.is_nan())
    }

    /// Draws, from top to bottom: the heading, the legend, the labels of the marks, the plot, and the notes.
    fn figure(&self, heading: &str) -> Figure {
        let entries = self.entries();
        let listed = Vec::from_iter(entries.iter().filter(|(name, _)| !name.is_empty()).cloned());
        let legend = Legend::new(&listed, self.width);
        let width = self.width.max(legend.width());
        let heading = Font::Bold.wrap(heading, width);
        let legend_top = LINE * heading.len() as f64 + 2.0;

        let mut frame = self.frame(width);
        let marks = place_marks(&self.marks, &frame, width);
        let rows = marks.iter().map(|mark| mark.row + 1).max().unwrap_or(0);
        let top = legend_top + LINE * (legend.rows() + rows) as f64 + GAP;
        frame.top += top;
        frame.bottom += top;

        let label = if self.title.is_empty() {
            &self.y.title
        } else {
            &self.title
        };
        let notes: Vec<_> = self
            .notes
            .iter()
            .flat_map(|note| Font::Regular.wrap(note, width))
            .collect();
        let notes_top = frame.bottom + TICK_LABELS + LINE + 2.0;
        let height = notes_top + LINE * notes.len() as f64;
        Figure::draw(label, (width, height), |canvas| {
            canvas.paragraph(&heading, 0.0, Font::Bold, INK);
            legend.draw(canvas, (frame.left.min(width - legend.width()), legend_top));
            canvas.axes(&frame, Foot::Axis);
            draw_marks(canvas, &marks, &frame);
            canvas.paragraph(&notes, notes_top, Font::Regular, SOFT);
            self.draw_series(canvas, &frame, &entries);
        })
    }

    /// Draws charts with the same series, marks and horizontal axis below each other. All those are shown once.
    pub(crate) fn stacked(charts: &[Self], width: f64) -> Figure {
        let first = &charts[0];
        let entries = first.entries();
        let listed = Vec::from_iter(entries.iter().filter(|(name, _)| !name.is_empty()).cloned());
        let legend = Legend::new(&listed, width);
        let width = width.max(legend.width());

        let mut frames = Vec::from_iter(charts.iter().map(|chart| chart.frame(width)));
        let left = frames.iter().map(|frame| frame.left).fold(0.0, f64::max);
        for frame in &mut frames {
            (frame.left, frame.x) = (left, Ruler::horizontal(&first.x, frame.right - left, GAP));
        }
        let marks = place_marks(&first.marks, &frames[0], width);
        let rows = marks.iter().map(|mark| mark.row + 1).max().unwrap_or(0);

        let mut top = 2.0 + LINE * (legend.rows() + rows) as f64 + GAP;
        for frame in &mut frames {
            (frame.top, frame.bottom) = (top, top + frame.bottom);
            top = frame.bottom + BETWEEN_PLOTS;
        }
        let height = top - BETWEEN_PLOTS + TICK_LABELS + LINE + 2.0;

        let titles = Vec::from_iter(charts.iter().map(|chart| chart.y.shown_title()));
        Figure::draw(&titles.join(", "), (width, height), |canvas| {
            legend.draw(canvas, (left.min(width - legend.width()), 2.0));
            for (number, (chart, frame)) in (1..).zip(charts.iter().zip(&frames)) {
                canvas.axes(
                    frame,
                    if number == charts.len() {
                        Foot::Axis
                    } else {
                        Foot::Shared
                    },
                );
                if number == 1 {
                    draw_marks(canvas, &marks, frame);
                } else {
                    marks.iter().for_each(|mark| {
                        mark.draw_line(canvas, frame.top - BETWEEN_PLOTS, frame.bottom)
                    });
                }
                chart.draw_series(canvas, frame, &entries);
            }
        })
    }

    fn draw_series(&self, canvas: &Canvas<'_>, frame: &Frame, entries: &[(String, Look)]) {
        for (index, series) in self.series.iter().enumerate() {
            let turn = index as f64 / self.series.len() as f64;
            series.draw(canvas, frame, entries[index].1, turn);
        }
    }

    /// The label and the look of each series.
    pub(crate) fn entries(&self) -> Vec<(String, Look)> {
        let labels = self.series.iter().map(|line| line.name.clone());
        let mut looks = look::of_lines(&self.series);
        // A line that is alone needs no dashes, which would hide its details.
        if let [only] = &mut looks[..] {
            *only = only.with_dashes(0);
        }
        labels.zip(looks).collect()
    }

    /// The plot at the top of the figure, with margins for the labels of the axes.
    fn frame(&self, width: f64) -> Frame {
        // The title of the vertical axis can overhang the plot a little.
        let height = self
            .height
            .max(Font::Regular.width(&self.y.shown_title()) - 2.0 * LINE);
        let y = Ruler::vertical(&self.y, height);
        let left = LINE + y.label_width() + GAP;
        let overhang = Ruler::horizontal(&self.x, width, 0.0).label_width() / 2.0;
        let right = width - overhang.max(GAP);

        Frame {
            left,
            right,
            top: 0.0,
            bottom: height,
            // The inset keeps the first markers off the vertical axis.
            x: Ruler::horizontal(&self.x, right - left, GAP),
            y,
        }
    }
}

/// The names of the series in a table, each with a sample of its line and its marker.
struct Legend<'a> {
    series: &'a [(String, Look)],
    /// The width of each column.
    columns: Vec<f64>,
}

impl<'a> Legend<'a> {
    /// The legend with the fewest rows that fits into `width`.
    fn new(series: &'a [(String, Look)], width: f64) -> Self {
        let with_rows = |rows: usize| {
            let count = series.len().div_ceil(rows).max(1);
            let column = |first: usize| {
                let names = series
                    .iter()
                    .skip(first)
                    .step_by(count)
                    .map(|(label, _)| label);
                SAMPLE + Font::Regular.widest(names) + 2.0 * GAP
            };
            let columns = (0..count).map(column).collect();
            Self { series, columns }
        };
        let fitting = (1..series.len())
            .map(with_rows)
            .find(|legend| legend.width() <= width);
        fitting.unwrap_or_else(|| with_rows(series.len().max(1)))
    }

    fn width(&self) -> f64 {
        self.columns.iter().sum::<f64>() - GAP
    }

    fn rows(&self) -> usize {
        self.series.len().div_ceil(self.columns.len())
    }

    fn draw(&self, canvas: &Canvas<'_>, (left, top): Point) {
        for (row, entries) in self.series.chunks(self.columns.len()).enumerate() {
            let y = top + LINE * (row as f64 + 0.5);
            let mut x = left;
            for ((label, look), width) in entries.iter().zip(&self.columns) {
                look.draw_line(canvas, &[(x, y), (x + SAMPLE, y)], LINE_WIDTH);
                look.draw_marker(canvas, (x + SAMPLE / 2.0, y));
                let start = (x + SAMPLE + GAP / 2.0, y);
                canvas.text(label, start, HPos::Left, Font::Regular, INK);
                x += width;
            }
        }
    }
}

/// A vertical line whose label has a place above the plot.
#[derive(Debug)]
struct Mark<'a> {
    label: &'a str,
    x: f64,
    /// The left and right end of the label.
    span: (f64, f64),
    /// The row of the label, counted upwards from the plot.
    row: usize,
}

impl Mark<'_> {
    fn draw_line(&self, canvas: &Canvas<'_>, top: f64, bottom: f64) {
        canvas.dashes(&[(self.x, top), (self.x, bottom)], SOFT, 0.9, &[4.0, 3.0]);
    }
}

/// Puts each label to the right of its line, or to the left if the figure ends there. A label goes above all labels
/// that it would touch, so close marks form a staircase.
fn place_marks<'a>(marks: &'a [(f64, String)], frame: &Frame, width: f64) -> Vec<Mark<'a>> {
    let visible = marks
        .iter()
        .filter(|(value, _)| frame.x.axis.contains(*value));
    let mut marks = Vec::from_iter(visible.map(|(value, label)| {
        let x = frame.x_of(*value);
        let length = Font::Regular.width(label) + GAP;
        let start = if x + length > width {
            (x - length).max(0.0)
        } else {
            x
        };
        let span = (start, start + length);
        Mark {
            label,
            x,
            span,
            row: 0,
        }
    }));

    // A label must be placed after the lines that it passes over: first those that point left, from the left, and
    // then the others, from the right.
    let order = |mark: &Mark<'_>| {
        if mark.span.0 < mark.x {
            mark.x
        } else {
            2.0 * width - mark.x
        }
    };
    marks.sort_by(|one, other| order(one).total_cmp(&order(other)));
    for index in 0..marks.len() {
        let (from, to) = marks[index].span;
        let touched = marks[..index]
            .iter()
            .filter(|other| other.span.0 < to && from < other.span.1);
        marks[index].row = touched.map(|other| other.row + 1).max().unwrap_or(0);
    }
    marks
}

fn draw_marks(canvas: &Canvas<'_>, marks: &[Mark<'_>], frame: &Frame) {
    let top_of = |mark: &Mark<'_>| frame.top - LINE * (mark.row + 1) as f64;
    for mark in marks {
        mark.draw_line(canvas, top_of(mark) + 2.0, frame.bottom);
    }

    // Labels that point at each other can still meet a line, so they cover it.
    for mark in marks {
        let (from, to) = (mark.span.0 + GAP / 2.0, mark.span.1 - GAP / 2.0);
        let top = top_of(mark);
        canvas.rectangle((from, top + 1.0), (to, top + LINE - 1.0), PAPER);
        let y = top + LINE / 2.0;
        let (point, anchor) = if mark.span.0 < mark.x {
            ((to, y), HPos::Right)
        } else {
            ((from, y), HPos::Left)
        };
        canvas.text(mark.label, point, anchor, Font::Regular, SOFT);
    }
}

/// Formats a number with `k`, `M` or `G` for thousands, millions and billions, unless that saves no digit.
pub(crate) fn short(value: f64) -> String {
    match value.abs() {
        size if (1e3..1e6).contains(&size) && size.fract() == 0.0 && size % 10.0 > 0.0 => {
            super::thousands(&plain(value))
        }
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
    use crate::record::distinct;

    fn chart(points: Vec<(f64, f64)>) -> Chart {
        let axis = |is_log, range| Axis {
            title: "t".to_owned(),
            is_log,
            range,
            marked: Vec::new(),
            label: plain,
        };
        let series = vec![Series::new("name", 0, points)];
        Chart {
            title: "title".to_owned(),
            ..Chart::new(
                (HALF, 100.0),
                axis(false, (0.0, 10.0)),
                axis(true, (1.0, 100.0)),
                series,
            )
        }
    }

    #[test]
    fn line_is_interrupted_at_points_that_cannot_be_drawn() {
        let chart = chart(vec![
            (0.0, 1.0),
            (1.0, 0.0),
            (2.0, 10.0),
            (3.0, 1e9),
            (11.0, 1.0),
        ]);
        let pieces = chart.series[0].pieces(&chart.frame(HALF));
        let heights =
            |piece: &Vec<Point>| Vec::from_iter(piece.iter().map(|point| point.1.round()));
        assert_eq!(
            Vec::from_iter(pieces.iter().map(heights)),
            [vec![100.0], vec![50.0, 0.0]]
        );
    }

    #[test]
    fn only_a_file_shows_the_title() {
        let chart = chart(vec![(0.0, 1.0), (1.0, 2.0)]);
        assert!(chart.file().contains(">title<") && !chart.svg().contains(">title<"));
    }

    #[test]
    fn each_median_and_the_legend_have_a_marker() {
        let mut chart = chart(vec![(0.0, 10.0), (0.1, 10.0)]);
        chart.series[0].ranges = vec![(1.0, 100.0), (10.0, 10.0)];
        let svg = chart.svg();
        assert_eq!(svg.matches("<circle").count(), 3, "{svg}");

        chart.series[0].ranges[0] = (10.0, 10.0);
        let lines = |svg: &str| svg.matches("<polyline").count();
        assert_eq!(
            lines(&svg) - lines(&chart.svg()),
            3,
            "an error bar has two caps"
        );
    }

    #[test]
    fn all_series_differ_in_the_legend_without_their_colours() {
        let in_grey = |colour| {
            let mut chart = chart(vec![]);
            chart.series.push(chart.series[0].clone());
            chart.series[1].subject = Subject::policy("belady");
            chart.series[0].colour = colour;
            chart.series[0].ranges = vec![(1.0, 1.0)];
            chart.svg().replace(&chart.entries()[0].1.colour.hex(), "")
        };
        assert_eq!(distinct((0..32).map(in_grey)).len(), 32);
    }

    #[test]
    fn series_of_a_policy_has_its_look_whatever_its_index() {
        let drawn = |colour| {
            let mut chart = chart(vec![(0.0, 1.0), (1.0, 2.0)]);
            chart.series[0].subject = Subject::policy("s3fifo");
            chart.series[0].colour = colour;
            chart.svg()
        };
        assert_eq!(drawn(0), drawn(13));
    }

    #[test]
    fn long_legend_has_several_rows() {
        let series = vec![chart(vec![]).entries().remove(0); 30];
        let legend = Legend::new(&series, HALF);
        assert!(legend.width() <= HALF && legend.columns.len() > 1);
        assert!(legend.rows() * legend.columns.len() >= 30);
    }

    #[test]
    fn labels_of_close_marks_do_not_overlap_and_stay_in_the_figure() {
        let marks =
            [0.0, 0.1, 0.1, 5.0, 9.9, 10.0, 11.0].map(|x| (x, "the primary fails".to_owned()));
        let placed = place_marks(&marks, &chart(vec![]).frame(HALF), HALF);
        assert_eq!(placed.len(), 6);
        for (index, one) in placed.iter().enumerate() {
            assert!(one.span.0 >= 0.0 && one.span.1 <= HALF, "{one:?}");
            for other in placed[..index].iter().filter(|other| other.row == one.row) {
                assert!(
                    other.span.1 <= one.span.0 || one.span.1 <= other.span.0,
                    "{placed:?}"
                );
            }
        }
    }

    #[test]
    fn numbers_are_written_short() {
        assert_eq!(
            [0.0, 250.0, 2_500.0, 1e6, 12e9].map(short),
            ["0", "250", "2.5k", "1M", "12G"]
        );
        assert_eq!([1024.0, 32_768.0].map(short), ["1,024", "32,768"]);
        assert_eq!([10.0, 1e3, 2.5e6].map(micros), ["10 us", "1 ms", "2.5 s"]);
        assert_eq!(plain(-0.0), "0");
    }
}
