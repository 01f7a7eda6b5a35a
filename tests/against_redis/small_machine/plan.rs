//! The cells of a run. A fixed seed chooses the shapes, and then few enough cells to cover the combinations that matter.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use anyhow::Result;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

use crate::cell::{Cell, DISK, OPERATION, SHAPE_TABLES, TABLES, TYPE, VALUES, WRITES};

const SEED: u64 = 1;

/// Among the cells with these names, the plan has every combination of the choices in these tables.
///
/// A hard condition makes Redis need a larger machine, which could hide a fault. So the rows leave out those that they do not
/// ask for.
const COMPLETE: [(&str, &[usize]); 5] = [
    // A snapshot treats a write by the size of the values, and by what it knows of the keys in advance.
    ("save no-members roomy-disk", &[VALUES, WRITES]),
    ("save light-writes no-members", &[VALUES, DISK]),
    // A primary chooses the way of a snapshot by its writers, its receiver and its disk together.
    ("string serve steady-writes slow-link no-members", &[DISK]),
    ("1-value load roomy-disk", &[TYPE]),
    ("fast-link no-members roomy-disk", &[TYPE, OPERATION]),
];

/// The cells that have shown a fault. They are in the plan whatever the seed is.
const REGRESSIONS: &str = "\
    list 2-values save throttled-disk,\
    list 48-mb-among-keys save pausing-disk,\
    list 160-values save transactions,\
    list 2-values save undeclared-keys,\
    hash 2-values save expiry,\
    time-series 160-values save madd,\
    vector-set load,\
    bloom fill,\
    list dump,\
    list sort,\
    string 16000-values bulk-loaders,\
    string 16000-values stalled-readers,\
    list serve steady-writes slow-link,\
    list serve steady-writes slow-link small-disk,\
    list serve steady-writes slow-link read-only-disk,\
    list serve steady-writes slow-link tmpfs";

type Pair = [&'static str; 2];

static PLAN: LazyLock<Vec<Cell>> = LazyLock::new(plan);

fn pairs(cell: &Cell) -> impl Iterator<Item = Pair> {
    let names = cell.names;
    (0..TABLES).flat_map(move |one| (0..one).map(move |other| [names[one], names[other]]))
}

/// All cells of some shapes, in a random order. Each type has a shape for each number of values.
fn candidates() -> Vec<Cell> {
    let mut rng = SmallRng::seed_from_u64(SEED);
    let mut shapes = Cell::first().variations(0..SHAPE_TABLES);
    shapes.shuffle(&mut rng);
    let mut seen = BTreeSet::new();
    shapes.retain(|cell| seen.insert([cell.names[TYPE], cell.names[VALUES]]));

    let cells = shapes
        .iter()
        .flat_map(|shape| shape.variations(SHAPE_TABLES..TABLES));
    let mut cells = Vec::from_iter(cells);
    cells.shuffle(&mut rng);
    cells
}

fn plan() -> Vec<Cell> {
    let mut candidates = candidates();
    let mut plan = Vec::new();

    for (names, tables) in COMPLETE {
        let combination = |cell: &Cell| Vec::from_iter(tables.iter().map(|nth| cell.names[*nth]));
        let matches = |cell: &&Cell| cell.matches(names);
        let mut covered = BTreeSet::from_iter(plan.iter().filter(matches).map(combination));
        let matching = candidates.iter().filter(matches);
        plan.extend(matching.filter(|cell| covered.insert(combination(cell))));
    }

    // Every pair of choices occurs. The cells that add most pairs come first.
    let mut covered = BTreeSet::from_iter(plan.iter().flat_map(pairs));
    for enough in (1..=8).rev() {
        candidates.retain(|cell| {
            let missing = pairs(cell).filter(|pair| !covered.contains(pair)).count();
            if missing >= enough {
                covered.extend(pairs(cell));
                plan.push(*cell);
            }
            missing > 0
        });
    }

    let regressions = named(REGRESSIONS).expect("these cells make sense");
    plan.retain(|cell| !regressions.contains(cell));
    plan.extend(regressions);
    plan
}

/// One cell for each of the `selections`, which commas separate. See [`Cell::named`].
pub(crate) fn named(selections: &str) -> Result<Vec<Cell>> {
    selections.split(',').map(Cell::named).collect()
}

/// The cells for any of the `selections`, with those of one shape side by side.
///
/// A selection stands for the cells of the plan that have all its names. If there is none, it names a cell outside the plan.
pub(crate) fn select(selections: &str) -> Result<Vec<Cell>> {
    let mut chosen = Vec::new();
    for selection in selections.split(',') {
        // The plan takes seconds to make, and a full name does not need it.
        let is_partial = selection.split_whitespace().count() < TABLES;
        let plan = if is_partial { PLAN.as_slice() } else { &[] };

        let planned = Vec::from_iter(plan.iter().filter(|cell| cell.matches(selection)));
        if planned.is_empty() {
            chosen.push(Cell::named(selection)?);
        }
        chosen.extend(planned);
    }

    chosen.sort_by_key(|cell| cell.names);
    chosen.dedup();
    Ok(chosen)
}

#[test]
fn the_plan_has_every_pair_in_at_least_200_cells() {
    let planned = BTreeSet::from_iter(PLAN.iter().flat_map(pairs));
    let possible = BTreeSet::from_iter(candidates().iter().flat_map(pairs));
    assert!(planned.is_superset(&possible));
    assert!(PLAN.len() >= 200, "there are {} cells", PLAN.len());
}

#[test]
fn a_cell_can_be_repeated_by_its_name() {
    for cell in PLAN.iter() {
        assert_eq!(select(&cell.to_string()).unwrap(), [*cell]);
    }
    assert!(select("save rewrite").is_err());
    assert!(select("list madd").is_err());
}
