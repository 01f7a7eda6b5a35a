//! The metrics of the indexes for INFO, `/metrics` and the status page, and their alerts.
//!
//! Cost: a report reads a few counters for each field of each index.

use super::{Catalog, DB, Index};
use dovetail_base::Micros;
use dovetail_command::module::report::{
    AlertType, Audience, Condition, Item, Metric, Report, Unit,
};
use dovetail_dataset::keyspace::Keyspace;
use std::cell::Ref;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// An alert about failures stays for so long after the last one.
const ALERT_TIME: Micros = Micros::from_secs(60);

/// The alerts that search can raise.
pub const ALERTS: &[&AlertType] = &[&WAITS_FOR_MEMORY, &FAILURES];

const WAITS_FOR_MEMORY: AlertType = AlertType {
    name: "index-waits-for-memory",
    meaning: "A search index does not fit within `maxmemory`, so its queries fail. See \
        [Search](../search.md#while-an-index-is-built).",
    remedy: "Raise `maxmemory`, delete data, or drop an index.",
};

const FAILURES: AlertType = AlertType {
    name: "index-failures",
    meaning: "A value did not fit its field in the last minute, so searches do not find it. An invalid vector keeps its \
        whole document out of the index.",
    remedy: "Find the index in `INFO search`, and the last key and its error in `FT.INFO`. Correct the value or the schema.",
};

const fn metric(name: &'static str, unit: Unit, help: &'static str) -> Metric {
    Metric { name, unit, help }
}

/// The columns, in the order of [`Figures::values`].
#[rustfmt::skip]
const METRICS: &[Metric] = &[
    metric("documents", Unit::Things, "Number of documents."),
    metric("memory", Unit::Bytes, "Memory of the index, without the keys and values themselves."),
    metric("progress", Unit::Percent, "How much is built. For all indexes together, that of the least complete one."),
    metric("indexing_failures", Unit::Events, "How often a document or one of its values could not be indexed."),
    metric("queries", Unit::Events, "Queries that clients have sent to this server, including those that have failed."),
    metric("query_errors", Unit::Events, "Queries that have failed."),
    metric("query_time", Unit::Micros, "The time that this server has worked on those queries."),
];

/// The counters of queries.
#[derive(Clone, Copy, Debug, Default)]
struct Queries {
    count: u64,
    errors: u64,
    nanos: u64,
}

impl Queries {
    fn add(&mut self, nanos: u64, has_failed: bool) {
        self.count += 1;
        self.errors += u64::from(has_failed);
        self.nanos += nanos;
    }
}

/// The counters that only reports need.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// All queries, also those of indexes that are gone or have never existed.
    queries: Queries,
    /// The queries of each index that exists and has had any.
    by_index: BTreeMap<Vec<u8>, Queries>,
    /// The failures of the indexes that are gone.
    past_failures: u64,
    /// The failures of all indexes at the last check of the alerts.
    checked_failures: u64,
    alert: Option<FailureAlert>,
}

/// The alert about indexing failures, while it holds.
#[derive(Clone, Copy, Debug)]
struct FailureAlert {
    /// The failures of all indexes before it began.
    earlier_failures: u64,
    ends_at: Micros,
}

impl Tally {
    /// Notes that `index` is dropped.
    pub(super) fn retire(&mut self, index: &Index) {
        self.by_index.remove(&index.schema().name);
        self.past_failures += index.failures(None).count;
    }
}

/// The values of one index, or of all together.
#[derive(Clone, Copy, Debug)]
struct Figures {
    documents: u64,
    bytes: u64,
    percent: u64,
    failures: u64,
    queries: Queries,
}

impl Figures {
    /// The figures of `index`, in a database with `keys` keys.
    fn of(index: &Index, keys: usize, tally: &Tally) -> Self {
        let fields = (0..index.schema().fields.len()).filter_map(|field| index.field_index(field));
        let members = fields
            .chain([index.text()])
            .map(|member| member.sizes().bytes);

        // As in FT.INFO, the share is an estimate, and stays below 100 until the work is done.
        let share = index.scanned().unwrap_or(keys) as u64 * 100 / keys.max(1) as u64;
        let queries = tally.by_index.get(&index.schema().name);
        Self {
            documents: index.all_docs().len(),
            bytes: members.sum::<u64>() + index.table_bytes().total(),
            percent: if index.is_indexing() {
                share.min(99)
            } else {
                100
            },
            failures: index.failures(None).count,
            queries: queries.copied().unwrap_or_default(),
        }
    }

    fn values(&self) -> Vec<u64> {
        let Queries {
            count,
            errors,
            nanos,
        } = self.queries;
        vec![
            self.documents,
            self.bytes,
            self.percent,
            self.failures,
            count,
            errors,
            nanos / 1000,
        ]
    }
}

/// The cause of the last failure. Its own text may quote a key or a value, so only FT.INFO shows that.
fn last_error(index: &Index) -> Option<String> {
    let last = Some(index.failures(None).last.as_ref()?);
    let mut fields = index.schema().fields.iter().enumerate();
    Some(
        match fields.find(|(at, _)| index.failures(Some(*at)).last.as_ref() == last) {
            Some((_, field)) => format!("a {} field has refused a value", field.kind.name()),
            None => "a document is unreadable or too large".to_owned(),
        },
    )
}

impl Catalog {
    /// Counts a query that has ended. `name` is the index or the alias that it names.
    pub(crate) fn count_query(&mut self, name: &[u8], nanos: u64, has_failed: bool) {
        self.tally.queries.add(nanos, has_failed);
        if let Some(queries) = self.tally.by_index.get_mut(name) {
            queries.add(nanos, has_failed);
        } else if let Some(index) = self.resolve(name) {
            let name = index.borrow().schema().name.clone();
            self.tally
                .by_index
                .entry(name)
                .or_default()
                .add(nanos, has_failed);
        }
    }

    /// The number of indexes whose scan waits for memory.
    fn blocked_scans(&self, keyspace: &Keyspace) -> usize {
        if !self.room.blocks_scans(keyspace.now().monotonic) {
            return 0;
        }
        let scanning = self
            .indexes
            .values()
            .filter(|index| index.borrow().scanned().is_some());
        scanning.count()
    }

    /// The totals of all indexes, and the figures of those that `audience` may see.
    pub(super) fn make_report(&self, keyspace: &Keyspace, audience: Audience<'_>) -> Report {
        let keys = keyspace.peek_db(DB).len();
        let indexes = self.indexes.values().map(|index| index.borrow());
        let mut all: Vec<_> = indexes
            .map(|index| (Figures::of(&index, keys, &self.tally), index))
            .collect();
        let each =
            |figure: fn(&Figures) -> u64| all.iter().map(move |(figures, _)| figure(figures));
        let total = Figures {
            documents: each(|figures| figures.documents).sum(),
            bytes: each(|figures| figures.bytes).sum(),
            percent: each(|figures| figures.percent).min().unwrap_or(100),
            failures: each(|figures| figures.failures).sum::<u64>() + self.tally.past_failures,
            queries: self.tally.queries,
        };
        let info_fields = self.info_fields(keyspace, &all, &total);

        all.retain(|(_, index)| {
            audience.items_max > 0 && (audience.may_read)(&index.schema().prefixes)
        });
        // First the indexes that are being built, then those with failures, then the largest.
        all.sort_by_key(|(figures, _)| {
            (
                figures.percent == 100,
                figures.failures == 0,
                Reverse(figures.bytes),
            )
        });
        let listed = all.iter().take(audience.items_max);
        let items = listed.map(|(figures, index)| {
            Item::new(&index.schema().name, figures.values(), last_error(index))
        });

        Report {
            name: "search",
            item_words: ["index", "indexes"],
            count: self.indexes.len(),
            metrics: METRICS,
            totals: total.values(),
            items: items.collect(),
            info_fields,
        }
    }

    /// The fields of `INFO search`, from the figures of `all` indexes and their `total`. All names
    /// but the last are those of Redis.
    fn info_fields(
        &self,
        keyspace: &Keyspace,
        all: &[(Figures, Ref<'_, Index>)],
        total: &Figures,
    ) -> Vec<(&'static str, u64)> {
        let figures = || all.iter().map(|(figures, _)| figures);
        let indexing = figures().filter(|figures| figures.percent < 100).count();
        let bytes_min = figures().map(|figures| figures.bytes).min();
        let bytes_max = figures().map(|figures| figures.bytes).max();
        let failures_max = figures().map(|figures| figures.failures).max();
        let blocked_scans = self.blocked_scans(keyspace);
        let queries = total.queries;

        vec![
            ("number_of_indexes", all.len() as u64),
            ("number_of_active_indexes_indexing", indexing as u64),
            ("total_num_docs_in_indexes", total.documents),
            ("used_memory_indexes", total.bytes),
            ("smallest_memory_index", bytes_min.unwrap_or(0)),
            ("largest_memory_index", bytes_max.unwrap_or(0)),
            ("global_idle", self.cursors.len() as u64),
            ("global_total", self.cursors.len() as u64),
            ("errors_indexing_failures", total.failures),
            (
                "errors_for_index_with_max_failures",
                failures_max.unwrap_or(0),
            ),
            ("OOM_indexing_failures_indexes_count", blocked_scans as u64),
            ("total_query_commands", queries.count),
            ("total_query_execution_time_ms", queries.nanos / 1_000_000),
            ("total_query_errors", queries.errors),
        ]
    }

    /// Updates the alerts: for scans that wait for memory, and for recent indexing failures.
    pub(super) fn check_conditions(&mut self, keyspace: &Keyspace) -> Vec<Condition> {
        let now = keyspace.now().monotonic;
        let present = self
            .indexes
            .values()
            .map(|index| index.borrow().failures(None).count);
        let failures = present.sum::<u64>() + self.tally.past_failures;

        let tally = &mut self.tally;
        tally.alert.take_if(|alert| alert.ends_at <= now);
        let checked = std::mem::replace(&mut tally.checked_failures, failures);
        if failures > checked {
            tally.alert = Some(FailureAlert {
                earlier_failures: tally.alert.map_or(checked, |alert| alert.earlier_failures),
                ends_at: now.plus(ALERT_TIME),
            });
        }

        let failing = tally.alert.map(|alert| failures - alert.earlier_failures);
        let waiting = Some(self.blocked_scans(keyspace)).filter(|count| *count > 0);
        vec![
            Condition {
                alert: &WAITS_FOR_MEMORY,
                text: waiting.map(|count| {
                    format!(
                        "{count} search indexes cannot be built within maxmemory, so their queries fail"
                    )
                }),
            },
            Condition {
                alert: &FAILURES,
                text: failing.map(|count| {
                    format!(
                        "Indexing a document has failed {count} times recently, so searches miss its invalid values"
                    )
                }),
            },
        ]
    }
}
