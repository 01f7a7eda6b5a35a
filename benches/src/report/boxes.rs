//! Box plots: how a metric is distributed over many traces, with one box for each policy.
//!
//! The boxes show the percentiles with which Yang et al. compare policies in "FIFO queues are all you need for cache
//! eviction" (SOSP 2023).

use plotters::style::text_anchor::HPos;

use super::INVALID;
use super::axis::{Axis, Ruler};
use super::bars::whisker;
use super::canvas::{
    Canvas, Colour, Figure, Font, Foot, Frame, GRID, INK, LINE, PAPER, SOFT, TICK_LABELS,
};
use super::chart::HALF;
use super::look::Subject;
use super::marker::{self, Shape};

/// The height of a box, and of a box with the space around it, in pixels.
const BOX: f64 = 14.0;
const ROW: f64 = 22.0;
const GAP: f64 = 8.0;
const KEY_WITH_DOTS: &str = "Box: p25 to p75. Whiskers: p10 to p90. Line: median. Diamond: mean. Dots: traces beyond the whiskers.";
const KEY_WITHOUT_DOTS: &str =
    "Box: p25 to p75. Whiskers: minimum to maximum. Line: median. Diamond: mean.";

/// One or more values, sorted.
#[derive(Clone, Debug)]
pub(crate) struct Distribution(Vec<f64>);

impl Distribution {
    pub(crate) fn of(values: &[f64]) -> Self {
        let mut values = values.to_vec();
        values.sort_by(f64::total_cmp);
        Self(values)
    }

    /// The value of the nearest rank, or the mean of two values if the percentile falls exactly between them. This is
    /// definition 2 of Hyndman and Fan (1996). It treats both ends alike, even with few values.
    pub(crate) fn percentile(&self, percent: usize) -> f64 {
        let count = self.0.len();
        let below = (count * percent).div_ceil(100).max(1) - 1;
        let above = (count * percent / 100).min(count - 1);
        f64::midpoint(self.0[below], self.0[above])
    }

    pub(crate) fn mean(&self) -> f64 {
        self.0.iter().sum::<f64>() / self.0.len() as f64
    }

    /// Whether any value is beyond the whiskers. That takes at least ten values.
    fn has_dots(&self) -> bool {
        let whiskers = self.percentile(10)..=self.percentile(90);
        self.0.iter().any(|value| !whiskers.contains(value))
    }

    fn draw(&self, canvas: &Canvas<'_>, frame: &Frame, y: f64, colour: Colour) {
        let [p10, p25, p75, p90] =
            [10, 25, 75, 90].map(|percent| frame.x_of(self.percentile(percent)));
        let (top, bottom) = (y - BOX / 2.0, y + BOX / 2.0);
        whisker(canvas, (p10, p90), y, colour, 1.2);
        canvas.rectangle((p25, top), (p75, bottom), GRID);
        canvas.outline((p25, top), (p75, bottom), colour);

        let median = frame.x_of(self.percentile(50));
        canvas.line(&[(median, top), (median, bottom)], colour, 2.6);
        let mean = (frame.x_of(self.mean()), y);
        let diamond = Shape::Diamond.corners();
        canvas.polygon(mean, &diamond, 3.4, INK);
        canvas.polygon(mean, &diamond, 2.3, PAPER);

        let all = self.0.iter().map(|&value| frame.x_of(value));
        let mut outside = Vec::from_iter(all.filter(|x| !(p10..=p90).contains(x)));
        // Thousands of traces would give hundreds of dots in one place.
        outside.dedup_by(|next, drawn| (*next - *drawn).abs() < 0.5);
        for x in outside {
            canvas.disc((x, y), 1.6, colour);
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct BoxPlot {
    /// Distinguishes the plot from the others of its block in the names of files.
    pub(crate) name: String,
    pub(crate) title: String,
    /// The title of the axis, with the unit.
    pub(crate) metric: String,
    /// The value that gets a dashed line for comparison.
    pub(crate) baseline: f64,
    /// The label and the subject of each box, and its values unless they are invalid.
    pub(crate) boxes: Vec<(String, Subject, Option<Distribution>)>,
}

impl BoxPlot {
    /// The footnote that explains the elements.
    fn key(&self) -> &'static str {
        let mut valid = self.boxes.iter().filter_map(|(.., values)| values.as_ref());
        if valid.any(Distribution::has_dots) {
            KEY_WITH_DOTS
        } else {
            KEY_WITHOUT_DOTS
        }
    }

    /// The figure, without its title.
    pub(crate) fn figure(&self, width: f64) -> Figure {
        let labels = Vec::from_iter(self.boxes.iter().map(|(label, ..)| label));
        let left = Font::Regular.widest(&labels) + marker::COLUMN + GAP;
        let width = width.max(left + HALF / 3.0);
        let right = width - 2.0 * GAP;
        let key = Font::Regular.wrap(self.key(), width);

        let valid = self.boxes.iter().filter_map(|(.., values)| values.as_ref());
        let values = valid.flat_map(|values| values.0.iter().copied());
        let axis = Axis::fitted(&self.metric, values.chain([self.baseline]));
        let top = GAP / 2.0;
        let frame = Frame {
            left,
            right,
            top,
            bottom: top + ROW * self.boxes.len() as f64,
            x: Ruler::horizontal(&axis, right - left, 0.0),
            y: Ruler::blank(),
        };

        let key_top = frame.bottom + TICK_LABELS + LINE + GAP / 2.0;
        let height = key_top + LINE * key.len() as f64;
        Figure::draw(&self.title, (width, height), |canvas| {
            canvas.axes(&frame, Foot::Axis);
            let x = frame.x_of(self.baseline);
            canvas.dashes(&[(x, top), (x, frame.bottom)], SOFT, 0.9, &[4.0, 3.0]);

            for (index, (label, subject, values)) in self.boxes.iter().enumerate() {
                let y = top + ROW * (index as f64 + 0.5);
                let end = left - GAP - marker::COLUMN;
                canvas.text(label, (end, y), HPos::Right, Font::Regular, INK);
                let policy = subject.policy_look();
                if let Some(look) = policy {
                    look.draw_marker(canvas, (left - GAP - marker::COLUMN / 3.0, y));
                }

                let colour = policy.map_or(INK, |look| look.colour);
                match values {
                    Some(values) => values.draw(canvas, &frame, y, colour),
                    None => canvas.text(INVALID, (left + GAP, y), HPos::Left, Font::Regular, SOFT),
                }
            }
            canvas.paragraph(&key, key_top, Font::Regular, SOFT);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twenty() -> Distribution {
        Distribution::of(&Vec::from_iter((81..=100).rev().map(f64::from)))
    }

    #[test]
    fn percentiles_are_symmetric() {
        let percentiles = [0, 10, 25, 75, 90, 100].map(|percent| twenty().percentile(percent));
        assert_eq!(percentiles, [81.0, 82.5, 85.5, 95.5, 98.5, 100.0]);
        let three = Distribution::of(&[1.0, 2.0, 9.0]);
        assert_eq!(
            [25, 50, 75].map(|percent| three.percentile(percent)),
            [1.0, 2.0, 9.0]
        );
    }

    #[test]
    fn values_beyond_the_whiskers_are_dots_and_invalid_ones_have_no_box() {
        let plot = BoxPlot {
            name: String::new(),
            title: "20 traces".to_owned(),
            metric: "misses, %".to_owned(),
            baseline: 100.0,
            boxes: vec![
                ("arc".to_owned(), Subject::policy("arc"), Some(twenty())),
                ("2q".to_owned(), Subject::policy("2q"), None),
            ],
        };
        let svg = plot.figure(HALF).element();
        assert_eq!(svg.matches("<circle").count(), 4, "{svg}");
        assert_eq!(svg.matches("<rect").count(), 1, "{svg}");
        assert!(
            svg.contains(">INVALID<") && svg.contains(">Misses (%)<"),
            "{svg}"
        );
    }

    #[test]
    fn footnote_explains_only_what_is_drawn() {
        let svg = |traces: u32| {
            let values = Distribution::of(&Vec::from_iter((0..traces).map(f64::from)));
            let plot = BoxPlot {
                name: String::new(),
                title: "traces".to_owned(),
                metric: "misses, %".to_owned(),
                baseline: 100.0,
                boxes: vec![("arc".to_owned(), Subject::policy("arc"), Some(values))],
            };
            plot.figure(HALF).element()
        };
        let parts =
            |traces| ["<circle", "Dots:", "p90", "maximum"].map(|part| svg(traces).contains(part));
        assert_eq!(parts(9), [false, false, false, true]);
        assert_eq!(parts(10), [true, true, true, false]);
    }
}
