//! The cells of a run: each shape with each operation, and then few enough to cover every other pair of choices.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use anyhow::{Context as _, Result};

use crate::cell::{Cell, tables};

/// The cells with these names are all in the plan.
const COMPLETE: [&str; 3] = [
    // A hard condition makes Redis need a larger machine, which could hide a fault of the operation itself.
    "light-writes fast-link no-members roomy-disk",
    // A primary chooses the way of a snapshot by its writers, its receiver and its disk together, so pairs are not enough.
    "pages serve steady-writes slow-link no-members",
    "list serve steady-writes slow-link no-members",
];

type Pair = [&'static str; 2];

static ALL: LazyLock<Vec<Cell>> = LazyLock::new(Cell::all);
static PLAN: LazyLock<Vec<Cell>> = LazyLock::new(plan);

fn pairs(cell: Cell) -> Vec<Pair> {
    let mut pairs = Vec::new();
    for (nth, one) in cell.names.iter().enumerate() {
        pairs.extend(cell.names[nth + 1..].iter().map(|other| [*one, *other]));
    }
    pairs
}

/// Begins with the [`COMPLETE`] cells, and adds the cell with the most missing pairs until none is missing.
fn plan() -> Vec<Cell> {
    let is_complete = |cell: &Cell| COMPLETE.iter().any(|names| cell.matches(names));
    let mut plan = Vec::from_iter(ALL.iter().copied().filter(is_complete));
    let mut covered = BTreeSet::from_iter(plan.iter().copied().flat_map(pairs));
    let mut candidates = Vec::from_iter(ALL.iter().map(|cell| (*cell, pairs(*cell))));

    loop {
        candidates.retain_mut(|(_, missing)| {
            missing.retain(|pair| !covered.contains(pair));
            !missing.is_empty()
        });
        // Of equal cells, the first has the mildest conditions, and `max_by_key` takes the last.
        let mildest_last = candidates.iter().rev();
        let Some((cell, missing)) = mildest_last.max_by_key(|(_, missing)| missing.len()) else {
            return plan;
        };
        covered.extend(missing);
        plan.push(*cell);
    }
}

/// The cells for any of the `selections`, which commas separate, in the order of the tables.
///
/// A selection stands for the cells of the plan that have all its names. If there is none, it stands for the first such cell
/// outside the plan.
pub(crate) fn select(selections: &str) -> Result<Vec<Cell>> {
    let mut chosen = Vec::new();
    for selection in selections.split(',') {
        let matches = |cell: &&Cell| cell.matches(selection);
        let first = ALL.iter().find(matches).with_context(|| {
            let tables = tables();
            format!("no cell has all of {selection:?}; a cell has one name from each of {tables:?}")
        })?;

        let planned = Vec::from_iter(PLAN.iter().filter(matches));
        if planned.is_empty() {
            chosen.push(first);
        }
        chosen.extend(planned);
    }

    let in_order = ALL.iter().filter(|cell| chosen.contains(cell));
    Ok(in_order.copied().collect())
}

#[test]
fn the_plan_has_every_pair() {
    let pairs_of = |cells: &[Cell]| BTreeSet::from_iter(cells.iter().copied().flat_map(pairs));
    assert_eq!(pairs_of(&select("").unwrap()), pairs_of(&ALL));
}

#[test]
fn a_cell_can_be_repeated_by_its_name() {
    let last = *PLAN.last().unwrap();
    assert_eq!(select(&last.to_string()).unwrap(), [last]);

    let outside = *ALL.iter().find(|cell| !PLAN.contains(cell)).unwrap();
    assert_eq!(select(&outside.to_string()).unwrap(), [outside]);
    assert!(select("save rewrite").is_err());
}
