//! The chart in the README: the median latency of three servers against the offered load.
//!
//! Many readers see no other figure, so it explains itself: its lines have their names beside them, and its conditions
//! are part of it.

use anyhow::{Context as _, Result};
use plotters::style::text_anchor::HPos;

use crate::benchmarks::common::{BYTES, CLIENTS, PIPELINE, SECONDS, WORKLOAD};
use crate::parameters::Scenario;
use crate::record::Section;
use crate::report::axis::{Axis, Ruler, decades};
use crate::report::canvas::{
    Canvas, Figure, Font, Foot, Frame, INK, LINE, Point, SOFT, TICK_LABELS,
};
use crate::report::chart::{micros, plain};
use crate::report::comparison::{Comparison, comparison_by};
use crate::report::look::{self, Look, Subject};

/// The name of each line, and how the version of its server begins. Of Dovetail's variants, the first one is shown.
const SERVERS: [(&str, &str); 3] = [
    ("Dovetail", "dovetail"),
    ("Redis 8.8", "redis-8.8"),
    ("Valkey 9.1", "valkey-9.1"),
];

/// The metric of the section `latency` that the chart shows.
pub(super) const METRIC: &str = "p50 latency, us";

/// The width of the figure and the height of its plot. The README enlarges them, and the text with them.
const WIDTH: f64 = 660.0;
const HEIGHT: f64 = 250.0;
const PADDING: f64 = 12.0;
const LINE_WIDTH: f64 = 2.2;

/// The results of one server.
struct Line {
    name: String,
    look: Look,
    /// The offered loads in millions of requests per second, each with its median latency.
    points: Vec<(f64, f64)>,
    /// The index of the point from which the server is saturated at all loads.
    saturated_from: usize,
}

impl Line {
    /// The line of the first system whose server begins with `prefix`. `None` if a result is missing or invalid.
    fn of(comparison: &Comparison, prefix: &str) -> Option<Self> {
        let first = comparison
            .all_scores()
            .find(|score| score.server().starts_with(prefix))?;
        let system = &first.system;

        let mut points = Vec::new();
        let mut saturated_from = 0;
        for line in &comparison.lines {
            let Some(score) = line.score_of(system).filter(|score| !score.is_invalid) else {
                continue;
            };
            points.push((line.scenario.number("rate")? / 1e6, score.stats.median));
            if !score.is_saturated {
                saturated_from = points.len();
            }
        }

        let label = look::server_label(first.server());
        Some(Self {
            name: match first.columns.given("poller") {
                Some(poller) => format!("{label} ({poller})"),
                None => label,
            },
            // Only saturation changes the dashes here, since the names tell the lines apart.
            look: Subject::of(&first.columns).server_look()?.with_dashes(0),
            points,
            saturated_from,
        })
    }

    fn draw(&self, canvas: &Canvas<'_>, frame: &Frame) {
        let place = |&(load, latency): &(f64, f64)| (frame.x_of(load), frame.y_of(latency));
        let points = Vec::from_iter(self.points.iter().map(place));
        let solid = points.get(..=self.saturated_from).unwrap_or(&points);
        self.look.draw_line(canvas, solid, LINE_WIDTH);
        let saturated = &points[self.saturated_from..];
        self.look.dotted().draw_line(canvas, saturated, LINE_WIDTH);
        for point in points {
            self.look.draw_marker(canvas, point);
        }
    }

    /// Writes the name where the line is furthest from the others. All lines rise, so there is room to the left of the
    /// highest one, and to the right of the others.
    fn draw_name(&self, canvas: &Canvas<'_>, frame: &Frame, all: &[Self]) {
        let ratios = |(load, latency): Point| {
            let others = all.iter().filter(|other| other.name != self.name);
            let beside = others.flat_map(|other| &other.points);
            let beside = beside.filter(move |other| other.0 == load);
            beside.map(move |other| (latency / other.1).ln())
        };
        let room = |point: &Point| ratios(*point).map(f64::abs).fold(f64::INFINITY, f64::min);
        let points = self.points.iter().copied();
        let Some(point) = points.max_by(|one, other| room(one).total_cmp(&room(other))) else {
            return;
        };

        let (x, y) = (frame.x_of(point.0), frame.y_of(point.1));
        let (position, anchor) = if ratios(point).all(|ratio| ratio > 0.0) {
            ((x - PADDING, y - LINE / 4.0), HPos::Right)
        } else {
            ((x + PADDING, y + 0.75 * LINE), HPos::Left)
        };
        canvas.text(&self.name, position, anchor, Font::Bold, self.look.colour);
    }
}

/// The chart as an SVG file.
pub(super) fn file(section: &Section) -> Result<String> {
    let comparison = comparison_by(&section.rows, METRIC).context("no latency was measured")?;
    let line = |(name, prefix): &(&str, &str)| {
        Line::of(&comparison, prefix).with_context(|| format!("{name} has no latencies"))
    };
    let lines = SERVERS.iter().map(line).collect::<Result<Vec<_>>>()?;

    let scenario = &section.rows[0].scenario;
    let command = scenario.text(WORKLOAD).to_uppercase();
    let title =
        format!("Median latency of pipelined {command}s as the load rises (lower is better)");
    let conditions = Font::Regular.wrap(&conditions(scenario, section.runs), WIDTH);

    let points = || lines.iter().flat_map(|line| &line.points);
    let x = Axis {
        label: plain,
        ..Axis::from_zero(
            &format!("offered load, million {command}s per second"),
            points().map(|point| point.0),
        )
    };
    let range = decades(points().map(|point| point.1)).context("no latency is valid")?;
    let y = Axis::logarithmic("median latency, log scale", range, micros);

    let y = Ruler::vertical(&y, HEIGHT);
    let left = LINE + y.label_width() + PADDING;
    let top = LINE + 1.5 * PADDING;
    let frame = Frame {
        left,
        right: WIDTH,
        top,
        bottom: top + HEIGHT,
        x: Ruler::horizontal(&x, WIDTH - left, 0.0),
        y,
    };

    let foot = frame.bottom + TICK_LABELS + LINE + PADDING / 2.0;
    let size = (WIDTH, foot + LINE * conditions.len() as f64);
    let figure = Figure::draw(&title, size, |canvas| {
        canvas.paragraph(std::slice::from_ref(&title), 0.0, Font::Bold, INK);
        canvas.axes(&frame, Foot::Axis);
        for line in &lines {
            line.draw(canvas, &frame);
            line.draw_name(canvas, &frame, &lines);
        }
        canvas.paragraph(&conditions, foot, Font::Regular, SOFT);
    });
    Ok(figure.card(PADDING))
}

fn conditions(scenario: &Scenario, rounds: u32) -> String {
    let [clients, pipeline, bytes, seconds] = [
        CLIENTS.untyped(),
        PIPELINE.untyped(),
        BYTES.untyped(),
        SECONDS.untyped(),
    ]
    .map(|param| scenario.in_words(param));
    format!(
        "One core per server, {clients} connections, pipeline depth {pipeline}, values of {bytes} bytes. Medians of {rounds} \
         rounds of {seconds} s, which vary widely near saturation. Dotted: the server no longer keeps up, and its queue grows."
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Published;
    use super::*;

    #[test]
    fn chart_names_three_servers_and_has_colours_for_a_dark_page() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let published = Published::read(root, "latency").unwrap().unwrap();
        let svg = file(published.section()).unwrap();
        roxmltree::Document::parse(&svg).unwrap();
        for (name, _) in SERVERS {
            assert_eq!(svg.matches(&format!(">{name}")).count(), 1, "{name}");
        }
        assert!(
            svg.contains(&INK.dark_hex()) && svg.contains(">1 ms<"),
            "{svg}"
        );
    }
}
