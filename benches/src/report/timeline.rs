//! Timelines as SVG.
//!
//! [`Lanes`] are drawn to scale, for the lessons. The operations of an anomaly are spaced evenly instead, because only
//! their order matters, and their distances differ by a factor of thousands.

mod lanes;

pub(crate) use self::lanes::{Lane, LaneGroup, Lanes, Segment, TimeScale, Tone};
use super::page::escape;
use super::{capital, chart};
use crate::record::row::Timeline;
use crate::record::{Row, distinct};

/// The width of the column of clients, the margin at the right, the height of an operation, and the width of a letter.
const LEFT: f64 = 190.0;
const RIGHT: f64 = 40.0;
const LANE: f64 = 34.0;
const LETTER: f64 = 6.6;

/// The shortest time line of each system for each anomaly, with a title that names its row.
pub(super) fn of_rows(rows: &[Row]) -> Vec<(String, Timeline)> {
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
pub(super) fn svg(title: &str, timeline: &Timeline) -> String {
    let spans = &timeline.spans;
    let mut times = Vec::from_iter(
        spans
            .iter()
            .flat_map(|span| [span.from, span.to])
            .chain([0.0]),
    );
    times.sort_by(f64::total_cmp);
    times.dedup();
    let step = (chart::WIDE - LEFT - RIGHT) / (times.len() as f64 - 1.0).max(1.0);
    let x = |time: f64| LEFT + step * times.partition_point(|&other| other < time) as f64;

    let bottom = 6.0 + LANE * spans.len() as f64;
    let (width, height) = (chart::WIDE, bottom + 40.0);
    let mut out = format!(
        "<svg class=\"chart\" viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{}\">\n",
        escape(title)
    );
    let text = |class: &str, x: f64, y: f64, text: &str| {
        format!(
            "<text class=\"{class}\" x=\"{x:.1}\" y=\"{y}\">{}</text>\n",
            escape(text)
        )
    };

    for &time in &times {
        let (class, label) = match time {
            0.0 => ("mark", "fault".to_owned()),
            _ => ("grid", format!("{time:.1}")),
        };
        out += &format!("<path class=\"{class}\" d=\"M{:.1} 0V{bottom}\"/>", x(time));
        out += &text("middle note", x(time), bottom + 14.0, &label);
    }

    for (index, span) in spans.iter().enumerate() {
        let y = LANE * (index + 1) as f64 - 6.0;
        let colour = usize::from(index + 1 == spans.len());
        let (from, to) = (x(span.from), x(span.to));
        let start = from
            .min(width - LETTER * span.text.chars().count() as f64)
            .max(0.0);
        out +=
            &format!("<path class=\"c{colour}\" stroke-width=\"8\" d=\"M{from:.1} {y}H{to:.1}\"/>");
        out += &text("note", 0.0, y + 4.0, &span.lane);
        out += &text("", start, y - 9.0, &span.text);
    }

    let mut axis =
        "ms since the fault began, not to scale; no order explains the last reply".to_owned();
    if timeline.omitted > 0 {
        axis += &format!("; {} earlier operations are not shown", timeline.omitted);
    }
    out + &text("middle note", (LEFT + width) / 2.0, bottom + 32.0, &axis) + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::{Span, row};

    #[test]
    fn shortest_time_line_is_drawn_with_evenly_spaced_events() {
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
            panic!("not one time line");
        };
        let svg = svg(title, timeline);
        assert!(
            svg.contains("class=\"c1\" stroke-width=\"8\" d=\"M525.0 28H860.0\""),
            "{svg}"
        );
        assert!(svg.contains("GET x &lt;nil&gt;"), "{svg}");
    }
}
