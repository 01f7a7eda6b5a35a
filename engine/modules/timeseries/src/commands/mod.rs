//! The commands `TS.*`: their rows, and how handlers find a series.

mod add;
mod arguments;
mod by_label;
mod create;
mod filter;
mod follow;
mod info;
mod links;
mod options;
mod pages;
mod read;

use crate::samples::Order::{NewestFirst, OldestFirst};
use crate::series::Series;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::module::rows::{DELETES, Family, INSERTS, READS, UPDATES};
use dovetail_command::module::shards::INTERNAL;
use dovetail_command::rows::{CHANGE, GROW, READ, UPDATE};
use dovetail_command::spec::{NO_PAGES, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{Db, Key, Keyspace};
use dovetail_dataset::value::module::{boxed, boxed_mut};
use dovetail_resp::Reply;

const NO_KEY: CmdError = CmdError::Conflict("ERR TSDB: the key does not exist");
/// The time series module of Redis puts `ERR` before the usual text.
const WRONG_TYPE: CmdError =
    CmdError::Conflict("ERR WRONGTYPE Operation against a key holding the wrong kind of value");

const TS: Family = Family(Group::TimeSeries, "1.0.0");

const RANGE_COST: &str = "O(N) for the N samples of the chunks in the range";
const RANGE_SYNTAX: &str = "key from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] \
    [COUNT count] [ALIGN align] [AGGREGATION aggregators duration [BUCKETTIMESTAMP time] [EMPTY]]";
const NRANGE_COST: &str =
    "O(N+R*K) for the N samples of the chunks in the range, R rows and K keys";
const NRANGE_SYNTAX: &str = "numkeys key [key ...] from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] \
    [FILTER_BY_VALUE min max] [COUNT count] [ALIGN align] \
    [AGGREGATION aggregators [aggregators ...] duration [BUCKETTIMESTAMP time] [EMPTY]]";
const MRANGE_SYNTAX: &str = "from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] \
    [WITHLABELS | SELECTED_LABELS label [label ...]] \
    [COUNT count] [ALIGN align] [AGGREGATION aggregators duration [BUCKETTIMESTAMP time] [EMPTY]] [EXCLUDEEMPTY] \
    FILTER filter [filter ...] [GROUPBY label REDUCE reducer]";

/// Most rows ask for no pages, because their handlers fetch the chunks that they need: see [`pages`].
pub(crate) const SPECS: &[Spec] = &[
    TS.row("ts.create", -2, create::create, INSERTS, "O(1)")
        .pages(NO_PAGES)
        .doc(
            "key [RETENTION milliseconds] [ENCODING <COMPRESSED|UNCOMPRESSED>] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY <BLOCK|FIRST|LAST|MIN|MAX|SUM>] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Creates a time series.",
        ),
    TS.row("ts.alter", -2, create::alter, UPDATES, "O(N) for N labels")
        .pages(NO_PAGES)
        .doc(
            "key [RETENTION milliseconds] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY <BLOCK|FIRST|LAST|MIN|MAX|SUM>] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Changes the settings or the labels of a time series.",
        ),
    TS.row("ts.add", -4, add::add, UPDATES, "O(R) for R rules; plus O(N) for the N samples of its chunk and buckets if it is not the latest")
        .pages(NO_PAGES)
        .doc(
            "key timestamp value [RETENTION milliseconds] [ENCODING <COMPRESSED|UNCOMPRESSED>] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY <BLOCK|FIRST|LAST|MIN|MAX|SUM>] [IGNORE time-difference value-difference] \
             [ON_DUPLICATE <BLOCK|FIRST|LAST|MIN|MAX|SUM>] [LABELS [label value [label value ...]]]",
            "Adds a sample to a time series, and creates the series if necessary.",
        ),
    Spec::new("ts.madd", -4, add::madd)
        .of(Group::TimeSeries, "1.0.0", "As TS.ADD, for each sample")
        .flags(GROW)
        .keys(&[Keys::range(1, -1, 3, UPDATE)])
        .pages(NO_PAGES)
        .doc("key timestamp value [key timestamp value ...]", "Adds samples to existing time series."),
    TS.row("ts.incrby", -3, |ctx, args| add::increase(ctx, args, 1.0, "ts.incrby"), UPDATES, "As TS.ADD")
        .pages(NO_PAGES)
        .doc(
            "key increment [TIMESTAMP timestamp] \
             [RETENTION milliseconds] [ENCODING <COMPRESSED|UNCOMPRESSED>] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY <BLOCK|FIRST|LAST|MIN|MAX|SUM>] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Adds a sample whose value is that of the newest sample plus a number.",
        ),
    TS.row("ts.decrby", -3, |ctx, args| add::increase(ctx, args, -1.0, "ts.decrby"), UPDATES, "As TS.ADD")
        .pages(NO_PAGES)
        .doc(
            "key decrement [TIMESTAMP timestamp] \
             [RETENTION milliseconds] [ENCODING <COMPRESSED|UNCOMPRESSED>] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY <BLOCK|FIRST|LAST|MIN|MAX|SUM>] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Adds a sample whose value is that of the newest sample minus a number.",
        ),
    TS.since("1.6.0").row("ts.del", 4, add::del, DELETES, "O(C+N) for C chunks in the range, and the N samples of two chunks")
        .pages(NO_PAGES)
        .doc("key from to", "Removes the samples in a range of time."),
    Spec::new("ts.createrule", -6, links::createrule)
        .of(Group::TimeSeries, "1.0.0", "O(N) for N rules of the source")
        .flags(GROW)
        .keys(&[Keys::first(CHANGE), Keys::at(2, UPDATE)])
        .pages(NO_PAGES)
        .doc(
            "source destination AGGREGATION aggregator duration [align]",
            "Creates a rule that aggregates the new samples of one time series into another one.",
        ),
    Spec::new("ts.deleterule", 3, links::deleterule)
        .of(Group::TimeSeries, "1.0.0", "O(N) for N rules of the source")
        .flags(Flags::WRITE)
        .keys(&[Keys::range(1, 1, 1, UPDATE)])
        .pages(NO_PAGES)
        .doc("source destination", "Removes a compaction rule. The destination keeps its samples."),
    TS.row("ts.get", -2, read::get, READS, "O(1)")
        .pages(NO_PAGES)
        .doc("key [LATEST]", "Returns the newest sample of a time series."),
    TS.row("ts.range", -4, |ctx, args| read::range(ctx, args, OldestFirst), READS, RANGE_COST)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .pages(NO_PAGES)
        .doc(RANGE_SYNTAX, "Returns or aggregates the samples in a range of time, the oldest first."),
    TS.since("1.4.0").row("ts.revrange", -4, |ctx, args| read::range(ctx, args, NewestFirst), READS, RANGE_COST)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .pages(NO_PAGES)
        .doc(RANGE_SYNTAX, "Returns or aggregates the samples in a range of time, the newest first."),
    Spec::new("ts.nrange", -5, |ctx, args| read::nrange(ctx, args, OldestFirst))
        .of(Group::TimeSeries, "8.10.0", NRANGE_COST)
        .flags(Flags::READONLY)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .keys(&[Keys::counted(1, READ)])
        .pages(NO_PAGES)
        .doc(NRANGE_SYNTAX, "Like TS.RANGE for several time series, with one row for each timestamp."),
    Spec::new("ts.nrevrange", -5, |ctx, args| read::nrange(ctx, args, NewestFirst))
        .of(Group::TimeSeries, "8.10.0", NRANGE_COST)
        .flags(Flags::READONLY)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .keys(&[Keys::counted(1, READ)])
        .pages(NO_PAGES)
        .doc(NRANGE_SYNTAX, "Like TS.REVRANGE for several time series, with one row for each timestamp."),
    Spec::new("ts.read", -3, follow::read)
        .of(Group::TimeSeries, "8.10.0", RANGE_COST)
        .flags(Flags::READONLY.union(Flags::BLOCKING))
        .traits(Traits::BOUNDS_OWN_REPLY)
        .keys(&[Keys::first(READ)])
        .pages(pages::CHUNKS_FROM_TIME)
        .doc(
            "key timestamp [BLOCK milliseconds min-count] [MAX_COUNT max-count]",
            "Returns the samples from a timestamp on; can block until there are enough of them.",
        ),
    TS.row("ts.info", -2, info::info, READS, "O(N) for N labels, rules and samples of one chunk")
        .pages(pages::OLDEST_CHUNK)
        .doc("key [DEBUG]", "Returns the settings, labels, rules and size of a time series."),
    Spec::new("ts.queryindex", -2, by_label::query)
        .of(Group::TimeSeries, "1.0.0", "O(K) for K series with the rarest label of the filter")
        .flags(Flags::READONLY)
        .doc("filter [filter ...]", "Returns the keys of the time series whose labels match all filters."),
    Spec::new("ts.querylabels", -2, by_label::query)
        .of(Group::TimeSeries, "8.10.0", "O(L) for the L labels of the series with the rarest label of the filter, or of all series")
        .flags(Flags::READONLY)
        .doc(
            "<LABELS | VALUES label> [FILTER filter [filter ...]]",
            "Returns the names of the labels of time series, or the values of one label.",
        ),
    Spec::new("ts.mget", -3, by_label::query)
        .of(Group::TimeSeries, "1.0.0", "O(K) for K series with the rarest label of the filter")
        .flags(Flags::READONLY)
        .doc(
            "[LATEST] [WITHLABELS | SELECTED_LABELS label [label ...]] FILTER filter [filter ...]",
            "Returns the newest sample of each time series whose labels match all filters.",
        ),
    Spec::new("ts.mrange", -4, by_label::query)
        .of(Group::TimeSeries, "1.0.0", "O(K+N) for K series with the rarest label of the filter, and N samples")
        .flags(Flags::READONLY)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc(MRANGE_SYNTAX, "Like TS.RANGE, for each time series whose labels match all filters."),
    Spec::new("ts.mrevrange", -4, by_label::query)
        .of(Group::TimeSeries, "1.4.0", "O(K+N) for K series with the rarest label of the filter, and N samples")
        .flags(Flags::READONLY)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc(MRANGE_SYNTAX, "Like TS.REVRANGE, for each time series whose labels match all filters."),
    Spec::new("ts._shard", -5, by_label::serve_coordinator)
        .of(Group::TimeSeries, "8.0.0", "That of the query")
        .flags(Flags::READONLY)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .categories(INTERNAL)
        .doc(
            "[FOR rules] slots database protocol command [argument ...]",
            "Internal: does the part of one node of a cluster in a query by label.",
        ),
];

/// The series at `key`, without counting a hit or a use of the key.
fn peek_series<'d>(db: &'d Db, key: &Key<'_>) -> Result<&'d Series, CmdError> {
    boxed(db.peek(key).ok_or(NO_KEY)?).ok_or(WRONG_TYPE)
}

/// The series at `key`, which the command does not name, but has found by a label or a link. `None` if there is none, or
/// if the value is cold: a series with labels or links is never spilled as a whole.
fn hot_series<'d>(db: &'d Db, key: &Key<'_>) -> Option<&'d Series> {
    boxed(db.peek(key).filter(|entry| !entry.is_cold())?)
}

/// Calls `change` with the series at `key`. The caller reports the change.
#[inline]
fn edit_series<R>(
    db: &mut Db,
    key: &Key<'_>,
    change: impl FnOnce(&mut Series) -> R,
) -> Result<R, CmdError> {
    let Some(mut entry) = db.edit(key) else {
        return Err(NO_KEY);
    };
    match boxed_mut(&mut entry) {
        Some(series) => Ok(change(series)),
        None => Err(WRONG_TYPE),
    }
}

/// Calls `reply` with the series at `name`, for a command that reads it.
fn read_series(
    ctx: &mut Ctx<'_>,
    name: &[u8],
    reply: &dyn Fn(&Series, links::Links<'_>, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let key = ctx.key(name);
    let keyspace: &Keyspace = ctx.keyspace;
    let links = links::Links::new(keyspace, ctx.db, ctx.server.is_cluster_node());
    let Some(entry) = keyspace.peek_db(ctx.db).read(&key) else {
        notify_key_miss(ctx, &key);
        return Err(NO_KEY);
    };
    reply(boxed(entry).ok_or(WRONG_TYPE)?, links, &mut ctx.reply)
}

/// Tells a caching client not to keep the reply if the series at `name` is one end of a rule. Call it if the reply shows the
/// other end, whose changes do not invalidate this key.
fn forbid_caching_if_linked(ctx: &mut Ctx<'_>, name: &[u8]) {
    let is_linked = |series: &Series| series.source.is_some() || !series.rules.is_empty();
    if ctx.server.is_tracking(ctx.conn)
        && hot_series(ctx.keyspace.peek_db(ctx.db), &ctx.key(name)).is_some_and(is_linked)
    {
        ctx.server.forbid_caching(ctx.conn, name);
    }
}
