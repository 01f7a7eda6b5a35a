//! A timeline to scale: groups of lanes above a time axis.
//!
//! The SVG carries its own light and dark colours, so it is the same on a page and as a file.

use crate::report::chart::plain;
use crate::report::page::escape;

/// The width of the picture, its margin, and the left and right ends of the time axis, in pixels.
const WIDTH: f64 = 760.0;
const MARGIN: f64 = 12.0;
const LEFT: f64 = 140.0;
const RIGHT: f64 = 570.0;
/// The heights of a line of text, of a lane's segments, and of the highest spike.
const LINE: f64 = 26.0;
const BAR: f64 = 20.0;
const SPIKE: f64 = 52.0;
/// The space below a lane with spikes, which keeps the labels of two vertical scales apart.
const BELOW_SPIKES: f64 = 18.0;
/// The approximate width of a letter.
const LETTER: f64 = 6.8;
/// A segment is at least this wide, so that a short one stays visible.
const THINNEST: f64 = 2.0;

const STYLE: &str = "\
.lanes text{font:13px system-ui,-apple-system,'Segoe UI',sans-serif;fill:#1b1f24}\
.lanes .head{font-weight:600}.lanes .soft{fill:#5b6570}.lanes .tiny{font-size:11px}.lanes .paper{fill:#fff}\
.lanes .rule{stroke:#e4e8ec}.lanes .whisker{stroke:#1b1f24;stroke-width:1.3}.lanes .spike{stroke:#d55e00;stroke-width:2}\
.lanes .idle{fill:#d5dbe1}.lanes .normal{fill:#9ccbec}.lanes .good{fill:#8fd9bd}.lanes .warning{fill:#f3d277}\
.lanes .bad{fill:#f2a07b}\
@media screen and (prefers-color-scheme:dark){.lanes text{fill:#e6e9ed}.lanes .soft{fill:#9aa5b1}\
.lanes .paper{fill:#14181d}.lanes .rule{stroke:#2a3038}.lanes .whisker{stroke:#e6e9ed}.lanes .spike{stroke:#ff9248}\
.lanes .idle{fill:#3c4550}.lanes .normal{fill:#24618c}.lanes .good{fill:#1b7053}.lanes .warning{fill:#80661a}\
.lanes .bad{fill:#a8481c}}";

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
#[derive(Clone, Copy, Debug)]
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
    fn class(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Normal => "normal",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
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
}

/// The ends of the scales of the lanes above one time axis.
#[derive(Clone, Copy, Debug)]
struct Scale {
    end: f64,
    /// The distance between two ticks of the time axis.
    step: f64,
    highest_spike: f64,
}

impl Scale {
    fn x(self, time: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * (time / self.end).clamp(0.0, 1.0)
    }

    fn ticks(self) -> impl Iterator<Item = f64> {
        let ticks = (0..=10).map(move |index| f64::from(index) * self.step);
        ticks.take_while(move |&tick| tick <= self.end)
    }
}

impl Lanes {
    /// Draws the timeline; `None` if it has nothing to show. `title` is for screen readers.
    pub(crate) fn svg(&self, title: &str) -> Option<String> {
        let groups = Vec::from_iter(self.groups.iter().filter(|group| !group.lanes.is_empty()));
        if groups.is_empty() {
            return None;
        }
        let groups_per_axis = match self.time_scale {
            TimeScale::Shared => groups.len(),
            TimeScale::PerGroup => 1,
        };

        let mut body = String::new();
        let mut top = self.draw_legend(&mut body);
        for groups in groups.chunks(groups_per_axis) {
            let scale = self.scale(groups)?;
            for group in groups {
                body += &text("head", MARGIN, top + 24.0, &group.title);
                top += LINE + 6.0;
                for lane in &group.lanes {
                    top = draw_lane(lane, scale, top, &mut body);
                }
            }

            for tick in scale.ticks() {
                body += &centred("soft", scale.x(tick), top + 16.0, &plain(tick));
            }
            body += &centred("soft", f64::midpoint(LEFT, RIGHT), top + 36.0, self.axis);
            top += 36.0 + MARGIN;
        }

        let height = top;
        Some(format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"lanes\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" \
             aria-label=\"{}\">\n<style>{STYLE}</style>\n\
             <rect class=\"paper\" width=\"{WIDTH}\" height=\"{height}\" rx=\"8\"/>\n{body}</svg>\n",
            escape(title)
        ))
    }

    /// The scale whose time axis fits `groups`. Spikes have the same scale in the whole picture.
    fn scale(&self, groups: &[&LaneGroup]) -> Option<Scale> {
        let lanes = groups.iter().flat_map(|group| &group.lanes);
        let end = lanes.map(Lane::end).fold(0.0, f64::max);
        if end <= 0.0 {
            return None;
        }

        // The smallest round step that needs at most eight intervals.
        let power = 10_f64.powf((end / 8.0).log10().floor());
        let mut steps = [1.0, 2.0, 5.0, 10.0].into_iter().map(|digit| digit * power);
        let all_lanes = self.groups.iter().flat_map(|group| &group.lanes);
        let spikes = all_lanes.flat_map(|lane| &lane.spikes);
        Some(Scale {
            end,
            step: steps.find(|&step| 8.0 * step >= end)?,
            highest_spike: spikes.map(|&(_, height)| height).fold(1.0, f64::max).ceil(),
        })
    }

    /// Draws the legend, in several lines if necessary. Returns its lower edge.
    fn draw_legend(&self, out: &mut String) -> f64 {
        let (mut x, mut y) = (MARGIN, MARGIN);
        for &(tone, meaning) in self.legend {
            let width = 44.0 + LETTER * meaning.len() as f64;
            if x + width > WIDTH {
                (x, y) = (MARGIN, y + BAR);
            }
            *out += &rectangle(tone, x, y, 14.0, 14.0);
            *out += &text("", x + 20.0, y + 12.0, meaning);
            x += width;
        }
        y + BAR
    }
}

/// Draws a lane whose upper edge is `top`. Returns its lower edge.
fn draw_lane(lane: &Lane, scale: Scale, top: f64, out: &mut String) -> f64 {
    let (height, gap) = if lane.spikes.is_empty() {
        (BAR, LINE - BAR)
    } else {
        (SPIKE, BELOW_SPIKES)
    };
    let (middle, base) = (top + height / 2.0, top + height);
    let bottom = base + gap;

    let grid = scale
        .ticks()
        .map(|tick| format!("M{:.1} {top}V{bottom}", scale.x(tick)));
    *out += &path("rule", &grid.collect::<String>());
    *out += &text("", MARGIN, middle + 4.5, &lane.name);
    *out += &text("", RIGHT + 14.0, middle + 4.5, &lane.outcome);
    if !lane.remark.is_empty() {
        *out += &text("soft", RIGHT + 14.0, middle + 22.0, &lane.remark);
    }

    for segment in &lane.segments {
        let from = scale.x(segment.from);
        // The gap of one pixel separates neighbours of the same colour.
        let width = (scale.x(segment.to) - from - 1.0).max(THINNEST);
        *out += &rectangle(segment.tone, from, top, width, height);
        if !segment.label.is_empty() && LETTER * segment.label.len() as f64 <= width {
            *out += &centred("", from + width / 2.0, middle + 4.5, segment.label);
        }
    }

    if !lane.spikes.is_empty() {
        let spike = |&(time, latency): &(f64, f64)| {
            let length = (SPIKE * latency / scale.highest_spike).max(0.5);
            format!("M{:.1} {base}v-{length:.1}", scale.x(time))
        };
        *out += &path("spike", &lane.spikes.iter().map(spike).collect::<String>());
        let highest = format!("{} ms", scale.highest_spike);
        *out += &centred("soft tiny", LEFT - 20.0, top + 9.0, &highest);
        *out += &centred("soft tiny", LEFT - 8.0, base, "0");
    }

    if let Some((low, high)) = lane.end_range {
        let (low, high) = (scale.x(low), scale.x(high));
        let whisker = format!("M{low:.1} {middle}v4v-8v4H{high:.1}v4v-8");
        *out += &path("whisker", &whisker);
    }
    bottom
}

fn path(class: &str, steps: &str) -> String {
    format!("<path class=\"{class}\" fill=\"none\" d=\"{steps}\"/>\n")
}

fn rectangle(tone: Tone, x: f64, y: f64, width: f64, height: f64) -> String {
    let class = tone.class();
    format!(
        "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{height}\"/>\n"
    )
}

fn text(class: &str, x: f64, y: f64, text: &str) -> String {
    let text = escape(text);
    format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y}\">{text}</text>\n")
}

fn centred(class: &str, x: f64, y: f64, words: &str) -> String {
    text(class, x, y, words).replacen("<text", "<text text-anchor=\"middle\"", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        lanes.svg("title")
    }

    #[test]
    fn segments_are_to_scale_and_labels_appear_where_they_fit() {
        let svg = drawn(vec![
            Segment::new(0.0, 0.001, Tone::Bad).labelled("short"),
            Segment::new(2.0, 4.0, Tone::Good).labelled("long"),
        ]);
        let svg = svg.unwrap();
        assert!(svg.contains("x=\"140.0\" y=\"64\" width=\"2.0\""), "{svg}");
        assert!(
            svg.contains("x=\"355.0\" y=\"64\" width=\"214.0\""),
            "{svg}"
        );
        assert!(svg.contains(">long<") && !svg.contains(">short<"), "{svg}");
        assert!(
            svg.contains(">a &amp; b<") && svg.contains(">3.5<"),
            "{svg}"
        );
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
            let svg = lanes.svg("title").unwrap();
            assert_eq!(svg.matches(">seconds<").count(), axes);
            assert_eq!(svg.matches("width=\"429.0\"").count(), axes);
        }
    }
}
