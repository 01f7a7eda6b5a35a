//! Turns the steps of a request into stages, and the names of properties into columns.

use super::collect::Collect;
use super::group::Group;
use super::load::{Load, Origin};
use super::reducers::{Reducer, Role};
use super::request::{Arrange, CollectArgs, PipelineStep, Reduce};
use super::sort::{Order, Sort};
use super::stage::{Formula, Stage};
use crate::budget::refusal;
use crate::expression::{Expression, HIDDEN, MATCHED_TERMS, Value};
use crate::schema::{FieldKind, KeyType, Schema};
use crate::text::utf8_lossy;
use dovetail_command::budget::Budget;
use std::rc::Rc;

/// The rows that `SORTBY` and FT.HYBRID give without `MAX` or `LIMIT`.
const SORTED_ROWS: usize = 10;
/// About the memory for a property that a step names.
const NAME_BYTES: u64 = 128;
/// The most columns of a row.
const COLUMNS_MAX: usize = 2048;
/// The column in which the hits of a KNN query have their distance.
const DISTANCE_COLUMN: usize = 0;

/// How a reply shows a numeric field of a hash.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NumberFormat {
    /// With the digits that the hash has, such as `1.50`.
    AsStored,
    /// As the number that the index has, such as `1.5`.
    Parsed,
}

/// Which fields of the schema a step may read without a `LOAD` before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ImplicitLoad {
    SortableFields,
    AllFields,
}

/// The stages so far.
pub(super) struct Plan<'s> {
    pub(super) stages: Vec<Stage>,
    /// The names of the columns that a row has after the last of `stages`.
    pub(super) names: Vec<Vec<u8>>,
    /// The most columns that the row of a document has at any stage.
    pub(super) width: usize,
    /// The number of columns that `stages` load from documents.
    pub(super) loads: u64,
    /// The columns that hold the index's value for sorting (such as text in lower case). A later `LOAD` replaces it
    /// with the stored value.
    normalized: Vec<usize>,
    pub(super) schema: &'s Schema,
    dialect: u8,
    seed: u64,
    /// Whether the rows are groups, which have no document.
    pub(super) is_grouped: bool,
    loads_all: bool,
    /// Whether a stage needs `matched_terms()`, which can only be computed when the search is done.
    asks_search: bool,
}

/// An error message: `before`, the name in quotes, and `after`.
fn about(before: &str, name: &[u8], after: &str) -> String {
    format!("{before} `{}`{after}", utf8_lossy(name))
}

impl<'s> Plan<'s> {
    /// A plan without stages, for rows that begin with the columns `names`.
    pub(super) const fn new(
        schema: &'s Schema,
        names: Vec<Vec<u8>>,
        dialect: u8,
        seed: u64,
    ) -> Self {
        Self {
            stages: Vec::new(),
            width: names.len(),
            loads: 0,
            names,
            normalized: Vec::new(),
            schema,
            dialect,
            seed,
            is_grouped: false,
            loads_all: false,
            asks_search: false,
        }
    }

    /// Adds the stages for `step`.
    pub(super) fn add(&mut self, step: PipelineStep<'_>, budget: &Budget) -> Result<(), String> {
        self.charge(&step, budget)?;

        match step {
            PipelineStep::LoadAll | PipelineStep::Load(_) if self.is_grouped => {
                return Err("LOAD cannot be applied after projectors or reducers".into());
            }
            PipelineStep::LoadAll if self.loads_all => {}
            PipelineStep::LoadAll => {
                self.loads_all = true;
                self.load_stage(|load| load.loads_all = true);
                if self.schema.key_type == KeyType::Hash {
                    // Replace the index's values for sorting with those that the hash has.
                    for column in self.normalized.clone() {
                        let name = self.names[column].clone();
                        self.load(&name, &name, NumberFormat::AsStored);
                    }
                }
            }
            PipelineStep::Load(paths) => {
                for (path, name) in paths {
                    self.load(path, name, NumberFormat::Parsed);
                }
            }
            PipelineStep::Apply(expression, name) => {
                let formula = self.formula(expression)?;
                let column = self.output_column(name);
                self.stages.push(Stage::Apply(formula, column));
            }
            PipelineStep::Filter(expression) => {
                let formula = self.formula(expression)?;
                self.stages.push(Stage::Filter(formula));
            }
            PipelineStep::Arrange(step) => self.arrange(step)?,
            PipelineStep::Group(names, reducers) => self.group(&names, reducers)?,
        }

        if self.names.len() > COLUMNS_MAX {
            return Err(format!("Cannot have more than {COLUMNS_MAX} properties"));
        }
        Ok(())
    }

    /// Takes the time and memory for resolving the property names of `step` from `budget`.
    fn charge(&self, step: &PipelineStep<'_>, budget: &Budget) -> Result<(), String> {
        let names = match step {
            PipelineStep::Load(paths) => paths.len(),
            PipelineStep::Apply(expression, _) | PipelineStep::Filter(expression) => {
                expression.properties().len()
            }
            PipelineStep::Group(names, reducers) => {
                let collects = reducers.iter().filter_map(|reduce| reduce.collect.as_ref());
                let fields = collects.map(|collect| collect.fields.len().max(self.names.len()));
                names.len() + reducers.len() + fields.sum::<usize>()
            }
            PipelineStep::LoadAll | PipelineStep::Arrange(_) => 0,
        };

        // Each name is compared with all columns.
        let comparisons = names * (self.names.len() + names);
        budget.spend(comparisons as u64 / 4).map_err(refusal)?;
        budget.reserve(names as u64 * NAME_BYTES).map_err(refusal)
    }

    /// Inserts a first stage that sorts the hits, unless the first `SORTBY` or `GROUPBY` makes their order irrelevant.
    /// Returns whether it did. With KNN, the stage sorts by distance, and keeps `nearest` rows.
    pub(super) fn order_hits(&mut self, nearest: Option<usize>, hits_have_values: bool) -> bool {
        let Some(limit) = self.ordered_hits_needed(nearest) else {
            return false;
        };
        let stage = match nearest {
            _ if !hits_have_values => Stage::Order(Order::new(limit)),
            Some(count) => Stage::Sort(Sort::ascending_by(DISTANCE_COLUMN, limit.min(count))),
            None => Stage::Sort(Sort::new([].into(), limit)),
        };
        self.stages.insert(0, stage);
        true
    }

    /// How many of the first hits the stages need in order; `None` if the order is irrelevant. The
    /// first stage that does not work on single rows decides.
    fn ordered_hits_needed(&self, nearest: Option<usize>) -> Option<usize> {
        const ALL: usize = usize::MAX;
        let is_load = |stage: &Stage| matches!(stage, Stage::Load(_));
        for (position, stage) in self.stages.iter().enumerate() {
            return match stage {
                Stage::Load(_) | Stage::Apply(..) | Stage::Filter(_) => continue,
                // No earlier stage drops rows by their values, so only the first hits matter.
                Stage::Limit { skip, left } if self.stages[..position].iter().all(is_load) => {
                    Some(skip.saturating_add(*left))
                }
                Stage::Limit { .. } => Some(ALL),
                Stage::Fuse(_) => None,
                _ if nearest.is_none() && !self.asks_search => None,
                _ => Some(ALL),
            };
        }
        Some(ALL)
    }

    fn column(&self, name: &[u8]) -> Option<usize> {
        self.names.iter().position(|column| column == name)
    }

    /// The column to which a stage writes `name`. It is added if it does not exist.
    fn output_column(&mut self, name: &[u8]) -> usize {
        let column = self.column(name).unwrap_or(self.names.len());
        if column == self.names.len() {
            self.names.push(name.to_vec());
            self.width = self.width.max(self.names.len());
        }
        self.normalized.retain(|normalized| *normalized != column);
        column
    }

    /// Applies `change` to the last stage if that is a [`Load`], and otherwise to a new one.
    fn load_stage(&mut self, change: impl FnOnce(&mut Load)) {
        if let Some(Stage::Load(load)) = self.stages.last_mut() {
            change(load);
            return;
        }
        let mut load = Load {
            columns: Vec::new(),
            loads_all: false,
            dialect: self.dialect,
        };
        change(&mut load);
        self.stages.push(Stage::Load(load));
    }

    /// Loads `path` into the column `name`, unless that column has a value already, and returns the
    /// column.
    fn load(&mut self, path: &[u8], name: &[u8], number_format: NumberFormat) -> usize {
        // A `normalized` column has only the index's sort value (such as text in lower case), so
        // it is loaded again.
        if let Some(column) = self.column(name)
            && !self.normalized.contains(&column)
        {
            return column;
        }

        let origin = match self.schema.field(path) {
            None if path == b"__key" => Origin::Key,
            None if self.schema.key_type == KeyType::Json && !path.starts_with(b"$") => {
                // Neither a field nor a JSONPath: the column stays empty.
                return self.output_column(name);
            }
            None => Origin::Path(path.to_vec()),
            Some((field_index, field)) => match (self.schema.key_type, &field.kind) {
                (KeyType::Hash, FieldKind::Numeric) if number_format == NumberFormat::AsStored => {
                    Origin::Digits(field.path.clone())
                }
                (KeyType::Hash, FieldKind::Numeric) => Origin::Sorted(field_index),
                (KeyType::Json, _) if field.is_sortable && !field.path.contains(&b'*') => {
                    Origin::SortedOrList(field_index, field.path.clone())
                }
                (KeyType::Json, FieldKind::Numeric) => {
                    Origin::Numbers(field_index, field.path.clone())
                }
                _ => Origin::Path(field.path.clone()),
            },
        };

        let column = self.output_column(name);
        self.loads += 1;
        self.load_stage(|load| load.columns.push((column, origin)));
        column
    }

    /// The column from which a stage reads `name`, or `None` if it is not available. Loads the
    /// field of that name first, if `implicit_load` allows it.
    fn read(&mut self, name: &[u8], implicit_load: ImplicitLoad) -> Option<usize> {
        if self.is_grouped || self.column(name).is_some() {
            return self.column(name);
        }

        if name == MATCHED_TERMS {
            let column = self.output_column(name);
            self.asks_search = true;
            self.load_stage(|load| load.columns.push((column, Origin::Terms)));
            return Some(column);
        }

        let (field_index, field) = self.schema.field(name)?;
        let is_loaded = self.loads_all && self.schema.key_type == KeyType::Hash;
        if is_loaded {
            return Some(self.load(name, name, NumberFormat::AsStored));
        }
        if !field.is_sortable {
            return match implicit_load {
                ImplicitLoad::SortableFields => None,
                ImplicitLoad::AllFields => Some(self.load(name, name, NumberFormat::Parsed)),
            };
        }

        let column = self.output_column(name);
        self.normalized.push(column);
        self.load_stage(|load| load.columns.push((column, Origin::Sorted(field_index))));
        Some(column)
    }

    /// Finds the columns of an expression.
    fn formula(&mut self, expression: Expression) -> Result<Formula, String> {
        let columns = expression.properties().iter().map(|name| {
            if self.is_grouped && name == MATCHED_TERMS {
                return Ok(self.output_column(name));
            }
            let column = self.read(name, ImplicitLoad::SortableFields);
            column.ok_or_else(|| about("Property", name, " not loaded nor in pipeline"))
        });
        let columns = columns.collect::<Result<_, _>>()?;
        Ok(Formula(expression, columns))
    }

    /// Adds `SORTBY` and `LIMIT`.
    fn arrange(&mut self, step: Arrange<'_>) -> Result<(), String> {
        let skip = step.offset;
        let left = step.count.unwrap_or(SORTED_ROWS);
        if left == 0 {
            self.stages.push(Stage::Count);
            return Ok(());
        }
        if let Some(keys) = step.keys {
            let keys = keys.into_iter().map(|(name, is_descending)| {
                let key = self
                    .read(name, ImplicitLoad::AllFields)
                    .map(|column| (column, is_descending));
                key.ok_or_else(|| about("Property", name, " not loaded nor in schema"))
            });
            let sort = Sort::new(keys.collect::<Result<_, _>>()?, skip.saturating_add(left));
            self.stages.push(Stage::Sort(sort));
        }
        self.stages.push(Stage::Limit { skip, left });
        Ok(())
    }

    /// The column from which a reducer reads `name`.
    fn reducer_column(&mut self, name: &[u8]) -> Result<usize, String> {
        let column = self.read(name, ImplicitLoad::AllFields);
        column.ok_or_else(|| about("Property", name, " not present in document or pipeline"))
    }

    /// Finds the columns of `COLLECT`. Without `names`, it takes all that the steps so far have given.
    fn collect(&mut self, args: CollectArgs<'_>) -> Result<Rc<Collect>, String> {
        let CollectArgs {
            fields: names,
            order,
        } = args;
        let mut fields = Vec::new();
        for (position, name) in names.iter().enumerate() {
            if names[..position].contains(name) {
                return Err(about("Property", name, " specified more than once"));
            }
            fields.push((Value::text(name), self.reducer_column(name)?));
        }

        if names.is_empty() {
            for (column, name) in self.names.iter().enumerate() {
                if !name.starts_with(HIDDEN) {
                    fields.push((Value::text(name), column));
                }
            }
        }

        let keys = order.keys.into_iter().flatten();
        let keys =
            keys.map(|(name, is_descending)| Ok((self.reducer_column(name)?, is_descending)));
        Ok(Rc::new(Collect {
            fields,
            takes_all: names.is_empty(),
            keys: keys.collect::<Result<_, String>>()?,
            offset: order.offset,
            count: order.count.unwrap_or(usize::MAX),
        }))
    }

    /// Adds `GROUPBY`. Afterwards, rows have only the `properties` and the results of the reducers.
    fn group(&mut self, properties: &[&[u8]], steps: Vec<Reduce<'_>>) -> Result<(), String> {
        let mut columns = Vec::new();
        let mut reducers = Vec::new();
        let mut names = Vec::new();

        for name in properties {
            let column = self.read(name, ImplicitLoad::AllFields);
            columns.push(column.ok_or_else(|| about("No such property", name, ""))?);
            names.push(name.to_vec());
        }

        for step in steps {
            reducers.push(Reducer {
                function: step.function,
                input: step
                    .input
                    .map(|name| self.reducer_column(name))
                    .transpose()?,
                by: step.by.map(|name| self.reducer_column(name)).transpose()?,
                role: Role::Whole,
                collect: step.collect.map(|args| self.collect(args)).transpose()?,
            });
            names.push(step.name);
        }

        for (position, name) in names.iter().enumerate() {
            if names[..position].contains(name) {
                return Err(about("Property", name, " specified more than once"));
            }
        }

        self.stages
            .push(Stage::Group(Group::new(columns, reducers, self.seed)));
        self.names = names;
        self.is_grouped = true;
        Ok(())
    }
}
