//! Timelines.
//!
//! [`Lanes`] are drawn to scale, for the lessons. The operations of an anomaly are spaced evenly instead, because only
//! their order matters, and their distances differ by a factor of thousands.

mod lanes;

use plotters::style::text_anchor::HPos;

pub(crate) use self::lanes::{Lane, LaneGroup, Lanes, Segment, TimeScale, Tone};
use super::canvas::{Figure, Font, GRID, INK, LINE, PALETTE, SOFT};
use super::capital;
use super::chart::WIDE;
use crate::record::row::Timeline;
use crate::record::{Row, distinct};

/// The space after the names of the clients and at the right edge, in pixels.
const GAP: f64 = 30.0;
/// The height of an operation's bar, and of the bar with its text.
const BAR: f64 = 8.0;
const LANE: f64 = 34.0;

/// The shortest timeline of each system for each anomaly, with a title that names its row.
pub(crate) fn of_rows(rows: &[Row]) -> Vec<(String, Timeline)> {
    let all = || {
        rows.iter()
            .flat_map(|row| row.timelines.iter().map(move |timeline| (row, timeline)))
    };
    let shortest = |key: (&String, &String)| {
        let same = all().filter(|(row, timeline)| (&row.system, &timeline.title) == key);
        let (row, timeline) = same.min_by_key(|(_, timeline)| timeline.length())?;
        let title = capital(&timeline.title);
        let title = format!("{title}: {}, {}", row.system, row.scenario.short_name());
        Some((title, timeline.clone()))
    };
    let keys = distinct(all().map(|(row, timeline)| (&row.system, &timeline.title)));
    keys.into_iter().filter_map(shortest).collect()
}

/// Draws a lane for each operation. All distinct times are equally far apart, not to scale.
pub(crate) fn figure(title: &str, timeline: &Timeline) -> Figure {
    let spans = &timeline.spans;
    let ends = spans.iter().flat_map(|span| [span.from, span.to]);
    let mut times = Vec::from_iter(ends.chain([0.0]));
    times.sort_by(f64::total_cmp);
    times.dedup();

    let left = Font::Regular.widest(spans.iter().map(|span| &span.lane)) + GAP;
    let step = (WIDE - left - GAP) / (times.len() as f64 - 1.0).max(1.0);
    let x_of = |time: f64| left + step * times.partition_point(|&other| other < time) as f64;
    let bottom = LANE * spans.len() as f64 + BAR;

    let mut note = "Milliseconds since the fault began, not to scale. No order of the operations explains the last \
        reply."
        .to_owned();
    if timeline.omitted > 0 {
        note += &format!(" Earlier operations not shown: {}.", timeline.omitted);
    }
    let note = Font::Regular.wrap(&note, WIDE);
    let note_top = bottom + 1.5 * LINE;

    let height = note_top + LINE * note.len() as f64;
    Figure::draw(title, (WIDE, height), |canvas| {
        for &time in &times {
            let x = x_of(time);
            let ends = [(x, 0.0), (x, bottom)];
            let label = if time == 0.0 {
                canvas.dashes(&ends, SOFT, 0.9, &[4.0, 3.0]);
                "fault".to_owned()
            } else {
                canvas.line(&ends, GRID, 0.8);
                format!("{time:.1}")
            };
            let below = (x, bottom + 0.7 * LINE);
            canvas.text(&label, below, HPos::Center, Font::Regular, SOFT);
        }

        for (index, span) in spans.iter().enumerate() {
            // The last operation is the anomaly. Its bold text shows that in greyscale too.
            let (font, colour) = if index + 1 == spans.len() {
                (Font::Bold, PALETTE[1])
            } else {
                (Font::Regular, PALETTE[0])
            };
            let base = LANE * (index + 1) as f64;
            let from = x_of(span.from);
            canvas.rectangle((from, base - BAR), (x_of(span.to), base), colour);

            let name = (0.0, base - BAR / 2.0);
            canvas.text(&span.lane, name, HPos::Left, Font::Regular, SOFT);
            let start = from.min(WIDE - font.width(&span.text)).max(0.0);
            let above = (start, base - BAR - 0.6 * LINE);
            canvas.text(&span.text, above, HPos::Left, font, INK);
        }
        canvas.paragraph(&note, note_top, Font::Regular, SOFT);
    })
}

/// The left edge and the width of each rectangle in an SVG, in pixels.
#[cfg(test)]
fn rectangles(svg: &str) -> Vec<(f64, f64)> {
    let document = roxmltree::Document::parse(svg).unwrap();
    let extent = |node: roxmltree::Node<'_, '_>| {
        let units = |name| node.attribute(name).unwrap().parse::<f64>().unwrap();
        let pixels = |name| units(name) / super::canvas::UNITS_PER_PIXEL;
        (pixels("x"), pixels("width"))
    };
    document
        .descendants()
        .filter(|node| node.has_tag_name("rect"))
        .map(extent)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::{Span, row};

    #[test]
    fn shortest_timeline_is_drawn_with_evenly_spaced_events() {
        let span = |from, to| Span {
            lane: "client 1".to_owned(),
            text: "GET x <nil>".to_owned(),
            from,
            to,
        };
        let mut row = row("fault=cut", "redis", "ms", &[1.0]);
        for spans in [vec![span(0.1, 2000.0); 2], vec![span(0.1, 2000.0)]] {
            let (title, omitted) = ("stale read".to_owned(), 0);
            row.draw_timeline(Timeline {
                title,
                omitted,
                spans,
            });
        }
        let [(title, timeline)] = &of_rows(&[row])[..] else {
            panic!("not one timeline");
        };
        let svg = figure(title, timeline).file();
        let [(from, width)] = rectangles(&svg)[..] else {
            panic!("{svg}");
        };
        // The 0.1 ms after the fault take as much space as the two seconds of the operation.
        let fault = Font::Regular.width("client 1") + GAP;
        assert!((from - fault - width).abs() < 1.0, "{svg}");
        crate::report::pdf::from_svg(&svg).unwrap();
        assert!(svg.contains("GET x &lt;nil&gt;"), "{svg}");
    }
}
