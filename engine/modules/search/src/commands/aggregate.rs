//! FT.AGGREGATE, and FT.CURSOR, which reads its further rows.

use super::batches::{self, ShardRequest};
use super::building;
use super::cluster::{self, Lookup, Round};
use super::common::{self, SINCE};
use super::stats::counted;
use super::time_limit::TimeLimit;
use super::valkey;
use crate::aggregate::{Aggregation, Page, Request, RowSource, Side};
use crate::catalog::{CURSORS_MAX, Catalog, Cursor, PART_IDS, SharedIndex};
use dovetail_base::Micros;
use dovetail_base::number::parse_u64;
use dovetail_command::module::resumable::{Continuation, SliceResult, Stop};
use dovetail_command::module::shards;
use dovetail_command::module::{self, state};
use dovetail_command::options::is;
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::Args;
use dovetail_seam::index::Progress;
use std::any::Any;
use std::rc::Rc;

pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.aggregate", -2, |ctx, args| counted(ctx, args, 1, aggregate))
        .of(Group::Search, SINCE, "O(N) for N matching documents; O(N log(N)) if all are sorted or returned")
        .flags(Flags::READONLY).categories(Categories::READ)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc(
            "index query [VERBATIM] [ADDSCORES] [SCORER scorer] [LOAD <* | count field [AS name] ...> | \
             GROUPBY count [property ...] [REDUCE function count [argument ...] [AS name] ...] | \
             SORTBY count property [ASC | DESC] ... [MAX rows] | APPLY expression [AS name] | FILTER expression | \
             LIMIT offset rows] ... [WITHCOUNT] [WITHCURSOR [COUNT rows] [MAXIDLE milliseconds]] [TIMEOUT milliseconds] \
             [PARAMS count name value [name value ...]] [DIALECT dialect]",
            "Groups, sorts and transforms the documents that match a query.",
        ),
    Spec::new("ft.cursor", -4, |ctx, args| counted(ctx, args, 2, cursor))
        .of(Group::Search, SINCE, "O(N) for N returned rows")
        .flags(Flags::READONLY).categories(Categories::READ)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc(
            "<READ index cursor [COUNT rows] | DEL index cursor>",
            "Returns the next rows of an aggregation, or deletes its cursor.",
        ),
];

/// An aggregation that works on a reply.
pub(super) struct Running {
    pub(super) aggregation: Box<Aggregation>,
    pub(super) page: Page,
    /// The id of its cursor, if it has one already.
    id: Option<u64>,
    /// The request to the shards that a coordinator has begun.
    round: Option<(ShardRequest, Round)>,
    /// The request is FT.CURSOR DEL.
    is_deleted: bool,
    /// The error of a failed aggregation. It is replied after the shards were told to drop their rows.
    failure: Option<CmdError>,
    /// Each read of a cursor has the whole TIMEOUT again.
    time_limit: TimeLimit,
}

impl Running {
    /// Waits until the index that argument 1 names is built. For `from`, see [`Request::read`].
    pub(super) fn await_index(
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        from: usize,
        row_source: RowSource,
        continuation: &mut Continuation,
    ) -> SliceResult {
        building::await_index(ctx, args.get(1), continuation, |ctx| {
            Request::read(args, from, row_source, usize::MAX, &ctx.budget(args))
                .ok()?
                .timeout_ms()
        })
    }

    /// Begins an aggregation of the index that argument 1 names.
    pub(super) fn start(
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        from: usize,
        row_source: RowSource,
    ) -> Result<Self, CmdError> {
        let index = common::open(ctx, args.get(1), common::no_such_index)?;
        Self::on(ctx, index, args, from, row_source, Side::Whole)
    }

    /// Begins an aggregation of `index` on all shards.
    pub(super) fn coordinate(
        ctx: &mut Ctx<'_>,
        index: SharedIndex,
        args: &Args<'_>,
        row_source: RowSource,
    ) -> Result<Self, CmdError> {
        let mut running = Self::on(ctx, index, args, 2, row_source, Side::Coordinator)?;
        let round = batches::first_round(ctx, args, &mut running.aggregation);
        running.round = Some((ShardRequest::Rows, round));
        Ok(running)
    }

    /// Begins an aggregation of `index`, whose query starts at the argument `from`. `side` says
    /// whether this node runs all stages, those of a shard, or those of the coordinator.
    pub(super) fn on(
        ctx: &mut Ctx<'_>,
        index: SharedIndex,
        args: &Args<'_>,
        from: usize,
        row_source: RowSource,
        side: Side,
    ) -> Result<Self, CmdError> {
        let rows_max = usize::try_from(ctx.config.search.max_aggregate_results);
        let budget = common::query_budget(ctx, args);
        let request = Request::read(
            args,
            from,
            row_source,
            rows_max.unwrap_or(usize::MAX),
            &budget,
        );
        let request = request.map_err(CmdError::text)?;

        // The stages may hold as many bytes as the reply buffer may.
        let mut room = ctx.reply.buf.most();
        if request.paging.is_some() {
            let catalog = state::<Catalog>(ctx);
            let cursors = &catalog.borrow().cursors;
            let is_at_limit = cursors.count_of(&index.borrow().schema().name) >= CURSORS_MAX;
            if is_at_limit && side != Side::Shard {
                return Err(CmdError::fixed("Too many cursors allocated for index"));
            }
            // Cursors outlast their clients, so all of them share the room of one reply.
            room = room.saturating_sub(cursors.bytes());
        }

        let aggregation = Aggregation::start(ctx, index, request, side, room, budget);
        let aggregation = Box::new(aggregation.map_err(CmdError::text)?);
        Ok(Self::of(ctx, aggregation, None))
    }

    /// Begins the next page of `aggregation`.
    pub(super) fn of(ctx: &Ctx<'_>, aggregation: Box<Aggregation>, id: Option<u64>) -> Self {
        let rows_max =
            usize::try_from(ctx.config.search.max_aggregate_results).unwrap_or(usize::MAX);
        let rows = aggregation
            .paging
            .map_or(usize::MAX, |paging| paging.count.min(rows_max.max(1)));
        Self {
            page: match aggregation.row_source {
                RowSource::Hybrid if aggregation.paging.is_none() && !valkey::is_glide(ctx) => {
                    Page::for_hybrid(&ctx.reply)
                }
                _ => Page::new(&ctx.reply, rows),
            },
            time_limit: TimeLimit::start(ctx, aggregation.timeout_ms),
            aggregation,
            id,
            round: None,
            is_deleted: false,
            failure: None,
        }
    }

    /// Works on the page: for one time slice, or to its end if the request cannot be suspended.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult<Progress> {
        // The rules of the user may have changed since the last slice.
        common::check_use(ctx, self.aggregation.index.borrow().schema())?;
        self.time_limit.check(ctx)?;

        if let Err(waiting) = self.aggregation.await_values(ctx) {
            self.aggregation.before_pause(ctx);
            return Err(waiting.into());
        }
        let mut steps = common::slice_steps(ctx, &self.aggregation.index);
        let progress = self.aggregation.advance(ctx, &mut self.page, &mut steps)?;
        if progress == Progress::More {
            self.aggregation.before_pause(ctx);
        }
        Ok(progress)
    }

    /// Frees the rows that it still holds, without a pause.
    pub(super) fn discard(self, ctx: &Ctx<'_>) {
        let catalog = state::<Catalog>(ctx);
        catalog.borrow_mut().cursors.discard(self.aggregation);
    }

    /// Stores the aggregation as a cursor that may be idle for `idle`. It gets the first free id from `id` on, which is
    /// returned.
    pub(super) fn park(self, ctx: &Ctx<'_>, id: u64, idle: Micros) -> u64 {
        let index = Rc::clone(&self.aggregation.index);
        let name = index.borrow().schema().name.clone();
        let cursor = Cursor {
            index,
            name,
            owner: ctx.user().map(|user| user.name().into()),
            deadline: ctx.now.monotonic.plus(idle),
            remainder: self.aggregation,
        };
        state::<Catalog>(ctx).borrow_mut().cursors.park(id, cursor)
    }

    /// Stores the aggregation as the cursor of a client, and returns its id.
    pub(super) fn park_for_client(self, ctx: &mut Ctx<'_>) -> u64 {
        let id = self.id.unwrap_or_else(|| 1 + ctx.rng.below(1 << 30));
        let idle = self.aggregation.paging.map(|paging| paging.idle);
        self.park(ctx, id, idle.unwrap_or_default())
    }

    /// Does the work of a time slice, and replies if the page is complete.
    fn run(mut self, ctx: &mut Ctx<'_>) -> Outcome {
        match (self.run_slice(ctx), self.failure.clone()) {
            (Ok(()), None) => self.reply(ctx),
            (Err(pause @ (Stop::Yield | Stop::Waits)), _) => return pause.outcome(ctx, self),
            (Err(Stop::Failed(error)), None)
                if !self.aggregation.open_shards().is_empty() && module::may_suspend(ctx) =>
            {
                let round = ShardRequest::End.to_round(&mut self.aggregation, ctx.now.monotonic);
                self.round = Some((ShardRequest::End, round));
                self.failure = Some(error);
                return Err(module::suspend(ctx, self).into());
            }
            (_, Some(error)) | (Err(Stop::Failed(error)), None) => {
                self.discard(ctx);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Does the work of a time slice. After `Ok`, the page is complete.
    pub(super) fn run_slice(&mut self, ctx: &mut Ctx<'_>) -> SliceResult {
        if self.aggregation.side == Side::Whole && !self.is_deleted && shards::is_spread(ctx) {
            // A cursor from the time when this node was the only shard would miss the documents that have left.
            return Err(batches::GONE.into());
        }

        // On a coordinator: first finish the open round of requests to the shards.
        if let Some((shard_request, round)) = &mut self.round {
            match round.advance(ctx) {
                // An error does not matter here: a shard that has missed `END` drops its rows after a timeout.
                Ok(_) | Err(Stop::Failed(_)) if *shard_request == ShardRequest::End => {
                    return Ok(());
                }
                answers => batches::receive(self, answers?)?,
            }
        }

        let is_done = self.is_deleted || self.advance(ctx)? == Progress::Done;
        let has_ended = is_done && !self.page.is_full();
        let now = ctx.now.monotonic;
        // Decide whether the shards must now send more rows, keep their cursors, or drop them.
        let shard_request = ShardRequest::of(&self.aggregation, has_ended, now);
        self.round = shard_request.map(|request| {
            let round = request.to_round(&mut self.aggregation, now);
            (request, round)
        });

        match shard_request {
            // A transaction or a script cannot pause, so it goes on with the next slice at once.
            Some(_) if !module::may_suspend(ctx) => self.run_slice(ctx),
            None if is_done => Ok(()),
            _ => Err(Stop::Yield),
        }
    }

    /// Replies with the page. If more rows may follow, the aggregation waits as a cursor.
    fn reply(mut self, ctx: &mut Ctx<'_>) {
        if self.is_deleted {
            ctx.reply.ok();
            return self.discard(ctx);
        }
        if self.aggregation.paging.is_none() {
            self.page.reply(ctx);
            return self.discard(ctx);
        }
        ctx.reply.array(2);
        self.page.reply(ctx);
        if !self.page.is_full() {
            ctx.reply.integer(0);
            return self.discard(ctx);
        }
        let id = self.park_for_client(ctx);
        ctx.reply.unsigned(id);
    }
}

fn aggregate(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    run(ctx, args, RowSource::Aggregate)
}

/// Runs or continues the aggregation of a client.
pub(super) fn run(ctx: &mut Ctx<'_>, args: &Args<'_>, row_source: RowSource) -> Outcome {
    const QUERY_AT: usize = 2;
    // "Spread" means that other shards have keys too, so this node must coordinate them.
    let is_spread = shards::is_spread(ctx);
    if !is_spread {
        cluster::await_slots(ctx)?;
    }

    if let Some(running) = module::resume::<Running>(ctx) {
        if is_spread && running.aggregation.side == Side::Whole {
            // The aggregation began when this node was the only shard. Documents may have moved away since, so start
            // again.
            running.discard(ctx);
        } else {
            return running.run(ctx);
        }
    }

    if !is_spread {
        // Wait until the index is built, and run all stages here.
        let mut continuation: Continuation = module::resume(ctx).flatten();
        return match Running::await_index(ctx, args, QUERY_AT, row_source, &mut continuation) {
            Ok(()) => Running::start(ctx, args, QUERY_AT, row_source)?.run(ctx),
            Err(stop) => stop.outcome(ctx, continuation),
        };
    }

    // Find the definition of the index first, which may mean asking the other shards.
    let mut lookup = module::resume(ctx).unwrap_or_else(|| Lookup::new(args.get(1)));
    let index = match lookup.advance(ctx) {
        Ok(index) => index.ok_or_else(|| common::no_such_index(args.get(1)))?,
        Err(stop) => return stop.outcome(ctx, lookup),
    };
    Running::coordinate(ctx, index, args, row_source)?.run(ctx)
}

/// `FT.CURSOR READ index id [COUNT count]`, `FT.CURSOR DEL index id` and `FT.CURSOR GC index id`.
fn cursor(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if let Some(running) = module::resume::<Running>(ctx) {
        return running.run(ctx);
    }

    let id = parse_u64(args.get(3)).ok_or(CmdError::fixed("Bad cursor ID"))?;
    // No cursor has the id 0, and those of shards are not for clients.
    let id = if id < PART_IDS { id } else { 0 };
    match args.get(1) {
        arg if is(arg, "READ") => read(ctx, args, id),
        arg if is(arg, "DEL") => {
            let aggregation = take(ctx, id, CmdError::fixed("Cursor does not exist"))?;
            let mut running = Running::of(ctx, aggregation, None);
            running.is_deleted = true;
            running.run(ctx)
        }
        // Cursors are deleted as soon as they have been idle for too long, so there are none to collect.
        arg if is(arg, "GC") => {
            ctx.reply.integer(0);
            Ok(())
        }
        _ => Err(CmdError::fixed("Unknown subcommand")),
    }
}

/// `FT.CURSOR READ index id [COUNT count]`. A count other than 0 also applies to later reads.
fn read(ctx: &mut Ctx<'_>, args: &Args<'_>, id: u64) -> Outcome {
    let count = match args.len() {
        4 => 0,
        6 if is(args.get(4), "COUNT") => {
            let count = parse_u64(args.get(5)).and_then(|count| usize::try_from(count).ok());
            count.ok_or(CmdError::fixed("Bad value for COUNT"))?
        }
        _ => return Err(CmdError::Syntax),
    };

    if shards::is_spread(ctx) {
        // Check this before the cursor is taken, so that an error does not delete the cursor.
        shards::reachable(ctx)?;
    }

    let mut aggregation = take(ctx, id, CmdError::fixed("Cursor not found"))?;
    if count > 0
        && let Some(paging) = &mut aggregation.paging
    {
        paging.count = count;
    }
    let running = Running::of(ctx, aggregation, Some(id));
    if running.aggregation.index.borrow().is_dropped() {
        running.discard(ctx);
        return Err(CmdError::fixed(
            "The index was dropped while the cursor was idle",
        ));
    }
    running.run(ctx)
}

/// Takes a cursor out of the table. Only the user who opened it may do so, and only while that user
/// may use its index. As in Redis, the index that the request names plays no part.
pub(super) fn take(
    ctx: &Ctx<'_>,
    id: u64,
    missing: CmdError,
) -> Result<Box<Aggregation>, CmdError> {
    let catalog = state::<Catalog>(ctx);
    let cursors = &mut catalog.borrow_mut().cursors;
    if let Some(cursor) = cursors
        .get(id)
        .filter(|cursor| !cursor.index.borrow().is_dropped())
    {
        common::check_use(ctx, cursor.index.borrow().schema())?;
        cursor.index.borrow_mut().count_use(ctx.now.monotonic);
    }

    let user = ctx.user().map(|user| user.name());
    if cursors
        .get(id)
        .is_some_and(|cursor| cursor.owner.as_deref() != user)
    {
        return Err(missing);
    }
    let remainder = cursors.take(id).map(|remainder| remainder as Box<dyn Any>);
    remainder
        .and_then(|remainder| remainder.downcast().ok())
        .ok_or(missing)
}
