//! The commands `TS.*`: their rows, and how handlers find a series.

mod add;
mod arguments;
mod by_label;
mod create;
mod filter;
mod info;
mod links;
mod read;

use crate::series::Series;
use dovetail_context::collections::notify_key_miss;
use dovetail_context::rows::{CHANGE, DELETE, GROW, INSERT, READ, UPDATE};
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{Db, Key, Keyspace};
use dovetail_dataset::value::module::{boxed, boxed_mut};
use dovetail_resp::Reply;

const NO_KEY: CmdError = CmdError::fixed("ERR TSDB: the key does not exist");
/// The time series module of Redis puts `ERR` before the usual text.
const WRONG_TYPE: CmdError =
    CmdError::fixed("ERR WRONGTYPE Operation against a key holding the wrong kind of value");
/// Tips: a node of a cluster answers for its own keys, so a client asks all shards.
const PER_NODE: &[&str] = &["request_policy:all_shards", "response_policy:special"];

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("ts.create", -2, create::create)
        .of(Group::TimeSeries, "1.0.0", "O(1)")
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc(
            "key [RETENTION milliseconds] [ENCODING COMPRESSED|UNCOMPRESSED] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY BLOCK|FIRST|LAST|MIN|MAX|SUM] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Creates a time series.",
        ),
    Spec::new("ts.alter", -2, create::alter)
        .of(Group::TimeSeries, "1.0.0", "O(N) for N labels")
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key [RETENTION milliseconds] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY BLOCK|FIRST|LAST|MIN|MAX|SUM] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Changes the settings or the labels of a time series.",
        ),
    Spec::new("ts.add", -4, add::add)
        .of(Group::TimeSeries, "1.0.0", "O(R) for R rules; plus O(N) for the N samples of its chunk and buckets if it is not the latest")
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key timestamp value [RETENTION milliseconds] [ENCODING COMPRESSED|UNCOMPRESSED] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY BLOCK|FIRST|LAST|MIN|MAX|SUM] [IGNORE time-difference value-difference] \
             [ON_DUPLICATE BLOCK|FIRST|LAST|MIN|MAX|SUM] [LABELS [label value [label value ...]]]",
            "Adds a sample to a time series, and creates the series if necessary.",
        ),
    Spec::new("ts.madd", -4, add::madd)
        .of(Group::TimeSeries, "1.0.0", "As TS.ADD, for each sample")
        .flags(GROW)
        .keys(&[Keys::range(1, -1, 3, UPDATE)])
        .doc(
            "key timestamp value [key timestamp value ...]",
            "Adds samples to existing time series.",
        ),
    Spec::new("ts.incrby", -3, add::incrby)
        .of(Group::TimeSeries, "1.0.0", "As TS.ADD")
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key increment [TIMESTAMP timestamp] \
             [RETENTION milliseconds] [ENCODING COMPRESSED|UNCOMPRESSED] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY BLOCK|FIRST|LAST|MIN|MAX|SUM] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Adds a sample whose value is that of the newest sample plus a number.",
        ),
    Spec::new("ts.decrby", -3, add::decrby)
        .of(Group::TimeSeries, "1.0.0", "As TS.ADD")
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key decrement [TIMESTAMP timestamp] \
             [RETENTION milliseconds] [ENCODING COMPRESSED|UNCOMPRESSED] [CHUNK_SIZE bytes] \
             [DUPLICATE_POLICY BLOCK|FIRST|LAST|MIN|MAX|SUM] [IGNORE time-difference value-difference] \
             [LABELS [label value [label value ...]]]",
            "Adds a sample whose value is that of the newest sample minus a number.",
        ),
    Spec::new("ts.del", 4, add::del)
        .of(Group::TimeSeries, "1.6.0", "O(C+N) for C chunks in the range, and the N samples of two chunks")
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key from to",
            "Removes the samples in a range of time.",
        ),
    Spec::new("ts.createrule", -6, links::createrule)
        .of(Group::TimeSeries, "1.0.0", "O(N) for N rules of the source")
        .flags(GROW)
        .keys(&[Keys::first(CHANGE), Keys::at(2, UPDATE)])
        .doc(
            "source destination AGGREGATION aggregator duration [align]",
            "Creates a rule that aggregates the new samples of one time series into another one.",
        ),
    Spec::new("ts.deleterule", 3, links::deleterule)
        .of(Group::TimeSeries, "1.0.0", "O(N) for N rules of the source")
        .flags(Flags::WRITE)
        .keys(&[Keys::range(1, 1, 1, UPDATE)])
        .doc(
            "source destination",
            "Removes a compaction rule. The destination keeps its samples.",
        ),
    Spec::new("ts.get", -2, read::get)
        .of(Group::TimeSeries, "1.0.0", "O(1)")
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key [LATEST]",
            "Returns the newest sample of a time series.",
        ),
    Spec::new("ts.range", -4, read::range)
        .of(Group::TimeSeries, "1.0.0", "O(N) for the N samples of the chunks in the range")
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] \
             [COUNT count] [ALIGN align] [AGGREGATION aggregator duration [BUCKETTIMESTAMP time] [EMPTY]]",
            "Returns or aggregates the samples in a range of time, the oldest first.",
        ),
    Spec::new("ts.revrange", -4, read::revrange)
        .of(Group::TimeSeries, "1.4.0", "O(N) for the N samples of the chunks in the range")
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] \
             [COUNT count] [ALIGN align] [AGGREGATION aggregator duration [BUCKETTIMESTAMP time] [EMPTY]]",
            "Returns or aggregates the samples in a range of time, the newest first.",
        ),
    Spec::new("ts.info", -2, info::info)
        .of(Group::TimeSeries, "1.0.0", "O(N) for N labels, rules and samples of one chunk")
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key [DEBUG]",
            "Returns the settings, labels, rules and size of a time series.",
        ),
    Spec::new("ts.queryindex", -2, by_label::queryindex)
        .of(Group::TimeSeries, "1.0.0", "O(K) for K series with the rarest label of the filter")
        .flags(Flags::READONLY)
        .tips(PER_NODE)
        .doc(
            "filter [filter ...]",
            "Returns the keys of the time series whose labels match all filters.",
        ),
    Spec::new("ts.mget", -3, by_label::mget)
        .of(Group::TimeSeries, "1.0.0", "O(K) for K series with the rarest label of the filter")
        .flags(Flags::READONLY)
        .tips(PER_NODE)
        .doc(
            "[LATEST] [WITHLABELS | SELECTED_LABELS label [label ...]] FILTER filter [filter ...]",
            "Returns the newest sample of each time series whose labels match all filters.",
        ),
    Spec::new("ts.mrange", -4, by_label::mrange)
        .of(Group::TimeSeries, "1.0.0", "O(K+N) for K series with the rarest label of the filter, and N samples")
        .flags(Flags::READONLY)
        .tips(PER_NODE)
        .doc(
            "from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] \
             [WITHLABELS | SELECTED_LABELS label [label ...]] \
             [COUNT count] [ALIGN align] [AGGREGATION aggregator duration [BUCKETTIMESTAMP time] [EMPTY]] \
             FILTER filter [filter ...] [GROUPBY label REDUCE reducer]",
            "Like TS.RANGE, for each time series whose labels match all filters.",
        ),
    Spec::new("ts.mrevrange", -4, by_label::mrevrange)
        .of(Group::TimeSeries, "1.4.0", "O(K+N) for K series with the rarest label of the filter, and N samples")
        .flags(Flags::READONLY)
        .tips(PER_NODE)
        .doc(
            "from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] \
             [WITHLABELS | SELECTED_LABELS label [label ...]] \
             [COUNT count] [ALIGN align] [AGGREGATION aggregator duration [BUCKETTIMESTAMP time] [EMPTY]] \
             FILTER filter [filter ...] [GROUPBY label REDUCE reducer]",
            "Like TS.REVRANGE, for each time series whose labels match all filters.",
        ),
];

/// The error for a wrong number of arguments.
fn wrong_arity(ctx: &Ctx<'_>) -> CmdError {
    CmdError::Arity(ctx.command_name().into())
}

/// The series at `key`, without counting a hit or a use of the key.
fn peek_series<'d>(db: &'d Db, key: &Key<'_>) -> Result<&'d Series, CmdError> {
    boxed(db.peek(key).ok_or(NO_KEY)?).ok_or(WRONG_TYPE)
}

/// The series at `key`, which the command does not name, but has found by a label or a link. `None` if there is none, or
/// if the value is cold: a series with labels or links is never spilled.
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
    let links = links::Links::new(keyspace, ctx.db, ctx.cluster.is_some());
    let Some(entry) = keyspace.peek_db(ctx.db).read(&key) else {
        notify_key_miss(ctx, &key);
        return Err(NO_KEY);
    };
    reply(boxed(entry).ok_or(WRONG_TYPE)?, links, &mut ctx.reply)
}
