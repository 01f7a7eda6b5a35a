//! The cells of a run. A seed chooses some shapes of each type, and then the operations, loads and conditions that meet them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use anyhow::Result;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use crate::cell::{BURST, CONDITIONS, Cell, NAMES, SHAPE_TABLES, TABLES, TYPE, VALUES};

/// The seed of a run that names none.
const USUAL_SEED: u64 = 1;

/// The number of cells that a seed gives.
const CELLS: usize = 200;
/// Each shape is measured at rest, which takes as long as a cell.
const SHAPES_PER_TYPE: usize = 3;
/// Each cell is the best of so many draws: the one with most pairs of choices that the plan lacks.
const CANDIDATES: usize = 4;

/// Each seed gives so many cells with each of these selections. All further cells have a burst, of any command.
const QUOTAS: [(usize, &str); 4] = [
    (
        3,
        "fill, refill, follow, primary-crash, replay, dump, bulk-loaders, stalled-readers,\
        blocked-moves, computed-keys, undeclared-keys, transactions, saturating, expiry members",
    ),
    (6, "load, expiry, save no-burst, rewrite no-burst"),
    // Mass deletion, and what else meets many small keys.
    (
        1,
        "DEL in-pipelines, DEL in-a-transaction, DEL by-keys, DEL by-scan, DEL members,\
        UNLINK in-one-request, UNLINK by-names, UNLINK replica-save,\
        160000-values UNLINK in-one-request, 160000-values DEL in-a-transaction, 160000-values expiry,\
        160000-values EXPIRE, 160000-values SET saturating, 16000-values DEL by-keys",
    ),
    // A primary chooses the way of a snapshot by its writers, its receiver and its disk together.
    (
        1,
        "serve steady-writes slow-link roomy-disk, serve steady-writes slow-link small-disk,\
        serve steady-writes slow-link read-only-disk, serve steady-writes slow-link tmpfs,\
        serve steady-writes slow-link throttled-disk, serve members tmpfs, save pausing-disk, madd, sort, growing-string",
    ),
];

/// The cells that have shown a fault. A run without a seed has them too.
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
    string 1600-values typical-elements 48-mb-among-keys bulk-loaders tight-memory,\
    string 16000-values stalled-readers,\
    list serve steady-writes slow-link,\
    list serve steady-writes slow-link small-disk,\
    list serve steady-writes slow-link read-only-disk,\
    list serve steady-writes slow-link tmpfs,\
    list serve members tmpfs,\
    string 16000-values save DEL by-keys,\
    string 16000-values save EXPIRE by-keys,\
    string 160000-values save UNLINK in-one-request,\
    string 160000-values 96-mb-beside-a-list save throttled-disk DEL in-a-transaction some-keys,\
    list 2-values 48-mb-among-keys save throttled-disk expiry some-keys,\
    list 64-mb rewrite computed-keys members,\
    list 64-mb rewrite blocked-moves members throttled-disk,\
    hash 2-values rewrite members expiry,\
    list 2-values 64-mb rewrite members throttled-disk,\
    set 16-values huge-elements 96-mb-beside-a-list save members COPY by-names some-keys,\
    hash 1600-values tiny-elements save transactions pausing-disk DEL in-a-transaction some-keys";

type Pair = [&'static str; 2];

/// The pairs of choices in a cell. There are so many commands that each counts only once.
fn pairs(cell: &Cell) -> impl Iterator<Item = Pair> {
    let names = cell.names;
    let tables = |end| (0..end).filter(|table| *table != BURST);
    let pairs = tables(TABLES)
        .flat_map(move |one| tables(one).map(move |other| [names[one], names[other]]));
    pairs.chain([[names[BURST]; 2]])
}

/// A plan that is being drawn.
struct Planner {
    rng: SmallRng,
    shapes: Vec<Cell>,
    cells: Vec<Cell>,
    covered: BTreeSet<Pair>,
}

impl Planner {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut shapes = Cell::all_shapes();
        shapes.shuffle(&mut rng);

        // The shapes of a type differ in their number of values. Strings get every number, because only they can be many and small.
        let mut counts = BTreeMap::<_, BTreeSet<_>>::new();
        shapes.retain(|shape| {
            let counts = counts.entry(shape.names[TYPE]).or_default();
            (counts.len() < SHAPES_PER_TYPE || shape.matches("string"))
                && counts.insert(shape.names[VALUES])
        });
        Self {
            rng,
            shapes,
            cells: Vec::new(),
            covered: BTreeSet::new(),
        }
    }

    /// Adds a new cell that has the names in `selection`, and that `is_wanted` accepts.
    fn add(&mut self, selection: &str, is_wanted: impl Fn(&Cell) -> bool) {
        const DRAWS_MAX: usize = 20_000;

        let named = Cell::positions_in(selection);
        let mut candidates = Vec::new();
        for _ in 0..DRAWS_MAX {
            let cell = self.draw(named);
            let is_new = |cell: &Cell| !self.cells.contains(cell);
            candidates.extend(cell.filter(|cell| is_wanted(cell) && is_new(cell)));
            if candidates.len() == CANDIDATES {
                break;
            }
        }

        // Rarely, no shape of this seed suits the selection.
        let new_pairs = |cell: &Cell| {
            let pairs = pairs(cell).filter(|pair| !self.covered.contains(pair));
            pairs.count()
        };
        if let Some(best) = candidates.into_iter().max_by_key(new_pairs) {
            self.covered.extend(pairs(&best));
            self.cells.push(best);
        }
    }

    /// Chooses from one table after the other. Returns `None` if these choices do not go with the `named` ones.
    fn draw(&mut self, named: [Option<usize>; TABLES]) -> Option<Cell> {
        let mut cell = *self.shapes.choose(&mut self.rng)?;
        for (table, named) in named.into_iter().enumerate() {
            cell = match named {
                Some(position) if table < SHAPE_TABLES => {
                    Some(cell).filter(|cell| cell.with(table, position) == *cell)?
                }
                None if table < SHAPE_TABLES => cell,
                Some(position) => {
                    Some(cell.with(table, position)).filter(|cell| cell.makes_sense())?
                }
                None => self.vary(cell, table),
            };
        }
        Some(cell)
    }

    /// Makes a random choice from a table. The first choice always makes sense.
    fn vary(&mut self, cell: Cell, table: usize) -> Cell {
        // Hard conditions make Redis need a larger machine, which could hide a fault. So the first choice is the most frequent.
        if CONDITIONS.contains(&table) && self.rng.random_bool(0.5) {
            return cell;
        }

        let choices = iter::repeat_with(|| self.rng.random_range(0..NAMES[table].len()));
        let mut cells = choices.map(|position| cell.with(table, position));
        cells.find(|cell| cell.makes_sense()).unwrap_or(cell)
    }
}

fn generate(seed: u64) -> Vec<Cell> {
    let mut planner = Planner::new(seed);
    for (count, selections) in QUOTAS {
        for selection in selections.split(',') {
            (0..count).for_each(|_| planner.add(selection, |_| true));
        }
    }
    while planner.cells.len() < CELLS {
        planner.add("", |cell| cell.burst.is_some());
    }
    planner.cells
}

/// One cell for each of the `selections`, which commas separate. See [`Cell::named`].
pub(crate) fn named(selections: &str) -> Result<Vec<Cell>> {
    selections.split(',').map(Cell::named).collect()
}

/// The cells for any of the `selections`, with those of one shape side by side.
///
/// A selection stands for the cells of the plan that have all its names. If there is none, it names a cell outside the plan.
pub(crate) fn select(seed: Option<u64>, selections: &str) -> Result<Vec<Cell>> {
    let mut plan = generate(seed.unwrap_or(USUAL_SEED));
    if seed.is_none() {
        plan.extend(named(REGRESSIONS)?);
    }

    let mut chosen = Vec::new();
    for selection in selections.split(',') {
        let planned = Vec::from_iter(plan.iter().filter(|cell| cell.matches(selection)));
        match selection.trim() {
            "regressions" => chosen.extend(named(REGRESSIONS)?),
            _ if planned.is_empty() => chosen.push(Cell::named(selection)?),
            _ => chosen.extend(planned),
        }
    }

    chosen.sort_by_key(|cell| cell.names);
    chosen.dedup();
    Ok(chosen)
}

#[test]
fn each_seed_gives_new_cells_and_fills_the_quotas() {
    let mut earlier = Vec::new();
    for seed in 1..=3 {
        let plan = generate(seed);
        for (count, selections) in QUOTAS {
            for selection in selections.split(',') {
                let found = plan.iter().filter(|cell| cell.matches(selection)).count();
                assert!(found >= count, "seed {seed} has {found} of {selection}");
            }
        }

        let new = plan.iter().filter(|cell| !earlier.contains(*cell)).count();
        assert!(new >= CELLS * 95 / 100, "seed {seed} has {new} new cells");
        earlier.extend(plan);
    }

    for (_, names) in NAMES.iter().enumerate().filter(|(nth, _)| *nth != BURST) {
        for name in names {
            assert!(earlier.iter().any(|cell| cell.matches(name)), "{name}");
        }
    }
}

#[test]
fn a_cell_can_be_repeated_by_its_name() {
    let plan = select(None, "").unwrap();
    let names = Vec::from_iter(plan.iter().map(Cell::to_string));
    assert_eq!(select(Some(2), &names.join(",")).unwrap(), plan);
    assert!(select(None, "save rewrite").is_err());
    assert!(select(None, "list madd").is_err());
}
