//! Bar charts: one group of bars for each scenario, and one bar for each server.
//!
//! The bars are horizontal and start at 0. Each is labelled with its name and its value, so none needs its colour.

use plotters::style::text_anchor::HPos;

use super::axis::{Axis, Ruler};
use super::canvas::{
    Canvas, Colour, Figure, Font, Foot, Frame, INK, LINE, PAPER, RULE, SOFT, TICK_LABELS,
};
use super::chart::HALF;
use super::comparison::{Comparison, Score};
use super::look::{DOVETAIL, Look, Subject};
use super::panels::{self, panels};
use super::style::{Legend, Style};
use super::{INVALID, marker, number, thousands};
use crate::server::Kind;

/// The height of a bar, and of a bar with the space around it, in pixels.
const BAR: f64 = 13.0;
const ROW: f64 = 18.0;
/// The space between groups and between columns.
const GAP: f64 = 8.0;
/// The shortest axis. A figure with long names grows to make room for it.
const MIN_AXIS: f64 = 110.0;
/// A group whose longest bar would fill less of an axis than this is too small to read on it.
const MIN_SHARE_OF_AXIS: f64 = 1.0 / 3.0;
/// The width of a figure that spans a document. A wider one would be scaled down, and its text with it.
pub(crate) const DOCUMENT: f64 = 700.0;

/// The bars of one scenario.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Group {
    pub(crate) title: String,
    /// A remark that is shown at the right end of the title line.
    pub(crate) note: String,
    /// The scale that this group shares with others. Without one, its own longest bar decides.
    pub(crate) scale: Option<Scale>,
    pub(crate) bars: Vec<Bar>,
}

/// The common scale that makes the bars of several groups comparable.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Scale {
    /// The value at the end of the longest bar.
    most: f64,
}

impl Scale {
    fn of<'a>(bars: impl Iterator<Item = &'a Bar>) -> Self {
        Self {
            most: bars.map(|bar| bar.ends().1).fold(0.0, f64::max),
        }
    }
}

/// One bar of a chart: the result of one server.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Bar {
    pub(crate) name: String,
    pub(crate) value: f64,
    /// The confidence interval, if the value is a median.
    pub(crate) range: Option<(f64, f64)>,
    /// True if a word stands in place of the bar and its value.
    pub(crate) is_invalid: bool,
    colour: Colour,
    /// The look of the policy that the bar shows. Its marker stands before the name.
    policy: Option<Look>,
}

/// The background for which an SVG file has its colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Theme {
    Light,
    Dark,
}

/// One group of bars for each panel, all on one scale. Its remark says how many times better Dovetail is than the best
/// other server. If there is only one system, the scenarios are the bars of a single group.
pub(crate) fn groups(comparison: &Comparison, style: &Style) -> Vec<Group> {
    let panels = panels(comparison, style, None);
    let legend = Legend::new(style, panels::all_lines(&panels));
    let is_one_system = !style.is_arranged() && comparison.system_names().len() == 1;

    let group = |panel: &panels::Panel<'_>| {
        let title = style.describe(&panel.columns);
        let bar = |line: &panels::PanelLine<'_>| {
            let score = line.cells[0].score;
            let label = match score
                .label
                .clone()
                .unwrap_or_else(|| legend.label(&line.columns))
            {
                label if is_one_system || label.is_empty() => title.clone(),
                label => label,
            };
            Bar::new(&label, score)
        };
        let mut lines = comparison.lines.iter().filter(|_| !style.is_arranged());
        let line = lines.find(|line| line.scenario == *panel.lines[0].cells[0].scenario);
        let speedup = line.and_then(|line| comparison.speedup_text(line));
        Group {
            note: speedup.map_or_else(String::new, |times| format!("speedup {times}")),
            scale: None,
            bars: panel.lines.iter().map(bar).collect(),
            title,
        }
    };
    let mut groups: Vec<Group> = panels.iter().map(group).collect();

    if is_one_system {
        let bars = groups.into_iter().flat_map(|group| group.bars).collect();
        groups = vec![Group {
            title: String::new(),
            note: String::new(),
            scale: None,
            bars,
        }];
    }
    groups.retain(|group| group.bars.iter().any(|bar| !bar.is_invalid));
    share_scale(&mut groups);
    groups
}

/// Draws all groups on one scale.
pub(crate) fn share_scale(groups: &mut [Group]) {
    let scale = Scale::of(groups.iter().flat_map(|group| &group.bars));
    for group in groups {
        group.scale = Some(scale);
    }
}

/// Lets only groups of a similar size share a scale, so that one costly scenario does not shrink the others to slivers.
pub(crate) fn with_readable_scales(mut groups: Vec<Group>) -> Vec<Group> {
    let own_scale = |group: &Group| Scale::of(group.bars.iter());
    let mut largest_first = Vec::from_iter(&mut groups);
    largest_first.sort_by(|one, other| own_scale(other).most.total_cmp(&own_scale(one).most));

    let mut scale: Option<Scale> = None;
    for group in largest_first {
        let own = own_scale(group);
        if scale.is_none_or(|shared| own.most < MIN_SHARE_OF_AXIS * shared.most) {
            scale = Some(own);
        }
        group.scale = scale;
    }
    groups
}

impl Bar {
    /// A bar without an error bar. Only a highlighted one has a colour.
    pub(crate) fn plain(name: &str, value: f64, is_highlighted: bool) -> Self {
        Self {
            name: name.to_owned(),
            value,
            range: None,
            is_invalid: false,
            colour: if is_highlighted {
                DOVETAIL.colour
            } else {
                RULE
            },
            policy: None,
        }
    }

    fn new(label: &str, score: &Score) -> Self {
        let subject = Subject::of(&score.columns);
        let policy = subject.policy_look();
        let server = match score.kind {
            Kind::Dovetail(_) => Some(DOVETAIL),
            Kind::Peer => subject.server_look(),
            Kind::Null(_) => None,
        };
        let limit = score.limit().map(|limit| format!(" ({limit})"));
        Self {
            name: format!("{label}{}", limit.unwrap_or_default()),
            value: score.stats.median,
            range: score.interval.map(|interval| (interval.low, interval.high)),
            is_invalid: score.is_invalid,
            colour: policy.or(server).map_or(RULE, |look| look.colour),
            policy,
        }
    }

    /// The space before the name.
    fn indent(&self) -> f64 {
        self.policy.map_or(0.0, |_| marker::COLUMN)
    }

    /// The ends of the error bar.
    fn ends(&self) -> (f64, f64) {
        if self.is_invalid {
            return (0.0, 0.0);
        }
        self.range.unwrap_or((self.value, self.value))
    }

    fn shown_value(&self) -> String {
        if self.is_invalid {
            return INVALID.to_owned();
        }
        thousands(&number(self.value))
    }

    fn draw(&self, canvas: &Canvas<'_>, frame: &Frame, y: f64) {
        if let Some(look) = self.policy {
            look.draw_marker(canvas, (marker::COLUMN / 3.0, y));
        }
        canvas.text(
            &self.name,
            (self.indent(), y),
            HPos::Left,
            Font::Regular,
            INK,
        );
        // Beside the error bar, the value would be read as its end.
        let end = (frame.left - GAP, y);
        canvas.text(&self.shown_value(), end, HPos::Right, Font::Regular, INK);
        if self.is_invalid {
            return;
        }

        let corner = (frame.x_of(self.value), y + BAR / 2.0);
        canvas.rectangle((frame.left, y - BAR / 2.0), corner, self.colour);
        if let Some((low, high)) = self.range.filter(|(low, high)| low < high) {
            // A pale border keeps the error bar visible on a dark bar.
            let ends = (frame.x_of(low), frame.x_of(high));
            whisker(canvas, ends, y, PAPER, 2.4);
            whisker(canvas, ends, y, INK, 1.0);
        }
    }
}

/// Draws a horizontal line with a cap at each end.
pub(crate) fn whisker(
    canvas: &Canvas<'_>,
    (from, to): (f64, f64),
    y: f64,
    colour: Colour,
    width: f64,
) {
    canvas.line(&[(from, y), (to, y)], colour, width);
    for x in [from, to] {
        canvas.line(&[(x, y - 3.0), (x, y + 3.0)], colour, width);
    }
}

impl Group {
    fn most(&self) -> f64 {
        self.scale
            .unwrap_or_else(|| Scale::of(self.bars.iter()))
            .most
    }
}

/// A group with its place in a figure.
struct Panel<'a> {
    group: &'a Group,
    title: Vec<String>,
    frame: Frame,
    foot: Foot,
}

impl Panel<'_> {
    fn draw(&self, canvas: &Canvas<'_>, width: f64) {
        let Self { group, frame, .. } = self;
        let top = frame.top - LINE * self.title.len() as f64;
        canvas.paragraph(&self.title, top, Font::Bold, INK);
        let end = (width, frame.top - LINE / 2.0);
        canvas.text(&group.note, end, HPos::Right, Font::Regular, SOFT);

        canvas.axes(frame, self.foot);
        for (index, bar) in group.bars.iter().enumerate() {
            bar.draw(canvas, frame, frame.top + ROW * (index as f64 + 0.5));
        }
    }
}

/// The texts around the groups of a figure. Each can be empty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Titles<'a> {
    pub(crate) heading: &'a str,
    /// A remark below the heading.
    pub(crate) about: &'a str,
    /// The metric with its unit.
    pub(crate) axis: &'a str,
}

/// Draws the groups below each other, at least `width` pixels wide. Neighbours with the same scale share an axis.
pub(crate) fn figure(titles: Titles<'_>, groups: &[Group], width: f64) -> Figure {
    let bars = || groups.iter().flat_map(|group| &group.bars);
    let name_widths = bars().map(|bar| bar.indent() + Font::Regular.width(&bar.name));
    let names = name_widths.fold(0.0, f64::max);
    let left = names + Font::Regular.widest(bars().map(Bar::shown_value)) + 2.5 * GAP;
    let width = width.max(left + MIN_AXIS + 2.0 * GAP).ceil();
    let right = width - 2.0 * GAP;

    let heading = Font::Bold.wrap(titles.heading, width);
    let about = Font::Regular.wrap(titles.about, width);
    let mut y = LINE * (heading.len() + about.len()) as f64;
    let mut panels = Vec::new();
    for (index, group) in groups.iter().enumerate() {
        let mut title =
            Font::Bold.wrap(&group.title, width - Font::Regular.width(&group.note) - GAP);
        if title.is_empty() && !group.note.is_empty() {
            title.push(String::new());
        }
        let gap = if y > 0.0 { GAP } else { 0.0 };
        let top = y + gap + LINE * title.len() as f64;
        let bottom = top + ROW * group.bars.len().max(1) as f64;

        let is_shared = groups
            .get(index + 1)
            .is_some_and(|next| next.scale.is_some() && next.scale == group.scale);
        let (foot, below) = match (is_shared, titles.axis) {
            (true, _) => (Foot::Shared, 0.0),
            (false, "") => (Foot::Axis, TICK_LABELS),
            (false, _) => (Foot::Axis, TICK_LABELS + LINE),
        };
        y = bottom + below;

        let axis = Axis::from_zero(titles.axis, [group.most()]);
        let frame = Frame {
            left,
            right,
            top,
            bottom,
            x: Ruler::horizontal(&axis, right - left, 0.0),
            y: Ruler::blank(),
        };
        panels.push(Panel {
            group,
            title,
            frame,
            foot,
        });
    }

    let label = if titles.heading.is_empty() {
        titles.axis
    } else {
        titles.heading
    };
    Figure::draw(label, (width, y + 2.0), |canvas| {
        canvas.paragraph(&heading, 0.0, Font::Bold, INK);
        canvas.paragraph(&about, LINE * heading.len() as f64, Font::Regular, SOFT);
        for panel in &panels {
            panel.draw(canvas, width);
        }
    })
}

/// A figure without a heading, whose axis shows `metric`.
pub(crate) fn of_metric(metric: &str, groups: &[Group], width: f64) -> Figure {
    let titles = Titles {
        axis: metric,
        ..Titles::default()
    };
    figure(titles, groups, width)
}

/// The paths and texts of the two files that show a chart in the documentation, on a light and on a dark background.
pub(crate) fn files(
    name: &str,
    title: &str,
    about: &str,
    groups: &[Group],
) -> [(String, String); 2] {
    [(Theme::Light, "light"), (Theme::Dark, "dark")].map(|(theme, suffix)| {
        let path = format!("docs/figures/{name}-{suffix}.svg");
        (path, file(title, about, groups, theme))
    })
}

/// A transparent SVG file with a heading, a line about the values, and all groups below each other.
pub(crate) fn file(heading: &str, about: &str, groups: &[Group], theme: Theme) -> String {
    let titles = Titles {
        heading,
        about,
        axis: "",
    };
    let svg = figure(titles, groups, HALF).file_on("none");
    match theme {
        Theme::Light => svg,
        Theme::Dark => Colour::all().fold(svg, |svg, colour| {
            svg.replace(&colour.hex(), &colour.dark_hex())
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::comparison::comparisons;

    fn group() -> Group {
        let bar = |name: &str, value| Bar {
            name: name.to_owned(),
            value,
            range: None,
            is_invalid: false,
            colour: RULE,
            policy: None,
        };
        Group {
            title: "get & set".to_owned(),
            note: "2.00 x".to_owned(),
            scale: None,
            bars: vec![bar("dovetail", 1.0), bar("redis", 2.0)],
        }
    }

    fn svg(groups: &[Group]) -> String {
        of_metric("time, s", groups, HALF).file()
    }

    /// The length of each bar, in percent of the first.
    fn lengths(svg: &str) -> Vec<f64> {
        let document = roxmltree::Document::parse(svg).unwrap();
        let bars = document
            .descendants()
            .filter(|node| node.has_tag_name("rect"));
        let widths: Vec<f64> = bars
            .map(|bar| bar.attribute("width").unwrap().parse().unwrap())
            .collect();
        widths
            .iter()
            .map(|width| (100.0 * width / widths[0]).round())
            .collect()
    }

    #[test]
    fn bars_start_at_zero_and_have_names_values_and_an_axis() {
        let svg = svg(&[group()]);
        assert_eq!(lengths(&svg), [100.0, 200.0]);
        for text in [
            ">get &amp; set<",
            ">redis<",
            ">2.00<",
            ">0<",
            ">1.5<",
            ">Time (s)<",
        ] {
            assert!(svg.contains(text), "{text} in {svg}");
        }
    }

    #[test]
    fn file_contains_its_colours_and_refers_to_no_other() {
        let [light, dark] =
            [Theme::Light, Theme::Dark].map(|theme| file("t", "a", &[group()], theme));
        assert!(light.contains(&INK.hex()));
        assert!(
            Colour::all().all(|colour| !dark.contains(&colour.hex())),
            "{dark}"
        );
        assert!(!light.contains("href") && !light.contains("url("));
    }

    #[test]
    fn axis_reaches_the_end_of_the_error_bar() {
        let mut group = group();
        assert!(!svg(&[group.clone()]).contains(">4<"));
        group.bars[1].range = Some((1.0, 4.0));
        assert!(svg(&[group]).contains(">4<"));
    }

    #[test]
    fn groups_share_one_axis_and_invalid_rows_have_no_bar() {
        let rows = [("n=a", "x", 1.0), ("n=a", "y", 99.0), ("n=b", "x", 4.0)];
        let mut rows = rows.map(|(name, system, value)| row(name, system, "s", &[value]));
        rows[1].invalidate("errors");
        let svg = svg(&groups(&comparisons(&rows)[0], &Style::default()));
        assert_eq!(lengths(&svg), [100.0, 400.0]);
        assert_eq!(svg.matches(">Time (s)<").count(), 1);
        assert!(svg.contains(">INVALID<") && !svg.contains(">99"), "{svg}");
    }

    #[test]
    fn only_groups_of_a_similar_size_share_a_scale() {
        let groups = [4.0, 100.0, 8.0, 60.0].map(|value| {
            let mut group = group();
            group.bars[1].value = value;
            group
        });
        let groups = with_readable_scales(groups.into());
        assert_eq!(
            Vec::from_iter(groups.iter().map(Group::most)),
            [8.0, 100.0, 8.0, 100.0]
        );
    }

    #[test]
    fn groups_with_their_own_scales_have_their_own_axes() {
        assert_eq!(svg(&[group(), group()]).matches(">Time (s)<").count(), 2);
    }

    #[test]
    fn bars_without_values_have_no_width() {
        let mut empty = group();
        empty.bars.iter_mut().for_each(|bar| bar.value = 0.0);
        assert_eq!(svg(&[empty]).matches(" width=\"0\"").count(), 2);
    }
}
