//! Arranges the results of one metric for figures: which go into the same panel, and which into the same line or bar.

use super::comparison::{Comparison, Score};
use super::style::Style;
use super::title::without_paths;
use crate::parameters::Scenario;

/// The results that share a figure.
#[derive(Debug)]
pub(super) struct Panel<'a> {
    pub(super) columns: Scenario,
    pub(super) lines: Vec<PanelLine<'a>>,
}

/// The results that differ only in the column on the horizontal axis. Without such a column, it is one bar.
#[derive(Debug)]
pub(super) struct PanelLine<'a> {
    pub(super) columns: Scenario,
    pub(super) cells: Vec<Cell<'a>>,
}

#[derive(Debug)]
pub(super) struct Cell<'a> {
    /// The value of the column on the horizontal axis. `None` if the system lacks that setting.
    pub(super) x: Option<String>,
    pub(super) scenario: &'a Scenario,
    pub(super) score: &'a Score,
}

/// All results of the comparison, in the order of their first appearance. `x` is the column on the horizontal axis.
pub(super) fn panels<'a>(
    comparison: &'a Comparison,
    style: &Style,
    x: Option<&str>,
) -> Vec<Panel<'a>> {
    let mut panels: Vec<Panel<'a>> = Vec::new();
    for line in &comparison.lines {
        let scenario = without_paths(
            &line.scenario,
            comparison.lines.iter().map(|other| &other.scenario),
        );
        for score in &line.scores {
            let all = score.columns.and(&scenario);
            let is_panel = |column: &str| style.is_panel(column, scenario.given(column).is_some());
            let of_panel = all.only(|column| Some(column) != x && is_panel(column));
            let of_line = all.only(|column| Some(column) != x && !is_panel(column));

            let panel = find_or_add(
                &mut panels,
                |one| one.columns == of_panel,
                || Panel {
                    columns: of_panel.clone(),
                    lines: Vec::new(),
                },
            );
            let own = find_or_add(
                &mut panel.lines,
                |one| one.columns == of_line,
                || PanelLine {
                    columns: of_line.clone(),
                    cells: Vec::new(),
                },
            );
            own.cells.push(Cell {
                x: x.and_then(|x| all.given(x)).map(str::to_owned),
                scenario: &line.scenario,
                score,
            });
        }
    }
    panels
}

/// The columns of all lines, from which a legend must tell each.
pub(super) fn all_lines<'a>(panels: &'a [Panel<'_>]) -> impl Iterator<Item = &'a Scenario> {
    panels
        .iter()
        .flat_map(|panel| &panel.lines)
        .map(|line| &line.columns)
}

fn find_or_add<T>(
    list: &mut Vec<T>,
    is_it: impl Fn(&T) -> bool,
    new: impl FnOnce() -> T,
) -> &mut T {
    match list.iter().position(is_it) {
        Some(index) => &mut list[index],
        None => list.push_mut(new()),
    }
}
