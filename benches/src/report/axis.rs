//! The axes of charts: their ranges, their ticks and their titles.

use std::iter::successors;
use std::ops::Range;

use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged};
use plotters::coord::types::RangedCoordf64;

use super::canvas::{Font, whole};
use super::capital;
use super::chart::short;

/// The part of the data's range that a fitted axis adds at each end.
const PADDING: f64 = 0.06;
/// A fitted axis starts at 0 if the lowest value is less than this part of the highest.
const NEAR_ZERO: f64 = 0.1;
/// A fitted axis covers at least this part of its highest value, so that it does not magnify rounding errors.
const MIN_SPAN: f64 = 0.02;
/// The smallest distance between two round ticks, in pixels.
const HORIZONTAL_TICK: f64 = 36.0;
const VERTICAL_TICK: f64 = 22.0;
/// A logarithmic axis draws 0 where it would draw the next marked value divided by this.
const ZERO_STEP: f64 = 5.0;
/// The tolerance for values that are computed to be at the end of a range.
const EPSILON: f64 = 1e-9;

#[derive(Clone, Debug)]
pub(crate) struct Axis {
    /// The title. A unit follows the last comma. A title in double quotes is shown as it is, without them.
    pub(crate) title: String,
    /// Whether the axis is logarithmic. It shows 0 only if it begins there: a little before the next marked value.
    pub(crate) is_log: bool,
    /// The first and last value.
    pub(crate) range: (f64, f64),
    /// The values that get a label on the axis. If this is empty, round numbers get labels.
    pub(crate) marked: Vec<f64>,
    /// Formats the value at a tick.
    pub(crate) label: fn(f64) -> String,
}

impl Axis {
    /// A linear axis that is just large enough for the values. Use it for lines and boxes, which show a value by
    /// their position.
    pub(crate) fn fitted(title: &str, values: impl IntoIterator<Item = f64>) -> Self {
        let (low, high) = extremes(values).unwrap_or_default();
        if low >= 0.0 && low <= NEAR_ZERO * high {
            return Self::from_zero(title, [high]);
        }

        let span = (high - low).max(MIN_SPAN * high.abs());
        let middle = f64::midpoint(low, high);
        let reach = span * (0.5 + PADDING);
        Self::linear(title, (middle - reach, middle + reach))
    }

    /// A linear axis from 0 to the highest value. Use it for bars, which show a value by their length.
    pub(crate) fn from_zero(title: &str, values: impl IntoIterator<Item = f64>) -> Self {
        match extremes(values) {
            Some((_, high)) if high > 0.0 => Self::linear(title, (0.0, high * (1.0 + PADDING))),
            _ => Self::linear(title, (0.0, 1.0)),
        }
    }

    pub(crate) fn logarithmic(title: &str, range: (f64, f64), label: fn(f64) -> String) -> Self {
        Self {
            is_log: true,
            label,
            ..Self::linear(title, range)
        }
    }

    fn linear(title: &str, range: (f64, f64)) -> Self {
        Self {
            title: title.to_owned(),
            is_log: false,
            range,
            marked: Vec::new(),
            label: if range.1 >= 1e4 { short } else { precise },
        }
    }

    /// The title as a figure shows it: "hit ratio, %" becomes "Hit ratio (%)".
    pub(crate) fn shown_title(&self) -> String {
        if let Some(text) = self.title.strip_circumfix('"', '"') {
            return text.to_owned();
        }
        match self.title.rsplit_once(", ") {
            Some((name, unit)) if !self.title.contains('(') => capital(&format!("{name} ({unit})")),
            _ => capital(&self.title),
        }
    }

    /// The position of a value, from 0 to 1 within the range; `None` if it cannot be drawn.
    pub(crate) fn fraction(&self, value: f64) -> Option<f64> {
        let (from, to) = self.range;
        let fraction = if self.is_log && from == 0.0 {
            let zero = self.marked.get(1)? / ZERO_STEP;
            (value.max(zero) / zero).ln() / (to / zero).ln()
        } else if self.is_log {
            (value / from).ln() / (to / from).ln()
        } else {
            (value - from) / (to - from)
        };
        fraction.is_finite().then_some(fraction)
    }

    pub(crate) fn contains(&self, value: f64) -> bool {
        self.fraction(value)
            .is_some_and(|fraction| (-EPSILON..=1.0 + EPSILON).contains(&fraction))
    }

    /// The marked values, or else round numbers. A linear axis gets at most `room` of them.
    fn ticks(&self, room: f64) -> Vec<f64> {
        let (from, to) = self.range;
        let mut ticks = if !self.marked.is_empty() {
            self.marked.clone()
        } else if self.is_log {
            self.logarithmic_ticks()
        } else if (to - from).is_normal() {
            let count = usize::try_from(whole(room.clamp(4.0, 12.0))).unwrap_or_default();
            RangedCoordf64::from(from..to).key_points(count)
        } else {
            Vec::new()
        };
        ticks.retain(|&tick| self.contains(tick));
        ticks
    }

    /// The powers of ten. If there are fewer than three, also their multiples by 2 and 5.
    fn logarithmic_ticks(&self) -> Vec<f64> {
        let first = 10_f64.powf(self.range.0.log10().floor());
        let powers = || successors(Some(first), |power| Some(power * 10.0)).take(30);
        if powers().filter(|&power| self.contains(power)).count() >= 3 {
            return powers().collect();
        }
        let multiples = |power: f64| [power, 2.0 * power, 5.0 * power];
        powers().flat_map(multiples).collect()
    }
}

/// An axis with the ticks that fit its length, as a coordinate of plotters.
#[derive(Clone, Debug)]
pub(crate) struct Ruler {
    pub(crate) axis: Axis,
    ticks: Vec<f64>,
    /// The part of the length that stays empty at each end.
    inset: f64,
}

impl Ruler {
    /// A horizontal axis of `length` pixels, with `inset` pixels free at each end. It leaves out a tick whose label
    /// would touch the previous one.
    pub(crate) fn horizontal(axis: &Axis, length: f64, inset: f64) -> Self {
        let mut ruler = Self {
            axis: axis.clone(),
            ticks: Vec::new(),
            inset: inset / length,
        };

        let mut free_from = f64::NEG_INFINITY;
        for tick in axis.ticks(length / HORIZONTAL_TICK) {
            let middle = length * ruler.fraction(tick);
            let reach = Font::Regular.width(&(axis.label)(tick)) / 2.0 + 3.0;
            if middle - reach >= free_from {
                ruler.ticks.push(tick);
                free_from = middle + reach;
            }
        }
        ruler
    }

    /// A vertical axis of `length` pixels.
    pub(crate) fn vertical(axis: &Axis, length: f64) -> Self {
        Self {
            axis: axis.clone(),
            ticks: axis.ticks(length / VERTICAL_TICK),
            inset: 0.0,
        }
    }

    /// An axis without title and ticks.
    pub(crate) fn blank() -> Self {
        Self {
            axis: Axis::linear("", (0.0, 1.0)),
            ticks: Vec::new(),
            inset: 0.0,
        }
    }

    /// The position of a value along the ruler, from 0 to 1. A value beyond the range is at its end.
    pub(crate) fn fraction(&self, value: f64) -> f64 {
        let fraction = self.axis.fraction(value).unwrap_or(0.0).clamp(0.0, 1.0);
        self.inset + (1.0 - 2.0 * self.inset) * fraction
    }

    /// The width of the widest label, in pixels.
    pub(crate) fn label_width(&self) -> f64 {
        Font::Regular.widest(self.ticks.iter().map(|&tick| (self.axis.label)(tick)))
    }
}

impl Ranged for Ruler {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, (from, to): (i32, i32)) -> i32 {
        from + whole(f64::from(to - from) * self.fraction(*value))
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        if hint.weight().allow_light_points() {
            return Vec::new();
        }
        self.ticks.clone()
    }

    fn range(&self) -> Range<f64> {
        self.axis.range.0..self.axis.range.1
    }
}

/// The lowest and the highest of the finite values.
fn extremes(values: impl IntoIterator<Item = f64>) -> Option<(f64, f64)> {
    let finite = values.into_iter().filter(|value| value.is_finite());
    let ranges = finite.map(|value| (value, value));
    ranges.reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))
}

/// The range of all values above 0, extended to powers of ten; `None` if there are no such values.
pub(crate) fn decades(values: impl IntoIterator<Item = f64>) -> Option<(f64, f64)> {
    let (from, to) = extremes(values.into_iter().filter(|value| *value > 0.0))?;
    let from = from.log10().floor();
    let to = to.log10().ceil();
    Some((10_f64.powf(from), 10_f64.powf(to.max(from + 1.0))))
}

/// Formats a round number with all its decimals, but without the error of its binary form.
fn precise(value: f64) -> String {
    // Adding 0 turns -0 into 0.
    ((value * 1e9).round() / 1e9 + 0.0).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(ruler: &Ruler) -> String {
        let labels = ruler.ticks.iter().map(|&tick| (ruler.axis.label)(tick));
        Vec::from_iter(labels).join(" ")
    }

    #[test]
    fn fitted_axis_spreads_close_values_over_its_length() {
        let axis = Axis::fitted("", [61.0, f64::NAN, 64.0]);
        assert!(axis.fraction(61.0) < Some(0.1) && axis.fraction(64.0) > Some(0.9));
        assert!(axis.contains(61.0) && axis.contains(64.0));
        assert_eq!(Axis::fitted("", [1.0, 64.0]).range.0, 0.0);
    }

    #[test]
    fn every_fitted_axis_has_several_distinct_labels() {
        let cases: [&[f64]; 6] = [&[], &[0.0], &[5.0], &[-3.0], &[-1.0, 1.0], &[1e-4, 2e-4]];
        for values in cases {
            let axis = Axis::fitted("", values.iter().copied());
            assert!(values.iter().all(|&value| axis.contains(value)));
            let labels = labels(&Ruler::vertical(&axis, 200.0));
            let distinct = crate::record::distinct(labels.split(' '));
            assert!(distinct.len() >= 3, "{values:?}: {labels}");
            assert_eq!(distinct.join(" "), labels);
        }
    }

    #[test]
    fn short_logarithmic_axis_has_ticks_between_the_powers_of_ten() {
        for (range, expected) in [((10.0, 1e3), "10 100 1000"), ((3.0, 60.0), "5 10 20 50")] {
            let axis = Axis {
                is_log: true,
                ..Axis::linear("", range)
            };
            assert_eq!(labels(&Ruler::vertical(&axis, 200.0)), expected);
        }
    }

    #[test]
    fn labels_that_would_touch_are_left_out() {
        let axis = Axis {
            marked: vec![1.0, 2.0, 50.0, 100.0],
            ..Axis::linear("", (1.0, 100.0))
        };
        assert_eq!(labels(&Ruler::horizontal(&axis, 300.0, 0.0)), "1 50 100");
    }

    #[test]
    fn unit_is_shown_in_parentheses() {
        let shown = |title: &str| Axis::from_zero(title, []).shown_title();
        assert_eq!(shown("hit ratio, %"), "Hit ratio (%)");
        assert_eq!(shown("clients"), "Clients");

        let style = crate::report::style::style("--label io-threads=io-threads(n)");
        assert_eq!(
            shown(&style.axis_title("io-threads", None)),
            "io-threads(n)"
        );
    }

    #[test]
    fn ranges_reach_the_next_powers_of_ten() {
        assert_eq!(decades([30.0, 0.0, 2_000.0]), Some((10.0, 10_000.0)));
        assert_eq!(decades([10.0]), Some((10.0, 100.0)));
        assert_eq!(decades([0.0]), None);
    }
}
