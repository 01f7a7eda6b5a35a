//! A recorded run for the documentation, if it has many metrics in one scenario: one table, and its charts as files.

use crate::record::{MetricKind, Row, Section, distinct};
use crate::report::bars;
use crate::report::blocks::shortened;
use crate::report::comparison::comparisons;
use crate::report::export::file_name;
use crate::report::{INVALID, Table, capital, curves, number, thousands, timeline};

/// A table with a line for each metric, and a column for each system. The metrics by which systems are ranked are bold.
pub(super) fn table(section: &Section) -> Table {
    let rows = shortened(section).0;
    let systems = distinct(rows.iter().map(|row| row.system.as_str()));
    let mut table = Table::new(&[&["", ""], &systems[..]].concat());

    for scenario in distinct(rows.iter().map(|row| &row.scenario)) {
        let rows: Vec<&Row> = rows
            .iter()
            .filter(|row| row.scenario == *scenario)
            .collect();
        let metrics = rows.iter().flat_map(|row| &row.metrics);
        let mut title = scenario.short_name();
        for (label, kind) in distinct(metrics.map(|one| (&one.label, one.kind))) {
            let cell = |system: &&str| {
                let row = rows.iter().find(|row| row.system == *system);
                if row.is_some_and(|row| row.invalid.is_some()) {
                    return INVALID.to_owned();
                }
                let value = row.and_then(|row| row.value_labeled(label));
                value.map_or_else(String::new, |value| match kind {
                    MetricKind::Sum => thousands(&value.to_string()),
                    _ => thousands(&number(value)),
                })
            };

            let stars = if kind.is_ranked() { "**" } else { "" };
            let name = format!("{stars}{label}{stars}");
            let names = [std::mem::take(&mut title), name];
            table.row(names.into_iter().chain(systems.iter().map(cell)).collect());
        }
    }
    table
}

/// Draws the metrics that several systems have as bars, and the curves as lines. Returns the HTML that shows them in
/// a document in `docs/reference/measurements`, and adds their paths and texts to `files`. The names of the files begin with `name`.
pub(super) fn charts(name: &str, section: &Section, files: &mut Vec<(String, String)>) -> String {
    let rows = shortened(section).0;
    let mut html = String::new();
    let mut groups = Vec::new();
    for comparison in comparisons(&rows) {
        for mut group in bars::groups(&comparison, &section.style()) {
            let title = match comparison.lines.len() {
                1 => capital(&comparison.label),
                _ => format!("{}: {}", capital(&group.title), comparison.label),
            };
            group.title = title;
            group.note = String::new();
            if group.bars.len() > 1 {
                groups.push(group);
            }
        }
    }
    if !groups.is_empty() {
        files.extend(bars::files(name, &section.title, "", &groups));
        html += &format!(
            "<picture><source media=\"(prefers-color-scheme: dark)\" srcset=\"../../figures/{name}-dark.svg\"><img\n  \
             src=\"../../figures/{name}-light.svg\" width=\"400\" alt=\"The bold rows of the table as bars\"></picture>\n"
        );
    }

    for (title, charts) in curves::of_benchmark(&rows, &section.style()) {
        for mut chart in charts {
            let file = file_name(&format!("{name} {title} {}", chart.name));
            let text = capital(&title);
            html +=
                &format!("<img src=\"../../figures/{file}.svg\" width=\"800\" alt=\"{text}\">\n");
            chart.title = text;
            files.push((format!("docs/figures/{file}.svg"), chart.file()));
        }
    }

    // One example of each anomaly is enough for a document.
    let mut timelines = timeline::of_rows(&rows);
    timelines.sort_by_key(|(_, timeline)| (timeline.title.clone(), timeline.length()));
    timelines.dedup_by_key(|(_, timeline)| timeline.title.clone());
    for (title, timeline) in timelines {
        let file = file_name(&format!("{name} {}", timeline.title));
        html += &format!(
            "\n{title}:\n\n<img src=\"../../figures/{file}.svg\" width=\"800\" alt=\"{title}\">\n"
        );
        files.push((
            format!("docs/figures/{file}.svg"),
            timeline::figure(&title, &timeline).file(),
        ));
    }
    html
}
