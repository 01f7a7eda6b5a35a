//! A timeline to scale: groups of lanes above a time axis.

use plotters::style::text_anchor::HPos;

use crate::report::axis::{Axis, Ruler};
use crate::report::bars::{DOCUMENT, whisker};
use crate::report::canvas::{
    BAD, Canvas, Figure, Font, Foot, Frame, GOOD, IDLE, INK, LINE, NORMAL, PALETTE, Point, SOFT,
    TICK_LABELS, WARNING,
};

/// The space between the parts of the figure, in pixels.
const GAP: f64 = 10.0;
/// The height of a lane's segments, and of the highest spike.
const BAR: f64 = 20.0;
const SPIKE: f64 = 52.0;
/// The side of a square in the legend.
const SWATCH: f64 = 13.0;
/// A segment is at least this wide, so that a short one stays visible.
const THINNEST: f64 = 2.0;

#[derive(Clone, Debug)]
pub(crate) struct Lanes {
    /// The title of the time axis, with its unit. The axis begins at 0.
    pub(crate) axis: &'static str,
    pub(crate) time_scale: TimeScale,
    /// The meaning of each colour.
    pub(crate) legend: &'static [(Tone, &'static str)],
    pub(crate) groups: Vec<LaneGroup>,
}

/// Whether the groups have one time axis or one each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeScale {
    Shared,
    /// For groups whose durations differ so much that one axis would squeeze the shorter ones.
    PerGroup,
}

#[derive(Clone, Debug)]
pub(crate) struct LaneGroup {
    pub(crate) title: String,
    pub(crate) lanes: Vec<Lane>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Lane {
    pub(crate) name: String,
    /// The outcome in a few words, shown at the right.
    pub(crate) outcome: String,
    /// A second line below the outcome. Only a lane with spikes has room for it.
    pub(crate) remark: String,
    pub(crate) segments: Vec<Segment>,
    /// Pairs of a time and a latency in milliseconds. All lanes draw them on one scale.
    pub(crate) spikes: Vec<(f64, f64)>,
    /// The confidence interval of the time at which the lane ends.
    pub(crate) end_range: Option<(f64, f64)>,
}

/// A period within a lane.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Segment {
    from: f64,
    to: f64,
    tone: Tone,
    /// Shown inside the segment, if it fits.
    label: &'static str,
}

/// The colour of a segment, by what it means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Idle,
    Normal,
    Good,
    Warning,
    Bad,
}

impl Tone {
    fn fill(self, canvas: &Canvas<'_>, top_left: Point, bottom_right: Point) {
        let colour = match self {
            Self::Idle => IDLE,
            Self::Normal => NORMAL,
            Self::Good => GOOD,
            Self::Warning => WARNING,
            Self::Bad => BAD,
        };
        canvas.rectangle(top_left, bottom_right, colour);
        // The border sets this tone apart in greyscale.
        if self == Self::Bad {
            canvas.outline(top_left, bottom_right, INK);
        }
    }
}

impl Segment {
    pub(crate) fn new(from: f64, to: f64, tone: Tone) -> Self {
        Self {
            from,
            to,
            tone,
            label: "",
        }
    }

    pub(crate) fn labelled(self, label: &'static str) -> Self {
        Self { label, ..self }
    }
}

impl Lane {
    /// The last time that the lane shows.
    fn end(&self) -> f64 {
        let segments = self.segments.iter().map(|segment| segment.to);
        let spikes = self.spikes.iter().map(|&(time, _)| time);
        let range = self.end_range.map(|(_, high)| high);
        segments.chain(spikes).chain(range).fold(0.0, f64::max)
    }

    /// The height of the lane's segments, and the space above and below them.
    fn extent(&self) -> (f64, f64) {
        if self.spikes.is_empty() {
            (BAR, 3.0)
        } else {
            // The space keeps the labels of two vertical scales apart.
            (SPIKE, LINE / 2.0)
        }
    }

    fn height(&self) -> f64 {
        let (inner, space) = self.extent();
        inner + 2.0 * space
    }

    /// Draws the lane from `top` downwards. A spike of `highest_spike` milliseconds fills its height.
    fn draw(&self, canvas: &Canvas<'_>, frame: &Frame, top: f64, highest_spike: f64) {
        let (inner, space) = self.extent();
        let top = top + space;
        let (middle, base) = (top + inner / 2.0, top + inner);
        let text = |text: &str, point, anchor, colour| {
            canvas.text(text, point, anchor, Font::Regular, colour);
        };

        let right = frame.right + GAP;
        text(&self.name, (0.0, middle), HPos::Left, INK);
        text(&self.outcome, (right, middle), HPos::Left, INK);
        text(&self.remark, (right, middle + LINE), HPos::Left, SOFT);

        for segment in &self.segments {
            let from = frame.x_of(segment.from);
            // The gap of one pixel separates neighbours of the same colour.
            let width = (frame.x_of(segment.to) - from - 1.0).max(THINNEST);
            segment.tone.fill(canvas, (from, top), (from + width, base));
            if Font::Regular.width(segment.label) <= width {
                text(
                    segment.label,
                    (from + width / 2.0, middle),
                    HPos::Center,
                    INK,
                );
            }
        }

        for &(time, latency) in &self.spikes {
            let x = frame.x_of(time);
            let length = (SPIKE * latency / highest_spike).max(0.5);
            canvas.line(&[(x, base), (x, base - length)], PALETTE[1], 2.0);
        }
        if !self.spikes.is_empty() {
            let x = frame.left - GAP / 2.0;
            text(
                &format!("{highest_spike} ms"),
                (x, top + 4.0),
                HPos::Right,
                SOFT,
            );
            text("0", (x, base - 4.0), HPos::Right, SOFT);
        }

        if let Some((low, high)) = self.end_range {
            whisker(
                canvas,
                (frame.x_of(low), frame.x_of(high)),
                middle,
                INK,
                1.0,
            );
        }
    }
}

/// A group with its place in the figure.
struct Panel<'a> {
    group: &'a LaneGroup,
    frame: Frame,
    foot: Foot,
}

impl Panel<'_> {
    fn draw(&self, canvas: &Canvas<'_>, highest_spike: f64) {
        let Self { group, frame, foot } = self;
        let above = (0.0, frame.top - 0.6 * LINE);
        canvas.text(&group.title, above, HPos::Left, Font::Bold, INK);
        canvas.axes(frame, *foot);

        let mut top = frame.top;
        for lane in &group.lanes {
            lane.draw(canvas, frame, top, highest_spike);
            top += lane.height();
        }
    }
}

impl Lanes {
    /// Draws the timeline; `None` if it has nothing to show. `label` is for screen readers.
    pub(in crate::report) fn figure(&self, label: &str) -> Option<Figure> {
        let swatches = self.swatches();
        let legend_bottom = swatches.last().map_or(0.0, |(_, y)| y + SWATCH);
        let panels = self.panels(legend_bottom)?;
        let height = panels.last()?.frame.bottom + TICK_LABELS + LINE;

        // Spikes have the same scale in the whole figure.
        let spikes = self.lanes().flat_map(|lane| &lane.spikes);
        let highest_spike = spikes.map(|spike| spike.1).fold(1.0, f64::max).ceil();

        Some(Figure::draw(label, (DOCUMENT, height), |canvas| {
            for (&(tone, meaning), &(x, y)) in self.legend.iter().zip(&swatches) {
                tone.fill(canvas, (x, y), (x + SWATCH, y + SWATCH));
                let start = (x + SWATCH + GAP / 2.0, y + SWATCH / 2.0);
                canvas.text(meaning, start, HPos::Left, Font::Regular, INK);
            }
            for panel in &panels {
                panel.draw(canvas, highest_spike);
            }
        }))
    }

    fn lanes(&self) -> impl Iterator<Item = &Lane> {
        self.groups.iter().flat_map(|group| &group.lanes)
    }

    /// The top left corner of each entry of the legend, which takes several lines if necessary.
    fn swatches(&self) -> Vec<Point> {
        let mut corners = Vec::new();
        let (mut x, mut y) = (1.0, 1.0);
        for (_, meaning) in self.legend {
            let width = SWATCH + Font::Regular.width(meaning) + 2.0 * GAP;
            if x + width > DOCUMENT {
                (x, y) = (1.0, y + LINE);
            }
            corners.push((x, y));
            x += width;
        }
        corners
    }

    /// Places the groups that have lanes below each other, from `top` on. `None` if a time axis would be empty.
    fn panels(&self, mut top: f64) -> Option<Vec<Panel<'_>>> {
        let left = Font::Regular.widest(self.lanes().map(|lane| &lane.name)) + 2.0 * GAP;
        let at_right = self.lanes().flat_map(|lane| [&lane.outcome, &lane.remark]);
        let right = DOCUMENT - Font::Regular.widest(at_right) - GAP;

        let groups = Vec::from_iter(self.groups.iter().filter(|group| !group.lanes.is_empty()));
        let groups_per_axis = match self.time_scale {
            TimeScale::Shared => groups.len().max(1),
            TimeScale::PerGroup => 1,
        };

        let mut panels = Vec::new();
        for groups in groups.chunks(groups_per_axis) {
            let lanes = groups.iter().flat_map(|group| &group.lanes);
            let end = lanes.map(Lane::end).fold(0.0, f64::max);
            if end <= 0.0 {
                return None;
            }
            let axis = Axis::from_zero(self.axis, [end]);

            for (index, group) in groups.iter().enumerate() {
                top += GAP + 1.2 * LINE;
                let bottom = top + group.lanes.iter().map(Lane::height).sum::<f64>();
                let frame = Frame {
                    left,
                    right,
                    top,
                    bottom,
                    x: Ruler::horizontal(&axis, right - left, 0.0),
                    y: Ruler::blank(),
                };
                let is_last = index + 1 == groups.len();
                let foot = if is_last { Foot::Axis } else { Foot::Shared };
                panels.push(Panel { group, frame, foot });
                top = bottom;
            }
            top += TICK_LABELS + LINE;
        }
        Some(panels)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::pdf;
    use crate::report::timeline::rectangles;

    fn drawn(segments: Vec<Segment>) -> Option<String> {
        let lane = Lane {
            name: "a & b".to_owned(),
            segments,
            ..Lane::default()
        };
        let group = LaneGroup {
            title: String::new(),
            lanes: vec![lane],
        };
        let lanes = Lanes {
            axis: "s",
            time_scale: TimeScale::Shared,
            legend: &[],
            groups: vec![group],
        };
        Some(lanes.figure("title")?.file())
    }

    #[test]
    fn segments_are_to_scale_and_labels_appear_where_they_fit() {
        let svg = drawn(vec![
            Segment::new(0.0, 0.001, Tone::Bad).labelled("short"),
            Segment::new(1.0, 2.0, Tone::Idle),
            Segment::new(2.0, 4.0, Tone::Good).labelled("long"),
        ]);
        let svg = svg.unwrap();
        let [(start, short), (one, single), (two, double)] = rectangles(&svg)[..] else {
            panic!("{svg}");
        };
        let second = one - start;
        assert_eq!(short, THINNEST);
        for length in [two - one, single + 1.0, (double + 1.0) / 2.0] {
            assert!((length - second).abs() < 0.5, "{svg}");
        }
        assert!(svg.contains(">long<") && !svg.contains(">short<"), "{svg}");
        assert!(
            svg.contains(">a &amp; b<") && svg.contains(">3.5<"),
            "{svg}"
        );
        pdf::from_svg(&svg).unwrap();
        assert_eq!(drawn(Vec::new()), None);
    }

    #[test]
    fn group_with_its_own_axis_fills_the_width() {
        let group = |end| LaneGroup {
            title: String::new(),
            lanes: vec![Lane {
                segments: vec![Segment::new(0.0, end, Tone::Good)],
                ..Lane::default()
            }],
        };
        for (time_scale, axes) in [(TimeScale::Shared, 1), (TimeScale::PerGroup, 2)] {
            let lanes = Lanes {
                axis: "seconds",
                time_scale,
                legend: &[],
                groups: vec![group(0.4), group(4.0)],
            };
            let svg = lanes.figure("title").unwrap().file();
            assert_eq!(svg.matches(">Seconds<").count(), axes);
            let mut bars = rectangles(&svg);
            bars.retain(|&(_, width)| width > DOCUMENT / 2.0);
            assert_eq!(bars.len(), axes);
        }
    }
}
