//! FT.AGGREGATE, and FT.CURSOR, which reads its further rows.

use super::common::{self, SINCE};
use crate::aggregate::{Aggregation, Page, Request};
use crate::catalog::{CURSORS_MAX, Catalog, Cursor};
use crate::matching::SLICE;
use dovetail_base::number::parse_u64;
use dovetail_context::command::module::{self, state};
use dovetail_context::command::options::is;
use dovetail_context::command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::Args;
use dovetail_seam::index::{Progress, Steps};
use std::any::Any;
use std::rc::Rc;

/// The rows of the commands.
pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.aggregate", -2, aggregate)
        .of(Group::Search, SINCE, "O(N) for N matching documents; O(N log(N)) if all are sorted or returned")
        .flags(Flags::READONLY)
        .doc(
            "index query [VERBATIM] [ADDSCORES] [SCORER scorer] [LOAD <* | count field [AS name] ...> | \
             GROUPBY count [property ...] [REDUCE function count [argument ...] [AS name] ...] | \
             SORTBY count property [ASC | DESC] ... [MAX rows] | APPLY expression [AS name] | FILTER expression | \
             LIMIT offset rows] ... [WITHCOUNT] [WITHCURSOR [COUNT rows] [MAXIDLE milliseconds]] [TIMEOUT milliseconds] \
             [PARAMS count name value [name value ...]] [DIALECT dialect]",
            "Groups, sorts and transforms the documents that match a query.",
        ),
    Spec::new("ft.cursor", -4, cursor)
        .of(Group::Search, SINCE, "O(N) for N returned rows")
        .flags(Flags::READONLY)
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
}

impl Running {
    /// Begins an aggregation of the index that word 1 names. The query is the word at `from`.
    pub(super) fn start(ctx: &mut Ctx<'_>, args: &Args<'_>, from: usize) -> Result<Self, CmdError> {
        let (name, limits) = (args.get(1), common::limits(ctx));
        let index = common::open(ctx, name, || common::no_such_index(name))?;
        let request =
            Request::read(args, from, limits.max_aggregate_results).map_err(CmdError::text)?;
        let count = |name| state::<Catalog>(ctx).borrow().cursors.count_of(name);
        if request.paging.is_some() && count(&index.borrow().schema().name) >= CURSORS_MAX {
            return Err(CmdError::fixed("Too many cursors allocated for index"));
        }
        let mut room = ctx.reply.buf.most();
        if request.paging.is_some() {
            // Cursors outlast their clients, so all of them share the room of one reply.
            room = room.saturating_sub(state::<Catalog>(ctx).borrow().cursors.bytes());
        }
        let aggregation =
            Aggregation::start(ctx, index, request, &limits, room).map_err(CmdError::text)?;
        Ok(Self::of(ctx, Box::new(aggregation), None))
    }

    /// Begins the next page of `aggregation`.
    fn of(ctx: &Ctx<'_>, aggregation: Box<Aggregation>, id: Option<u64>) -> Self {
        let rows = aggregation.paging.map_or(usize::MAX, |paging| paging.count);
        let page = Page::new(&ctx.reply, rows);
        Self {
            aggregation,
            page,
            id,
        }
    }

    /// Works on the page: for one turn, or to its end if the request cannot be suspended.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>) -> Result<Progress, CmdError> {
        let mut steps = if module::may_suspend(ctx) {
            SLICE
        } else {
            Steps::ALL
        };
        let progress = self.aggregation.advance(ctx, &mut self.page, &mut steps)?;
        self.aggregation.search.before_pause();
        Ok(progress)
    }

    /// Frees the rows that it still holds, without a pause.
    pub(super) fn discard(self, ctx: &Ctx<'_>) {
        state::<Catalog>(ctx)
            .borrow_mut()
            .cursors
            .discard(self.aggregation);
    }

    /// Does the work of a turn, and replies if the page is complete.
    fn run(mut self, ctx: &mut Ctx<'_>) -> Outcome {
        match self.advance(ctx) {
            Ok(Progress::More) => module::suspend(ctx, self),
            Ok(Progress::Done) => self.reply(ctx),
            Err(error) => {
                self.discard(ctx);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Replies with the page. If more rows may follow, the aggregation waits as a cursor.
    fn reply(mut self, ctx: &mut Ctx<'_>) {
        let Some(paging) = self.aggregation.paging else {
            self.page.reply(false, &mut ctx.reply);
            return self.discard(ctx);
        };
        ctx.reply.array(2);
        self.page.reply(false, &mut ctx.reply);
        if !self.page.is_full() {
            ctx.reply.integer(0);
            return self.discard(ctx);
        }
        let index = Rc::clone(&self.aggregation.index);
        let name = index.borrow().schema().name.clone();
        let deadline = ctx.now.monotonic.plus(paging.idle);
        let cursor = Cursor {
            index,
            name,
            deadline,
            remainder: self.aggregation,
        };
        let id = self.id.unwrap_or_else(|| 1 + ctx.rng.below(1 << 30));
        let id = state::<Catalog>(ctx).borrow_mut().cursors.park(id, cursor);
        ctx.reply.unsigned(id);
    }
}

/// FT.AGGREGATE.
fn aggregate(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    match module::resume::<Running>(ctx) {
        Some(running) => running.run(ctx),
        None => Running::start(ctx, args, 2)?.run(ctx),
    }
}

/// FT.CURSOR.
fn cursor(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if let Some(running) = module::resume::<Running>(ctx) {
        return running.run(ctx);
    }
    common::refuse_in_cluster(ctx)?;
    let id = parse_u64(args.get(3)).ok_or(CmdError::fixed("Bad cursor ID"))?;
    match args.get(1) {
        word if is(word, "READ") => return read(ctx, args, id),
        word if is(word, "DEL") => {
            let aggregation = take(ctx, id, "Cursor does not exist")?;
            Running::of(ctx, aggregation, None).discard(ctx);
            ctx.reply.ok();
        }
        // Cursors are deleted as soon as they have been idle for too long, so there are none to collect.
        word if is(word, "GC") => ctx.reply.integer(0),
        _ => return Err(CmdError::fixed("Unknown subcommand")),
    }
    Ok(())
}

/// FT.CURSOR READ.
fn read(ctx: &mut Ctx<'_>, args: &Args<'_>, id: u64) -> Outcome {
    let count = match args.len() {
        4 => 0,
        6 if is(args.get(4), "COUNT") => {
            let count = parse_u64(args.get(5)).and_then(|count| usize::try_from(count).ok());
            count.ok_or(CmdError::fixed("Bad value for COUNT"))?
        }
        _ => return Err(CmdError::Syntax),
    };
    let mut aggregation = take(ctx, id, "Cursor not found")?;
    if let Some(paging) = aggregation.paging.as_mut().filter(|_| count > 0) {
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

/// Takes a cursor out of the table, for a client that may use its index. As in Redis, the index that the request names
/// plays no part.
fn take(ctx: &Ctx<'_>, id: u64, missing: &'static str) -> Result<Box<Aggregation>, CmdError> {
    let (catalog, missing) = (state::<Catalog>(ctx), || CmdError::fixed(missing));
    let name = {
        let catalog = catalog.borrow();
        let cursor = catalog.cursors.get(id).ok_or_else(missing)?;
        (!cursor.index.borrow().is_dropped()).then(|| cursor.name.clone())
    };
    if let Some(name) = name {
        common::open(ctx, &name, missing)?;
    }
    let remainder: Box<dyn Any> = catalog.borrow_mut().cursors.take(id).ok_or_else(missing)?;
    remainder.downcast().map_err(|_| missing())
}
