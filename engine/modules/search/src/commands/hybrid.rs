//! FT.HYBRID: an aggregation whose rows come from a text search and a vector search.

use super::aggregate::{self, Running};
use super::cluster::{self, Lookup};
use super::common;
use super::stats::counted;
use super::valkey;
use crate::aggregate::{Page, Request, RowSource};
use dovetail_command::module;
use dovetail_command::module::resumable::{Continuation, SliceResult, Stop};
use dovetail_command::module::shards;
use dovetail_command::options::is;
use dovetail_command::rows::VARIES;
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::{Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::Args;

pub(super) const SPECS: &[Spec] = &[Spec::new("ft.hybrid", -7, counted_hybrid)
    .of(Group::Search, "8.4.0", "That of the two searches")
    .flags(Flags::READONLY).categories(Categories::READ)
    .traits(Traits::BOUNDS_OWN_REPLY)
    .tips(VARIES)
    .doc(
        "index SEARCH query [SCORER scorer] [YIELD_SCORE_AS name] VSIM field vector \
         [KNN count K neighbours [EF_RUNTIME effort] [SHARD_K_RATIO ratio] | RANGE count RADIUS radius [EPSILON epsilon]] \
         [FILTER [count] query [POLICY <ADHOC | BATCHES>] [BATCH_SIZE size]] [YIELD_SCORE_AS name] \
         [COMBINE <RRF count [CONSTANT constant] | LINEAR count [ALPHA alpha BETA beta]> [WINDOW hits] [YIELD_SCORE_AS name]] \
         [LOAD <* | count field [AS name] ...> | GROUPBY count [property ...] [REDUCE function count [argument ...] [AS name] ...] | \
         SORTBY count property [ASC | DESC] ... | NOSORT | APPLY expression [AS name] | FILTER expression | LIMIT offset rows] ... \
         [WITHCURSOR [COUNT rows] [MAXIDLE milliseconds]] [TIMEOUT milliseconds] [PARAMS count name value [name value ...]]",
        "Runs a text search and a vector search, and combines their rankings.",
    )];

fn counted_hybrid(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    counted(ctx, args, 1, hybrid)
}

/// `FT.HYBRID index SEARCH query VSIM @field vector ...`. With `WITHCURSOR`, it opens one cursor
/// for each of the two searches.
fn hybrid(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // GLIDE expects the reply of FT.AGGREGATE, with one cursor for the combined rows.
    if valkey::is_glide(ctx) || !has_cursors(ctx, args) {
        return aggregate::run(ctx, args, RowSource::Hybrid);
    }
    if !shards::is_spread(ctx) {
        cluster::await_slots(ctx)?;
    }

    let mut opening: Opening = module::resume(ctx).unwrap_or_default();
    match opening.advance(ctx, args) {
        Ok(()) => {
            opening.reply(ctx);
            Ok(())
        }
        Err(Stop::Failed(error)) => {
            opening
                .searches
                .into_iter()
                .for_each(|search| search.discard(ctx));
            Err(error)
        }
        Err(pause) => pause.outcome(ctx, opening),
    }
}

/// Whether the request is valid and has the option WITHCURSOR. That word can also be a value.
fn has_cursors(ctx: &Ctx<'_>, args: &Args<'_>) -> bool {
    args.iter_from(2).any(|arg| is(arg, "WITHCURSOR"))
        && Request::read(args, 2, RowSource::Hybrid, usize::MAX, &ctx.budget(args))
            .is_ok_and(|request| request.paging.is_some())
}

/// A request with WITHCURSOR. As in Redis, it combines nothing, and opens a cursor for each search.
#[derive(Default)]
struct Opening {
    lookup: Option<Lookup>,
    building: Continuation,
    searches: Vec<Running>,
    /// How many of the `searches` are ready for their first read.
    ready: usize,
}

impl Opening {
    fn advance(&mut self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> SliceResult {
        if self.searches.is_empty() {
            self.start(ctx, args)?;
        }
        while let Some(running) = self.searches.get_mut(self.ready) {
            running.run_slice(ctx)?;
            self.ready += 1;
        }
        Ok(())
    }

    fn start(&mut self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> SliceResult {
        let mut spread = None;
        if shards::is_spread(ctx) {
            let lookup = self.lookup.get_or_insert_with(|| Lookup::new(args.get(1)));
            let index = lookup.advance(ctx)?;
            spread = Some(index.ok_or_else(|| common::no_such_index(args.get(1)))?);
        } else {
            Running::await_index(ctx, args, 2, RowSource::Hybrid, &mut self.building)?;
        }
        for row_source in [RowSource::Text, RowSource::Vectors] {
            let mut running = match spread.clone() {
                Some(index) => Running::coordinate(ctx, index, args, row_source)?,
                None => Running::start(ctx, args, 2, row_source)?,
            };
            running.page = Page::new(&ctx.reply, 0);
            self.searches.push(running);
        }
        Ok(())
    }

    fn reply(self, ctx: &mut Ctx<'_>) {
        ctx.reply.map(3);
        for (name, running) in ["SEARCH", "VSIM"].into_iter().zip(self.searches) {
            let id = running.park_for_client(ctx);
            ctx.reply.simple(name);
            ctx.reply.unsigned(id);
        }
        ctx.reply.simple("warnings");
        ctx.reply.array(0);
    }
}
