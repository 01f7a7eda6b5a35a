//! What has changed from one build to another: a table for each metric, with the ratios and their intervals.

use super::Table;
use super::blocks::{Block, shortened};
use super::comparison::{Comparison, Score, comparisons_for, median_text};
use super::screen::ranking::ratio_text;
use super::style::Legend;
use crate::measure::{Ratio, Verdict, ratio};
use crate::record::Section;
use crate::record::join::BUILD;

/// A longer table has only the rows that have changed.
const LONGEST_TABLE: usize = 60;

const UNCHANGED: &str = "the same";
const WITHIN: &str = "within 5 %";
const UNDECIDED: &str = "undecided";

/// Compares each later build with the first. Empty unless the section has several builds.
pub(super) fn blocks(section: &Section) -> Vec<Block> {
    let [old, later @ ..] = &section.builds[..] else {
        return Vec::new();
    };
    let comparisons = comparisons_for(&shortened(section).0, &section.style());
    let mut blocks = Vec::new();
    for new in later {
        for comparison in &comparisons {
            let mut table = table(section, comparison, [old, new]);
            let mut title = format!("{}: change from {old} to {new}", comparison.label);
            let all = table.rows.len() - 1;
            if all > LONGEST_TABLE {
                let is_quiet =
                    |verdict: &String| [UNCHANGED, WITHIN, UNDECIDED].contains(&verdict.as_str());
                table
                    .rows
                    .retain(|cells| !cells.last().is_some_and(is_quiet));
                title += &format!(
                    ", without {} rows that show none",
                    all + 1 - table.rows.len()
                );
            }
            blocks.extend((all > 0).then(|| Block::new(&title, Some(table))));
        }
    }
    blocks
}

/// Says so if the builds have no row in common.
pub(super) fn remark(section: &Section) -> Option<String> {
    (!section.builds.is_empty() && blocks(section).is_empty()).then(|| {
        "The builds cannot be compared, because no row of both has the same parameters, settings and machine.".to_owned()
    })
}

fn table(section: &Section, comparison: &Comparison, [old, new]: [&str; 2]) -> Table {
    let system = |score: &Score| score.columns.only(|column| column != BUILD);
    let (style, systems) = (
        section.style(),
        Vec::from_iter(comparison.all_scores().map(system)),
    );
    let legend = Legend::new(&style, &systems);

    let mut table = Table::new(&["", "system", old, new, "ratio", "verdict"]);
    for line in &comparison.lines {
        let of_build = |build| {
            line.scores
                .iter()
                .filter(move |score| score.columns.given(BUILD) == Some(build))
        };
        for before in of_build(old) {
            if let Some(after) = of_build(new).find(|after| is_same_system(before, after)) {
                let names = [line.scenario.short_name(), legend.name(&system(before))];
                let figures = [median_text(before), median_text(after)];
                table.row([names, figures, change(comparison, before, after)].concat());
            }
        }
    }
    table
}

fn is_same_system(one: &Score, other: &Score) -> bool {
    let settings = one.columns.only(|column| column != BUILD);
    one.columns.0.len() == other.columns.0.len() && settings.is_part_of(&other.columns)
}

/// The ratio of the new value to the old one, and the verdict on it.
fn change(comparison: &Comparison, old: &Score, new: &Score) -> [String; 2] {
    let is_flawed = |score: &Score| score.is_invalid || score.limit().is_some();
    if is_flawed(old) || is_flawed(new) {
        return ["-", "not comparable"].map(str::to_owned);
    }
    if old.values == new.values {
        return ["1.00", UNCHANGED].map(str::to_owned);
    }
    let Some(change) = Ratio::of_independent(&new.values, &old.values) else {
        let times = ratio(new.stats.median, old.stats.median);
        return [super::optional(times), "too few rounds".to_owned()];
    };

    let verdict = match (change.verdict(), comparison.is_higher_better()) {
        (Verdict::Within, _) => WITHIN,
        (Verdict::Undecided, _) => UNDECIDED,
        _ if !comparison.kind.is_ranked() => "changed",
        (Verdict::Ahead, false) | (Verdict::Behind, true) => "better",
        (Verdict::Ahead, true) | (Verdict::Behind, false) => "worse",
    };
    [ratio_text(change), verdict.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    #[test]
    fn each_row_of_both_builds_gets_a_ratio_with_its_interval_and_a_verdict() {
        let noisy = |cost: f64| [1.0, 1.01, 0.99, 1.02, 0.98].map(|noise| noise * cost);
        let rows = vec![
            row("w=get", "build=old", "us", &noisy(1.0)),
            row("w=get", "build=new", "us", &noisy(2.0)),
            row("w=set", "build=old", "us", &noisy(1.0)),
            row("w=set", "build=new", "us", &[1.0; 5]),
            row("w=del", "build=old", "us", &[4.0]),
            row("w=del", "build=new", "us", &[1.0]),
            row("w=incr", "build=new", "us", &[1.0]),
        ];
        let mut section = Section {
            rows,
            builds: vec!["old".to_owned(), "new".to_owned()],
            ..Section::default()
        };
        let table = blocks(&section).remove(0).table.unwrap();
        let changes = Vec::from_iter(table.rows[1..].iter().map(|cells| cells[4..].join(" ")));
        assert_eq!(
            changes,
            [
                "2.00 (1.92-2.08) worse",
                "1.00 (0.98-1.02) within 5 %",
                "0.25 too few rounds"
            ]
        );
        assert_eq!(remark(&section), None);

        section.rows.drain(1..6);
        assert!(remark(&section).is_some());
    }
}
