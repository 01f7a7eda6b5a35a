//! FT.AGGREGATE and FT.HYBRID in a cluster: how the coordinator gets rows from the shards, in batches.
//!
//! Between two batches, the aggregation of a shard waits as a cursor. Its id follows from a token of the coordinator
//! and from the shard's slots. Each batch has the next token, so none is lost by a repeated request, or given for other
//! slots.

use super::aggregate::{Running, take};
use super::cluster::Round;
use super::{common, time_limit};
use crate::aggregate::{Aggregation, Batch, Page, RowSource, Side};
use crate::catalog::{Catalog, PART_IDS};
use dovetail_base::Micros;
use dovetail_base::number::parse_u64;
use dovetail_command::module::resumable::{Continuation, SliceResult, Stop, pause, resumed};
use dovetail_command::module::shards::NodeId;
use dovetail_command::module::shards::{Answers, BAD_ANSWER};
use dovetail_command::module::{shards, state};
use dovetail_command::options::{choice, is};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Value};
use dovetail_seam::index::Progress;

/// A batch ends with the row that brings it to this many bytes.
const BATCH_BYTES: usize = 32 << 10;
/// A shard keeps its cursor this much longer than the coordinator keeps the client's cursor.
const PATIENCE: Micros = Micros::from_secs(120);
/// A coordinator that has asked for no rows for this time sends `WAIT`, so that the shards keep their cursors.
const SILENCE_MAX: Micros = Micros::from_secs(30);
/// A shard with this many cursors begins no further aggregation.
const PARTS_MAX: usize = 16_384;

/// The subcommand of `FT._SHARD` that begins an aggregation, for each [`RowSource`] in order.
const ROW_SOURCES: [(&str, RowSource); 4] = [
    ("AGGREGATE", RowSource::Aggregate),
    ("HYBRID", RowSource::Hybrid),
    ("HYBRID.SEARCH", RowSource::Text),
    ("HYBRID.VSIM", RowSource::Vectors),
];

/// The error for a cursor that has lost the rows of a shard.
pub(super) const GONE: CmdError = CmdError::fixed(
    "ERR a shard no longer has the rows of this aggregation: its slots have changed, or it has waited too long",
);

/// A coordinator's request to the shards that have more rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShardRequest {
    /// The next batch.
    Rows,
    /// No rows yet, but the shards must keep their cursors.
    Wait,
    /// The shards must drop their rows.
    End,
}

impl ShardRequest {
    const ALL: [(Self, &str); 3] = [
        (Self::Rows, "MORE"),
        (Self::Wait, "WAIT"),
        (Self::End, "END"),
    ];

    /// The request that the coordinator must send now, if any. `has_ended` says that `aggregation`
    /// needs no more rows.
    pub(super) fn of(aggregation: &Aggregation, has_ended: bool, now: Micros) -> Option<Self> {
        match aggregation.open_shards().is_empty() {
            true => None,
            false if has_ended => Some(Self::End),
            false if aggregation.wants_rows() => Some(Self::Rows),
            false => (now >= aggregation.asked_at.plus(SILENCE_MAX)).then_some(Self::Wait),
        }
    }

    /// The round that sends this wish to the shards.
    pub(super) fn to_round(self, aggregation: &mut Aggregation, now: Micros) -> Round {
        let name = aggregation.index.borrow().schema().name.clone();
        let token = aggregation.token.to_string();
        let shard_request = Self::ALL[self as usize].1;
        aggregation.token = aggregation.token.wrapping_add(1);
        aggregation.asked_at = now;
        let argv = vec![b"ROWS".to_vec(), name, token.into(), shard_request.into()];
        Round::new(argv, Some(aggregation.open_shards()))
    }
}

/// The round that begins the aggregation `args` on all shards, with the defaults of this node.
pub(super) fn first_round(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    aggregation: &mut Aggregation,
) -> Round {
    aggregation.token = ctx.rng.bits();
    aggregation.asked_at = ctx.now.monotonic;

    let config = &ctx.config.search;
    let numbers = [
        aggregation.token,
        aggregation.loads,
        aggregation.dialect.into(),
    ]
    .map(|number| number.to_string());
    let [token, loads, dialect] = numbers.each_ref().map(String::as_bytes);
    let name = aggregation.index.borrow().schema().name.clone();
    let head = [
        ROW_SOURCES[aggregation.row_source as usize].0.as_bytes(),
        &name,
        token,
        loads,
    ];
    let scorer = config.default_scorer.keyword().as_bytes();

    // The defaults go right after the query, so that options of the client override them.
    let options_at = if aggregation.row_source == RowSource::Aggregate {
        3
    } else {
        4
    };
    let query = (2..options_at).map(|position| args.get(position));
    let defaults = [b"DIALECT", dialect, b"SCORER", scorer];
    let argv = head.into_iter().chain(query).chain(defaults);
    let mut argv: Vec<_> = argv.map(Vec::from).collect();
    argv.extend(time_limit::option_for_shards(ctx));
    argv.extend(args.iter_from(options_at).map(Vec::from));
    Round::new(argv, None)
}

/// Gives a coordinator the `answers` of a round.
pub(super) fn receive(running: &mut Running, answers: Answers) -> Outcome {
    for (from, answer) in answers {
        let batch = batch_of(from, answer).ok_or(BAD_ANSWER)?;
        running.aggregation.receive(batch, &mut running.page)?;
    }
    Ok(())
}

/// Reads what [`Page::reply_batch`] has written.
fn batch_of(from: NodeId, answer: Value) -> Option<Batch> {
    use Value::{Array, Bulk, Integer};
    let Array(mut parts) = answer else {
        return None;
    };
    let is_capped = parts.len() == 4 && parts.pop()? == Integer(1);
    let parts: [Value; 3] = parts.try_into().ok()?;
    let [Integer(hits @ 0..), Integer(more), Bulk(rows)] = parts else {
        return None;
    };
    Some(Batch {
        from,
        hits: hits.cast_unsigned(),
        has_more: more != 0,
        is_capped,
        rows,
    })
}

/// The id of the cursor for the token in argument 2.
fn cursor_id(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<u64, CmdError> {
    Ok(id_of_token(ctx, token(args)?))
}

/// The id of the cursor for the token of the coordinator's next request.
fn next_cursor_id(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<u64, CmdError> {
    Ok(id_of_token(ctx, token(args)?.wrapping_add(1)))
}

fn token(args: &Args<'_>) -> Result<u64, CmdError> {
    parse_u64(args.get(2)).ok_or(CmdError::NotInteger)
}

fn id_of_token(ctx: &Ctx<'_>, token: u64) -> u64 {
    PART_IDS + (token ^ shards::own_slots(ctx)) % PART_IDS
}

/// `AGGREGATE index token loads query ...`, or another of the [`ROW_SOURCES`]: the first batch.
pub(super) fn first_part(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    const QUERY_AT: usize = 4;
    // The id under which the aggregation waits between batches. It follows from the token.
    let id = cursor_id(ctx, args)?;
    let row_source = choice(args.get(0), &ROW_SOURCES).ok_or(CmdError::Syntax)?;

    Running::await_index(ctx, args, QUERY_AT, row_source, continuation)?;
    if let Some(running) = resumed(continuation) {
        return work(ctx, running, id, continuation);
    }

    let catalog = state::<Catalog>(ctx);
    if catalog.borrow().cursors.len_with_parts() >= PARTS_MAX {
        return Err(CmdError::fixed("ERR a shard has too many aggregations").into());
    }
    // A cursor with this id exists if the coordinator repeats a round that another shard has refused.
    if let Ok(earlier) = take(ctx, id, GONE) {
        catalog.borrow_mut().cursors.discard(earlier);
    }

    let index = common::open(ctx, args.get(1), common::no_such_index)?;
    let mut running = Running::on(ctx, index, args, QUERY_AT, row_source, Side::Shard)?;
    // `loads` is the number of columns that the coordinator's plan loads from documents.
    if parse_u64(args.get(3)) != Some(running.aggregation.loads) {
        let text =
            "ERR the shards have different fields in this index; repeat FT.ALTER if it has failed";
        return Err(CmdError::fixed(text).into());
    }
    running.page = Page::for_batch(&ctx.reply, BATCH_BYTES);
    work(ctx, running, id, continuation)
}

/// `ROWS index token shard_request`: a further batch, which may be empty. The aggregation waits as
/// the cursor for this token, and afterwards as that for the next token. So a repeated request
/// cannot skip a batch.
pub(super) fn next_part(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    if let Some(running) = resumed(continuation) {
        let cursor = next_cursor_id(ctx, args)?;
        return work(ctx, running, cursor, continuation);
    }

    let mut requests = ShardRequest::ALL.into_iter();
    let found = requests.find(|(_, keyword)| is(args.get(3), keyword));
    let (shard_request, _) = found.ok_or(CmdError::Syntax)?;
    let mut running = Running::of(ctx, take(ctx, cursor_id(ctx, args)?, GONE)?, None);

    if shard_request == ShardRequest::End {
        running.discard(ctx);
        ctx.reply.ok();
        return Ok(());
    }

    // `Wait` only keeps the cursor alive, so its batch has room for no rows.
    let bytes = if shard_request == ShardRequest::Rows {
        BATCH_BYTES
    } else {
        0
    };
    running.page = Page::for_batch(&ctx.reply, bytes);
    let cursor = next_cursor_id(ctx, args)?;
    work(ctx, running, cursor, continuation)
}

/// Does one time slice of a batch. If more rows may follow the batch, the aggregation then waits as the cursor `id`.
fn work(
    ctx: &mut Ctx<'_>,
    mut running: Running,
    id: u64,
    continuation: &mut Continuation,
) -> SliceResult {
    match running.advance(ctx) {
        Ok(Progress::More) => return pause(continuation, running),
        Ok(Progress::Done) => running.page.reply_batch(&mut ctx.reply),
        Err(stop @ (Stop::Yield | Stop::Waits)) => {
            *continuation = Some(Box::new(running));
            return Err(stop);
        }
        Err(failure) => {
            running.discard(ctx);
            return Err(failure);
        }
    }

    if running.page.is_full() {
        // A full batch may not be the last. Keep the cursor for longer than the client's may idle.
        let idle = running.aggregation.paging.map(|paging| paging.idle);
        running.park(ctx, id, idle.unwrap_or_default().plus(PATIENCE));
    } else {
        running.discard(ctx);
    }
    Ok(())
}
