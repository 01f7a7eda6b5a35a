//! Bar charts as SVG: one group of bars for each scenario, and one bar for each server.
//!
//! Positions are percentages of the width and the text has a fixed size, so a chart is readable at any
//! width. On a page the style sheet gives the colours; a file of its own contains them.

use super::comparison::{Comparison, Line, Score};
use super::page::escape;
use super::{INVALID, number, thousands};
use crate::server::Kind;

/// The heights in pixels of a group's title, and of one bar with the space below it.
const TITLE: usize = 24;
const BAR: usize = 19;
/// The space below each group of bars in an SVG file, in pixels.
const GAP: usize = 10;
/// The minimum width of the column of server names, and the width of a letter, in pixels.
const NAMES: usize = 122;
const LETTER: usize = 7;
/// The width of the column of values, in pixels.
const VALUES: usize = 48;
/// The part of the width that the longest bar takes, in percent.
const LONGEST: f64 = 50.0;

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
    /// The length of the longest name.
    letters: usize,
}

impl Scale {
    fn of<'a>(bars: impl Iterator<Item = &'a Bar> + Clone) -> Self {
        Self {
            most: bars.clone().map(|bar| bar.ends().1).fold(0.0, f64::max),
            letters: bars.map(|bar| bar.name.len()).max().unwrap_or(0),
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
    /// True for Dovetail, whose bars have their own colour.
    pub(crate) is_dovetail: bool,
}

/// The colours of an SVG file: for text, remarks, Dovetail's bars and the bars of other servers.
pub(super) type Theme = [&'static str; 4];
pub(super) const LIGHT: Theme = ["#1f2328", "#59636e", "#56a7d8", "#aeb8c2"];
const DARK: Theme = ["#f0f6fc", "#9198a1", "#4db2ee", "#59636e"];

/// One group of bars for each scenario, all on one scale. Its remark says how many times better Dovetail is than the
/// best other server. If there is only one system, the scenarios are the bars of a single group.
pub(super) fn groups(comparison: &Comparison) -> Vec<Group> {
    let bar = |score: &Score| Bar {
        name: score.limit().map_or(score.system.clone(), |limit| {
            format!("{} ({limit})", score.system)
        }),
        value: score.stats.median,
        range: score.interval.map(|interval| (interval.low, interval.high)),
        is_invalid: score.is_invalid,
        is_dovetail: matches!(score.kind, Kind::Dovetail(_)),
    };
    let group = |line: &Line| Group {
        title: line.scenario.short_name(),
        note: comparison
            .speedup_text(line)
            .map_or_else(String::new, |times| format!("speedup {times}")),
        scale: None,
        bars: line.scores.iter().map(bar).collect(),
    };
    let mut groups: Vec<Group> = comparison.lines.iter().map(group).collect();

    if let ([system], [_, _, ..]) = (&comparison.system_names()[..], &groups[..]) {
        let renamed = |mut group: Group| Bar {
            name: group.bars[0].name.replacen(system, &group.title, 1),
            ..group.bars.remove(0)
        };
        return vec![Group {
            title: (*system).to_owned(),
            note: String::new(),
            scale: None,
            bars: groups.into_iter().map(renamed).collect(),
        }];
    }

    share_scale(&mut groups);
    groups
}

/// Draws all groups on one scale.
pub(super) fn share_scale(groups: &mut [Group]) {
    let scale = Scale::of(groups.iter().flat_map(|group| &group.bars));
    for group in groups {
        group.scale = Some(scale);
    }
}

impl Bar {
    /// The ends of the error bar.
    fn ends(&self) -> (f64, f64) {
        if self.is_invalid {
            return (0.0, 0.0);
        }
        self.range.unwrap_or((self.value, self.value))
    }
}

impl Group {
    fn height(&self) -> usize {
        TITLE + BAR * self.bars.len()
    }

    /// An SVG element for a page.
    pub(super) fn svg(&self) -> String {
        let height = self.height();
        let label = escape(&self.title);
        let bars = self.draw();
        format!(
            "<svg class=\"bars\" width=\"100%\" height=\"{height}\" role=\"img\" \
             aria-label=\"{label}\">\n{bars}</svg>\n"
        )
    }

    /// The SVG elements of the group: its title and note, and each bar with its name and value.
    fn draw(&self) -> String {
        let title = escape(&self.title);
        let note = escape(&self.note);
        let mut out = format!(
            "<text class=\"title\" y=\"15\">{title}</text>\
             <text class=\"note\" x=\"100%\" y=\"15\" text-anchor=\"end\">{note}</text>\n"
        );

        let Scale { most, letters } = self.scale.unwrap_or_else(|| Scale::of(self.bars.iter()));
        let names = NAMES.max(letters * LETTER + GAP) + VALUES;
        let percent = |value: f64| {
            if most > 0.0 {
                LONGEST * value.max(0.0) / most
            } else {
                0.0
            }
        };

        for (bar, index) in self.bars.iter().zip(0..) {
            let top = TITLE + BAR * index;
            let (low, high) = bar.ends();
            let (length, value) = if bar.is_invalid {
                (0.0, INVALID.to_owned())
            } else {
                (bar.value, thousands(&number(bar.value)))
            };
            let [share, low, high] = [length, low, high].map(percent);
            let range = bar.range.map_or_else(String::new, |_| {
                format!("<line class=\"range\" stroke=\"#000\" x1=\"{low:.1}%\" x2=\"{high:.1}%\" y1=\"7\" y2=\"7\"/>")
            });

            let class = if bar.is_dovetail { "dovetail" } else { "other" };
            let y = top + 11;
            let name = escape(&bar.name);
            // Beside the error bar, the value would be read as its end.
            out += &format!(
                "<text y=\"{y}\">{name}</text><g transform=\"translate({names} {top})\">\
                 <rect class=\"{class}\" width=\"{share:.1}%\" height=\"14\" rx=\"2\"/>{range}\
                 <text x=\"-8\" y=\"11\" text-anchor=\"end\">{value}</text></g>\n"
            );
        }
        out
    }
}

/// The paths and texts of the two files that show a chart in the documentation, on a light and on a dark background.
pub(super) fn files(
    name: &str,
    title: &str,
    about: &str,
    groups: &[Group],
) -> [(String, String); 2] {
    [(LIGHT, "light"), (DARK, "dark")].map(|(theme, suffix)| {
        let path = format!("docs/figures/{name}-{suffix}.svg");
        (path, file(title, about, groups, theme))
    })
}

/// A complete SVG file with a title, a line about the values, and all groups below each other.
pub(super) fn file(title: &str, about: &str, groups: &[Group], theme: Theme) -> String {
    file_of_width(400, title, about, groups, theme)
}

/// A file for the whole width of a document. It has a white background, so that it is readable on a dark one.
pub(super) fn wide_file(title: &str, groups: &[Group]) -> String {
    let svg = file_of_width(800, title, "", groups, LIGHT);
    svg.replacen("<style>", "<style>svg{background:#fff}", 1)
}

/// A complete SVG file with a heading, and the groups one below the other.
fn file_of_width(width: usize, title: &str, about: &str, groups: &[Group], theme: Theme) -> String {
    const HEAD: usize = 52;
    // The plot leaves a gap between two pictures that are shown side by side.
    let plot = width - 20;
    let heights = groups.iter().map(|group| group.height() + GAP);
    let height = HEAD + heights.sum::<usize>();

    let [ink, soft, dovetail, other] = theme;
    let title = escape(title);
    let about = escape(about);
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{title}\">\n<style>\
         text{{font:13px system-ui,-apple-system,'Segoe UI',sans-serif;fill:{ink}}}\
         .head{{font-size:16px;font-weight:600}}.title{{font-weight:600}}.note{{fill:{soft}}}\
         line{{stroke:{ink};stroke-width:1.5}}.dovetail{{fill:{dovetail}}}.other{{fill:{other}}}</style>\n\
         <text class=\"head\" y=\"16\">{title}</text><text class=\"note\" y=\"35\">{about}</text>\n"
    );

    let mut top = HEAD;
    for group in groups {
        let height = group.height();
        let bars = group.draw();
        out += &format!("<svg y=\"{top}\" width=\"{plot}\" height=\"{height}\">\n{bars}</svg>\n");
        top += height + GAP;
    }
    out + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::comparison::comparisons;

    fn group() -> Group {
        let bar = |name: &str, value, is_dovetail| Bar {
            name: name.to_owned(),
            value,
            range: None,
            is_invalid: false,
            is_dovetail,
        };
        Group {
            title: "get & set".to_owned(),
            note: "2.00 x".to_owned(),
            scale: None,
            bars: vec![bar("dovetail", 1.0, true), bar("redis", 2.0, false)],
        }
    }

    #[test]
    fn longest_bar_takes_half_of_the_width() {
        let svg = group().svg();
        assert!(svg.contains("class=\"dovetail\" width=\"25.0%\""), "{svg}");
        assert!(svg.contains("class=\"other\" width=\"50.0%\""), "{svg}");
        assert!(svg.contains("get &amp; set"), "{svg}");
    }

    #[test]
    fn file_contains_its_colours_and_refers_to_no_other() {
        let [light, dark] = [LIGHT, DARK].map(|theme| file("t", "a", &[group()], theme));
        assert_ne!(light, dark);
        assert_eq!(
            light.matches("<svg").count(),
            light.matches("</svg>").count()
        );
        assert!(!light.contains("href") && !light.contains("url("));
    }

    #[test]
    fn range_of_the_measurements_is_drawn_over_the_bar() {
        let mut group = group();
        group.bars[1].range = Some((1.0, 4.0));
        let svg = group.svg();
        assert!(svg.contains("x1=\"12.5%\" x2=\"50.0%\""), "{svg}");
        assert!(svg.contains("class=\"other\" width=\"25.0%\""), "{svg}");
    }

    #[test]
    fn groups_share_one_scale_and_invalid_rows_have_no_bar() {
        let rows = [("n=a", "x", 1.0), ("n=a", "y", 99.0), ("n=b", "x", 4.0)];
        let mut rows = rows.map(|(name, system, value)| row(name, system, "s", &[value]));
        rows[1].invalidate("errors");
        let svg = groups(&comparisons(&rows)[0])[0].svg();
        assert!(svg.contains("width=\"12.5%\""), "{svg}");
        assert!(svg.contains(">INVALID<") && !svg.contains("99"), "{svg}");
    }

    #[test]
    fn bars_without_values_have_no_width() {
        let mut empty = group();
        empty.bars.iter_mut().for_each(|bar| bar.value = 0.0);
        assert!(empty.svg().contains("width=\"0.0%\""));
    }
}
