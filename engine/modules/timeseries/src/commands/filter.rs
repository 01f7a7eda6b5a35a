//! Filters on labels, such as `room=(hall,cellar)`, and the search for the series that match them.

use super::arguments::{Argv, error};
use super::hot_series;
use crate::series::Series;
use dovetail_acl::KeyAccess;
use dovetail_base::DbIndex;
use dovetail_command::budget::{Budget, OverBudget};
use dovetail_command::{CmdError, Ctx};
use dovetail_dataset::keyspace::{Db, Keyspace};

/// The bytes of input that a series counts as, without its labels and samples.
const SERIES_INPUT: u64 = 128;
/// The steps for reading the next key from the index of labels.
const INDEX_STEPS: u64 = 4;

/// One filter: `name=value`, `name=(a,b)` or `name=`, or one of them with `!=`.
#[derive(Debug)]
struct Condition<'w> {
    name: &'w [u8],
    /// The values that the label may have, in ascending order; `None` for any value.
    values: Option<Vec<&'w [u8]>>,
    /// True if a series matches when it has such a label; false if it matches when it has none.
    is_wanted: bool,
}

impl<'w> Condition<'w> {
    /// Parses `name=value`, `name!=value` or `name=(a,b)`. Returns `None` for anything else.
    fn parse(arg: &'w [u8]) -> Option<Self> {
        let equals_sign = arg.iter().position(|byte| *byte == b'=')?;
        let (name, is_equal) = match &arg[..equals_sign] {
            [name @ .., b'!'] => (name, false),
            name => (name, true),
        };

        let value = &arg[equals_sign + 1..];
        let values = match value.strip_prefix(b"=").unwrap_or(value) {
            [] => None,
            b"()" => Some(Vec::new()),
            [b'(', list @ ..] => {
                let list = list.strip_suffix(b")")?;
                let mut values: Vec<_> = list.split(|byte| *byte == b',').collect();
                values.sort();
                values.dedup();
                if values[0].is_empty() {
                    return None;
                }
                Some(values)
            }
            value => Some(vec![value]),
        };

        // `name=` asks for series without the label, and `name!=` for those with it.
        let is_wanted = is_equal == values.is_some();
        (!name.is_empty()).then_some(Self {
            name,
            values,
            is_wanted,
        })
    }

    fn holds_for(&self, series: &Series) -> bool {
        let values = self.values.as_ref();
        let is_listed = |value| values.is_none_or(|values| values.binary_search(&value).is_ok());
        let mut labels = series.labels.iter();
        labels.any(|(name, value)| name == self.name && is_listed(value)) == self.is_wanted
    }

    /// The listed values, if a matching series must have one of them. Only such a condition can use the index of labels.
    fn required_values(&self) -> Option<&[&'w [u8]]> {
        self.values.as_deref().filter(|_| self.is_wanted)
    }
}

/// The filters of a request. At least one of them requires certain values. The default has none, and matches each series
/// with a label.
#[derive(Debug, Default)]
pub(super) struct Filter<'w>(Vec<Condition<'w>>);

/// A series that matches a filter, and its key.
pub(super) type Match<'k> = (&'k [u8], &'k Series);

impl<'w> Filter<'w> {
    pub(super) fn parse(argv: Argv<'w>) -> Result<Self, CmdError> {
        let conditions: Option<Vec<_>> = argv.iter().map(|arg| Condition::parse(arg)).collect();
        let conditions = conditions.ok_or_else(|| error("failed parsing labels"))?;
        if conditions
            .iter()
            .any(|condition| condition.required_values().is_some())
        {
            Ok(Self(conditions))
        } else {
            Err(error("please provide at least one matcher"))
        }
    }

    /// The matching series of a database, in the order of their keys. Keys in hidden hash slots are left out.
    pub(super) fn find<'k>(
        &self,
        keyspace: &'k Keyspace,
        index: DbIndex,
        budget: &Budget,
    ) -> Result<Vec<Match<'k>>, OverBudget> {
        let db = keyspace.peek_db(index);
        let mut names = self.candidates(db, budget)?;
        names.sort();
        names.dedup();

        let mut matches = Vec::new();
        for name in names {
            let Some(series) = hot_series(db, &keyspace.key(name)) else {
                continue;
            };
            budget.add_input(series.labels.memory() as u64 + SERIES_INPUT);
            budget.spend((self.0.len() * series.labels.len()) as u64)?;
            if self.0.iter().all(|condition| condition.holds_for(series))
                && !keyspace.is_hidden(name)
            {
                matches.push((name, series));
            }
        }
        Ok(matches)
    }

    /// The keys that the index has for the condition with the fewest keys. The index does not count keys, so this
    /// reads the keys of all conditions in turn until those of one condition end.
    fn candidates<'k>(&self, db: &'k Db, budget: &Budget) -> Result<Vec<&'k [u8]>, OverBudget> {
        if self.0.is_empty() {
            return Ok(db.labelled_keys().collect());
        }

        let keys_of = |condition: &'_ Condition<'w>| {
            let name = condition.name;
            let values = condition.required_values()?.to_vec();
            let keys = move |value| db.label_candidates(name, value);
            Some(values.into_iter().flat_map(keys))
        };

        let mut all: Vec<_> = self.0.iter().filter_map(keys_of).collect();
        let mut rarest = 0;
        while all.len() > 1 && all[rarest].next().is_some() {
            // Each round has found one more candidate.
            if rarest == 0 {
                budget.add_input(SERIES_INPUT);
            }
            budget.spend(INDEX_STEPS)?;
            rarest = (rarest + 1) % all.len();
        }

        let keys = self.0.iter().filter_map(keys_of).nth(rarest);
        Ok(keys.into_iter().flatten().collect())
    }
}

/// Leaves out the `matches` that the client's user may not read. Returns whether it may read all.
pub(super) fn retain_readable(ctx: &Ctx<'_>, db: DbIndex, matches: &mut Vec<Match<'_>>) -> bool {
    let len = matches.len();
    matches.retain(|(name, _)| ctx.may_use_keys(db, |user| user.allows_key(name, KeyAccess::READ)));
    matches.len() == len
}
