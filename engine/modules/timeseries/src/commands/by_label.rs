//! Queries for all series whose labels match a filter: TS.QUERYINDEX, TS.QUERYLABELS, TS.MGET, TS.MRANGE and TS.MREVRANGE.

use super::arguments::{Argv, after, error, parse_query, position};
use super::filter::{Filter, Match, retain_readable};
use super::links::Links;
use super::read::{reply_newest, reply_rows, reply_selected, reply_table, room_for};
use crate::aggregate::{Accumulator, Aggregator};
use crate::chunk::Sample;
use crate::labels::{Label, Labels};
use crate::range::{Query, Visible};
use crate::samples::Order;
use crate::table::Table;
use dovetail_command::budget::Budget;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The keywords that end the list of SELECTED_LABELS.
const AFTER_SELECTED_LABELS: [&str; 7] = [
    "EXCLUDEEMPTY",
    "WITHLABELS",
    "COUNT",
    "ALIGN",
    "AGGREGATION",
    "FILTER_BY_TS",
    "FILTER_BY_VALUE",
];

/// The maximum number of names after SELECTED_LABELS, as in Redis. Each is compared with all labels of each series.
const SELECTED_LABELS_MAX: usize = 50;

/// The labels that a reply shows for each series.
#[derive(Clone, Copy, Debug)]
enum Shown<'w> {
    All,
    /// The labels with these names, whether the series has them or not.
    Selected(Argv<'w>),
}

impl<'w> Shown<'w> {
    fn parse(options: Argv<'w>) -> Result<Self, CmdError> {
        let shows_all = position(options, "WITHLABELS").is_some();
        let rest = match after(options, "SELECTED_LABELS") {
            None if shows_all => return Ok(Self::All),
            None => return Ok(Self::Selected(&[])),
            Some(rest) => rest,
        };
        let is_keyword = |arg: &[u8]| AFTER_SELECTED_LABELS.iter().any(|it| is(arg, it));
        match rest.iter().take_while(|arg| !is_keyword(arg)).count() {
            0 => Err(error("SELECT_LABELS should have at least 1 parameter")),
            len if len > SELECTED_LABELS_MAX => Err(error("reached max size for SELECT_LABELS")),
            _ if shows_all => Err(error("cannot accept WITHLABELS and SELECT_LABELS together")),
            len => Ok(Self::Selected(&rest[..len])),
        }
    }

    /// Takes from `budget` what the selected labels cost: each name is looked for and written once for each series.
    fn afford(self, matches: &[Match<'_>], budget: &Budget) -> Outcome {
        let Self::Selected(names @ [_, ..]) = self else {
            return Ok(());
        };
        let name_bytes: usize = names.iter().map(|name| name.len()).sum();
        for (_, series) in matches {
            let longest = series.labels.iter().map(|label| label.1.len()).max();
            let values = names.len() * longest.unwrap_or(0);
            budget.reserve((name_bytes + values) as u64)?;
            budget.spend((names.len() * series.labels.len()) as u64)?;
        }
        Ok(())
    }

    fn reply(self, reply: &mut Reply<'_>, labels: &Labels) {
        let Self::Selected(names) = self else {
            return reply_labels(reply, labels);
        };
        begin_pairs(reply, names.len());
        for name in names {
            let exact = labels.iter().find(|label| label.0 == *name);
            let found = exact.or_else(|| labels.iter().find(|it| it.0.eq_ignore_ascii_case(name)));
            begin_pair(reply, found.map_or(name, |label| label.0), 1);
            reply.bulk_or_null(found.map(|label| label.1));
        }
    }
}

/// Begins a map in RESP3, and an array of arrays in RESP2.
pub(super) fn begin_pairs(reply: &mut Reply<'_>, len: usize) {
    if reply.is_resp3() {
        reply.map(len)
    } else {
        reply.array(len)
    }
}

/// Writes the `name` of an entry after [`begin_pairs`]. In RESP2 it begins an array that has `values` more elements.
pub(super) fn begin_pair(reply: &mut Reply<'_>, name: &[u8], values: usize) {
    if !reply.is_resp3() {
        reply.array(1 + values);
    }
    reply.bulk(name);
}

pub(super) fn reply_labels(reply: &mut Reply<'_>, labels: &Labels) {
    begin_pairs(reply, labels.len());
    for (name, value) in labels.iter() {
        begin_pair(reply, name, 1);
        reply.bulk(value);
    }
}

/// Begins the entry of a series or a group. Its labels and its samples follow; between them, in RESP3 only, come
/// `notes` maps.
fn begin_entry(reply: &mut Reply<'_>, name: &[u8], notes: usize) {
    begin_pair(reply, name, 2);
    if reply.is_resp3() {
        reply.array(2 + notes);
    }
}

/// Writes a map with the single entry `name`, whose value is the array `values`. Writes nothing in RESP2.
fn reply_note(reply: &mut Reply<'_>, name: &str, values: &[&[u8]]) {
    if reply.is_resp3() {
        reply.map(1);
        reply.field(name).bulks(values);
    }
}

/// Calls `reply` with the series that match `filter` and that the client may read. They count as read by the client.
fn read_matches(
    ctx: &mut Ctx<'_>,
    filter: &Filter<'_>,
    budget: &Budget,
    reply: &dyn Fn(&[Match<'_>], Links<'_>, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let mut matches = filter.find(ctx.keyspace, ctx.db, budget)?;
    retain_readable(ctx, &mut matches);
    for (name, _) in &matches {
        let key = ctx.keyspace.key(name);
        ctx.keyspace.peek_db(ctx.db).read(&key);
        ctx.server.track_read(ctx.conn, ctx.db, &key);
    }
    let links = Links::new(ctx.keyspace, ctx.db, ctx.server.is_cluster_node());
    reply(&matches, links, &mut ctx.reply)
}

/// Replies: the matching keys, in ascending order.
pub(super) fn queryindex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let argv: Vec<&[u8]> = args.iter_from(1).collect();
    let mut matches = Filter::parse(&argv)?.find(ctx.keyspace, ctx.db, &ctx.budget(args))?;
    retain_readable(ctx, &mut matches);
    ctx.reply.set(matches.len());
    matches.iter().for_each(|(name, _)| ctx.reply.bulk(name));
    Ok(())
}

/// Replies: the names of the labels of the matching series, or the values of one label, in ascending order.
pub(super) fn querylabels(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let argv: Vec<&[u8]> = args.iter_from(1).collect();
    let (wanted, rest) = match &argv[..] {
        [word, rest @ ..] if is(word, "LABELS") => (None, rest),
        [word, name, rest @ ..] if is(word, "VALUES") => (Some(*name), rest),
        _ => return Err(CmdError::Syntax),
    };
    let filter = match rest {
        [] => Filter::default(),
        [word, filters @ ..] if is(word, "FILTER") => Filter::parse(filters)?,
        _ => return Err(CmdError::Syntax),
    };
    let mut matches = filter.find(ctx.keyspace, ctx.db, &ctx.budget(args))?;
    retain_readable(ctx, &mut matches);
    let mut found = BTreeSet::new();
    for (name, value) in matches.iter().flat_map(|(_, series)| series.labels.iter()) {
        found.extend(wanted.map_or(Some(name), |it| (it == name).then_some(value)));
    }
    ctx.reply.set(found.len());
    found.iter().for_each(|text| ctx.reply.bulk(text));
    Ok(())
}

/// Replies: for each matching series its key, the labels that were asked for, and its newest sample.
pub(super) fn mget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let argv: Vec<&[u8]> = args.iter_from(1).collect();
    let at = position(&argv, "FILTER").ok_or_else(|| ctx.arity_error())?;
    let shown = Shown::parse(&argv[..at])?;
    let has_latest = position(&argv[..at], "LATEST").is_some();
    let filter = Filter::parse(&argv[at + 1..])?;
    let budget = ctx.budget(args);
    read_matches(ctx, &filter, &budget, &|matches, links, reply| {
        shown.afford(matches, &budget)?;
        begin_pairs(reply, matches.len());
        for (name, series) in matches {
            begin_entry(reply, name, 0);
            shown.reply(reply, &series.labels);
            reply_newest(reply, links.visible(name, series, has_latest));
        }
        Ok(())
    })
}

/// Runs TS.MRANGE or TS.MREVRANGE.
///
/// Replies: for each matching series, or each group of them, a name, the labels that were asked for, and samples.
pub(super) fn mrange(ctx: &mut Ctx<'_>, args: &Args<'_>, order: Order) -> Outcome {
    let argv: Vec<&[u8]> = args.iter_from(1).collect();
    let at = position(&argv[2..], "FILTER").map(|at| at + 2);
    let options = &argv[..at.unwrap_or(argv.len())];
    let mut query = parse_query(options, 1, order, ctx.command_name())?;
    let rest = &argv[at.ok_or_else(|| error("missing FILTER argument"))? + 1..];
    let shown = Shown::parse(options)?;
    let has_latest = position(options, "LATEST").is_some();
    if position(options, "GROUPBY").is_some() {
        return Err(error("GROUPBY should always come after filter"));
    }
    let (filters, grouping) = rest.split_at(position(rest, "GROUPBY").unwrap_or(rest.len()));
    if filters.is_empty() {
        return Err(error("missing labels for filter argument"));
    }
    let filter = Filter::parse(filters)?;
    let grouping = Grouping::parse(ctx, grouping, &query)?;
    let excludes_empty = position(options, "EXCLUDEEMPTY").is_some();
    if grouping.is_some() && excludes_empty {
        return Err(error("EXCLUDEEMPTY is not allowed with GROUPBY"));
    }
    if grouping.is_some() && query.bucketing.is_some() && order == Order::NewestFirst {
        // As in Redis, the members of a group are aggregated from their oldest sample on.
        query.order = Order::OldestFirst;
        query.count = usize::MAX;
    }
    let budget = ctx.budget(args);
    read_matches(ctx, &filter, &budget, &|matches, links, reply| {
        shown.afford(matches, &budget)?;
        let mut room = room_for(reply, &budget);
        let aggregators = query.aggregators_of(0);
        if let Some(grouping) = grouping {
            let mut groups = BTreeMap::<_, Group<'_>>::new();
            for (name, series) in matches {
                if let Some((_, value)) = series.labels.iter().find(|it| it.0 == grouping.label) {
                    let visible = links.visible(name, series, has_latest);
                    let group = groups.entry(value).or_default();
                    group.sources.push(name);
                    group.rows.append(&mut query.rows(
                        visible,
                        aggregators.first().copied(),
                        &mut room,
                    )?);
                }
            }
            begin_pairs(reply, groups.len());
            groups
                .into_iter()
                .for_each(|(value, group)| grouping.reply(reply, value, group, shown));
            return Ok(());
        }
        // Aggregate first, because that can fail. Plain samples are written while they are decoded.
        let mut results = Vec::with_capacity(matches.len());
        for (name, series) in matches {
            budget.add_input(if aggregators.len() > 1 {
                series.input()
            } else {
                0
            });
            let visible = links.visible(name, series, has_latest);
            let table = (!aggregators.is_empty())
                .then(|| Table::of_series(&query, visible, aggregators, &mut room));
            let table = table.transpose()?;
            if !excludes_empty || has_rows(&query, visible, table.as_ref()) {
                results.push((*name, &series.labels, visible, table));
            }
        }
        reply_results(reply, &query, shown, &results);
        Ok(())
    })
}

/// The key, the labels and the samples of a series, and its buckets if the query has aggregators.
type SeriesResult<'s> = (&'s [u8], &'s Labels, Visible<'s>, Option<Table>);

fn has_rows(query: &Query, series: Visible<'_>, table: Option<&Table>) -> bool {
    let mut len = table.map_or(0, Table::len);
    if table.is_none() {
        query.each_sample(series, &mut |batch| {
            len = batch.len();
            match len {
                0 => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
    }
    len > 0
}

fn reply_results(
    reply: &mut Reply<'_>,
    query: &Query,
    shown: Shown<'_>,
    results: &[SeriesResult<'_>],
) {
    let aggregators = query.aggregators_of(0).iter();
    let aggregators: Vec<_> = aggregators.map(|it| it.name().as_bytes()).collect();
    begin_pairs(reply, results.len());
    for (name, labels, series, table) in results {
        begin_entry(reply, name, 1);
        shown.reply(reply, labels);
        reply_note(reply, "aggregators", &aggregators);
        match table {
            Some(table) => reply_table(reply, table),
            None => reply_selected(reply, query, *series),
        }
    }
}

/// The option `GROUPBY label REDUCE reducer`.
#[derive(Clone, Copy, Debug)]
struct Grouping<'w> {
    label: &'w [u8],
    reducer: Aggregator,
    /// The order of the rows of a group.
    order: Order,
    /// The maximum number of rows of a group.
    count: usize,
}

/// The series that have the same value of the label of GROUPBY.
#[derive(Debug, Default)]
struct Group<'k> {
    /// The keys of the series.
    sources: Vec<&'k [u8]>,
    /// The rows of all series of the group, not sorted yet.
    rows: Vec<Sample>,
}

impl<'w> Grouping<'w> {
    /// Parses the arguments from GROUPBY on; there are none without that option.
    fn parse(ctx: &Ctx<'_>, argv: Argv<'w>, query: &Query) -> Result<Option<Self>, CmdError> {
        let (label, reducer) = match argv {
            [] => return Ok(None),
            [_, label, keyword, reducer] if is(keyword, "REDUCE") => {
                (*label, Aggregator::parse(reducer))
            }
            _ => return Err(ctx.arity_error()),
        };
        if query.aggregators_of(0).len() > 1 {
            return Err(error(
                "GROUPBY is not allowed when multiple aggregators are specified",
            ));
        }
        match reducer {
            None | Some(Aggregator::First | Aggregator::Last | Aggregator::Twa) => {
                Err(error("Invalid reducer type"))
            }
            Some(reducer) => Ok(Some(Self {
                label,
                reducer,
                order: query.order,
                count: query.count,
            })),
        }
    }

    /// Writes the entry of the `group` whose label has `value`. Its rows with equal timestamps are reduced to one.
    fn reply(self, reply: &mut Reply<'_>, value: &[u8], mut group: Group<'_>, shown: Shown<'_>) {
        let reducer = self.reducer.name().as_bytes();
        let sources = group.sources.join(&b',');
        let labels: [Label<'_>; 3] = [
            (self.label, value),
            (b"__reducer__", reducer),
            (b"__source__", &sources),
        ];
        let is_noted = reply.is_resp3() && matches!(shown, Shown::All);
        begin_entry(reply, &[self.label, value].join(&b'='), 2);
        shown.reply(reply, &Labels::new(&labels[..if is_noted { 1 } else { 3 }]));
        reply_note(reply, "reducers", &[reducer]);
        reply_note(reply, "sources", &group.sources);
        group.rows.sort_by_key(|row| match self.order {
            Order::OldestFirst => row.time,
            Order::NewestFirst => !row.time,
        });
        let reduce = |rows: &[Sample]| {
            let mut accumulator = Accumulator::new(self.reducer, 0, None);
            accumulator.add(rows);
            let result = accumulator.result(None);
            // If all series have NaN, as in a bucket of EMPTY, the group has no sum either.
            let value = result.unwrap_or(match self.reducer {
                Aggregator::Sum => f64::NAN,
                reducer => reducer.of_nothing(),
            });
            Sample { value, ..rows[0] }
        };
        let simultaneous = group.rows.chunk_by(|one, next| one.time == next.time);
        let rows: Vec<_> = simultaneous.take(self.count).map(reduce).collect();
        reply_rows(reply, &rows);
    }
}
