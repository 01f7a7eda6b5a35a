//! The steps of FT.AGGREGATE and FT.HYBRID.
//!
//! Each hit of the search becomes a row, and passes through the stages until a sort or a grouping
//! holds it. When the search is done, these stages are drained one after the other, each into the
//! stages after it. Rows that pass the last stage are written to a page. The work can pause after
//! each row, for other clients or until the next read of a cursor.
//!
//! | module | task |
//! | --- | --- |
//! | `row` | a row, and what the stages share |
//! | `load` | the values of documents |
//! | `sort` | `SORTBY`, and document order |
//! | `collect`, `reducers`, `group` | `GROUPBY` |
//! | `fusion` | the first stage of FT.HYBRID, which combines two rankings |
//! | `stage` | all kinds of stages |
//! | `request` | reads the arguments of a request |
//! | `plan` | makes the stages for a request |
//! | `hybrid` | the arguments, the searches and the plan of FT.HYBRID |
//! | `page` | the rows of one reply |
//! | `split` | in a cluster: divides the stages between the shards and the coordinator |
//! | `wire`, `feed` | the rows on their way between them |

mod collect;
mod feed;
mod fusion;
mod group;
mod hybrid;
mod load;
mod page;
mod plan;
mod reducers;
mod request;
mod row;
mod sort;
mod split;
mod stage;
mod wire;

pub(crate) use feed::Batch;
pub(crate) use page::Page;
pub(crate) use request::{Paging, Request, RowSource};

use crate::budget::RowBudget;
use crate::catalog::{Catalog, Claim, QueryAhead, Remainder, SharedIndex};
use crate::expression::Value;
use crate::matching::{Scores, Search};
use crate::schema::Schema;
use dovetail_base::Micros;
use dovetail_command::budget::Budget;
use dovetail_command::module::shards::{self, NodeId};
use dovetail_command::module::state;
use dovetail_command::{CmdError, Ctx, Outcome, Waiting};
use dovetail_seam::index::{DocId, Progress, Steps};
use feed::Feed;
use plan::Plan;
use row::{Costs, Next, Row, StageContext};
use split::{Counting, counting, split};
use stage::Stage;
use std::fmt;
use std::mem::take;

/// The cost, in steps, of taking a row from the search or from a stage.
const ROW_STEPS: u64 = 3;

/// A cost that ends the time slice, but cannot overflow when other costs are added.
const END_OF_SLICE: u64 = u64::MAX / 2;

/// Which of the stages an aggregation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// All stages, outside a cluster.
    Whole,
    /// The first stages, whose rows go to the coordinator.
    Shard,
    /// The last stages, whose rows come from the shards.
    Coordinator,
}

/// A running aggregation.
pub(crate) struct Aggregation {
    pub(crate) index: SharedIndex,
    /// A coordinator does not run this search: its rows come from `feed`.
    pub(crate) search: Search,
    /// The vector search of FT.HYBRID. It runs after `search`, on the same view.
    pub(crate) vector_search: Option<Search>,
    pub(crate) row_source: RowSource,
    pub(crate) dialect: u8,
    is_expanded: bool,
    pub(crate) side: Side,
    feed: Option<Feed>,
    /// On a coordinator: the number from which the shards compute the ids of their cursors, and when they were last
    /// asked.
    pub(crate) token: u64,
    pub(crate) asked_at: Micros,
    /// The number of loaded columns. A shard compares it with the coordinator's, to detect that their schemas differ.
    pub(crate) loads: u64,
    pub(crate) paging: Option<Paging>,
    /// The option TIMEOUT.
    pub(crate) timeout_ms: Option<u64>,
    costs: Costs,
    pipeline: Pipeline,
    ahead: QueryAhead,
}

/// The stages, and how far the rows have come.
struct Pipeline {
    stages: Vec<Stage>,
    /// The number of rows that have left each stage.
    counters: Vec<u64>,
    /// The columns after the last stage.
    names: Vec<Vec<u8>>,
    /// The position of the stage from which [`Self::pull`] takes rows at present.
    draining: usize,
    /// The total of a reply is the number of rows that are pushed in at this position; `None` if no
    /// rows are counted. After a grouping or a fusion, the total is the number of its rows instead.
    counted: Option<usize>,
    /// A filter before this position reduces the total.
    total_open_until: usize,
    /// The position of the last stage that reads documents.
    last_load: Option<usize>,
    adds_scores: bool,
}

/// The part of a plan that one node runs.
struct LocalPlan {
    stages: Vec<Stage>,
    /// See [`Pipeline::counted`].
    counted: Option<usize>,
    /// Receives the rows of the shards. Only a coordinator has one.
    feed: Option<Feed>,
}

impl LocalPlan {
    /// Puts a stage that orders the hits of `search` in front of `plan`, if it needs one. Then
    /// takes the stages that run on `side` out of it.
    fn take_from(plan: &mut Plan<'_>, request: &Request<'_>, search: &Search, side: Side) -> Self {
        let hits_have_values = request.adds_scores || !search.distance_names().is_empty();
        let nearest = search.query().knn.as_ref().map(|knn| knn.count);
        let orders_hits = plan.order_hits(nearest, hits_have_values);
        let stages = take(&mut plan.stages);

        // Like Redis, count only the documents that were needed for the reply, unless WITHCOUNT
        // is given. These are the rows that the ordering stage lets out.
        let counts_needed_only = orders_hits && !request.counts_all;
        // Each shard can put its own hits in document order, but the nearest K need all shards.
        let shard_only_stages = if orders_hits && nearest.is_none() {
            1
        } else {
            0
        };

        match side {
            Side::Whole => Self {
                stages,
                counted: Some(if counts_needed_only { 1 } else { 0 }),
                feed: None,
            },
            Side::Shard => Self {
                stages: split(stages, shard_only_stages, plan.width).shard,
                counted: Some(0),
                feed: None,
            },
            Side::Coordinator => {
                let stages = split(stages, shard_only_stages, plan.width).coordinator;
                let (counted, hits_max) = match counting(&stages, counts_needed_only, nearest) {
                    Counting::Rows { position } => (Some(position), 0),
                    Counting::ShardHits { max } => (None, max),
                    Counting::Fusion => (None, 0),
                };
                Self {
                    stages,
                    counted,
                    feed: Some(Feed::new(hits_max)),
                }
            }
        }
    }
}

impl Pipeline {
    /// A pipeline through which no row has passed yet.
    fn new(
        stages: Vec<Stage>,
        names: Vec<Vec<u8>>,
        counted: Option<usize>,
        request: &Request<'_>,
    ) -> Self {
        // Without sorting or groups, the total is the number of rows, so each filter reduces it. Otherwise it counts all
        // matches or groups, and only a filter that sees all of them does.
        let counted_stages = &stages[counted.unwrap_or(0)..];
        let counts_rows = !request.counts_all
            && request.hybrid.is_none()
            && !counted_stages.iter().any(Stage::holds_rows);
        let total_open_until = if counts_rows {
            stages.len()
        } else {
            let sees_all = |stage: &Stage| matches!(stage, Stage::Sort(_) | Stage::Count);
            stages.iter().rposition(sees_all).unwrap_or(0)
        };

        Self {
            counters: vec![0; stages.len()],
            total_open_until,
            last_load: stages
                .iter()
                .rposition(|stage| matches!(stage, Stage::Load(_))),
            stages,
            names,
            draining: 0,
            adds_scores: request.adds_scores,
            counted,
        }
    }

    /// Sends a row through the stages, beginning with the one at `from`. It has a budget of its own for that.
    fn push(
        &mut self,
        from: usize,
        row: &mut Row,
        context: &mut StageContext<'_>,
        page: &mut Page,
    ) -> Outcome {
        context.costs.row = RowBudget::new(context.costs.limits);
        if !row.values.is_empty() || !row.fields.is_empty() {
            context.costs.row.allow(row.bytes() as u64);
        }
        let outcome = self.pass(from, row, context, page);
        context.costs.steps += context.costs.row.steps();
        outcome
    }

    /// Runs the stages from `from` on, until one drops or holds the row. Adds it to `page`
    /// otherwise.
    fn pass(
        &mut self,
        from: usize,
        row: &mut Row,
        context: &mut StageContext<'_>,
        page: &mut Page,
    ) -> Outcome {
        // The total in the reply is the number of rows that enter the stage at `counted`.
        if self.counted == Some(from) {
            page.count = page.count.saturating_add(1);
        }

        for (position, stage) in self.stages.iter_mut().enumerate().skip(from) {
            let passes = stage.push(row, context)?;
            if self.last_load == Some(position) {
                // The view no longer needs this document. Otherwise, a client that changes each
                // document that its cursor returns would make the index keep all old versions.
                context.view.release(row.doc);
            }
            if !passes {
                if position < self.total_open_until && matches!(stage, Stage::Filter(_)) {
                    page.count = page.count.saturating_sub(1);
                }
                return Ok(());
            }

            self.counters[position] += 1;
            if let Stage::Limit { left: 0, .. } = stage {
                // The limit is reached, so the earlier stages need not give their remaining rows.
                self.draining = position;
            }
        }

        page.add(row, &self.names, context.costs)
    }

    /// Whether a limit is reached, so that the source need not give more rows.
    fn has_enough(&self) -> bool {
        self.stages
            .iter()
            .any(|stage| matches!(stage, Stage::Limit { left: 0, .. }))
    }

    /// Up to `count` documents whose values are loaded next, so that cold ones can be read ahead.
    fn upcoming(&self, search: &mut Search, count: usize) -> Vec<DocId> {
        // Whether a row that enters at `from` has its key read before a stage holds it.
        let loads_from = |from: usize| {
            let mut passed = self.stages[from..]
                .iter()
                .take_while(|stage| !stage.holds_rows());
            passed.any(Stage::reads_values)
        };

        match (search.is_done(), self.stages.get(self.draining)) {
            (false, _) => search.upcoming(count, loads_from(0)),
            (true, Some(Stage::Order(order))) if loads_from(self.draining + 1) => {
                order.upcoming(count)
            }
            (true, Some(Stage::Sort(sort))) if loads_from(self.draining + 1) => {
                sort.upcoming(count)
            }
            (true, Some(Stage::Fuse(fusion))) if loads_from(1) => fusion.upcoming(count),
            _ => Vec::new(),
        }
    }

    /// Runs `search` for a time slice, and pushes each of its hits as a row into the first stage.
    fn read_search(
        &mut self,
        search: &mut Search,
        context: &mut StageContext<'_>,
        page: &mut Page,
        steps: &mut Steps,
    ) -> Result<Progress, CmdError> {
        let is_hybrid = matches!(self.stages.first(), Some(Stage::Fuse(_)));
        let mut row = Row::default();
        let mut outcome = Ok(());

        let progress = search.advance(context.keyspace, steps, &mut |index, hit| {
            row.reset(hit.doc, index.sequence_of(hit.doc));
            if is_hybrid {
                fusion::set_hit(&mut row, hit);
            } else {
                let distances = hit
                    .distances
                    .iter()
                    .map(|distance| distance.map(Value::Number));
                row.values.extend(distances);
            }
            if self.adds_scores {
                row.values.push(Some(Value::Number(hit.score)));
            }

            if outcome.is_ok() {
                outcome = self.push(0, &mut row, context, page);
            }

            // Only on a shard can a hit pass all stages at once. When that fills the page, or
            // fails, the search must stop.
            let must_stop = page.is_full() || outcome.is_err();
            let ending = if must_stop { END_OF_SLICE } else { 0 };
            // The callback returns the cost of this hit, which the search takes from `steps`.
            ROW_STEPS + ending + take(&mut context.costs.steps)
        });
        outcome.and(progress)
    }

    /// On a coordinator: pushes the rows of the shards into the first stage, and then calls
    /// [`Self::pull`]. Also returns [`Progress::More`] if it needs another batch from a shard.
    fn read_feed(
        &mut self,
        feed: &mut Feed,
        context: &mut StageContext<'_>,
        page: &mut Page,
        steps: &mut Steps,
    ) -> Result<Progress, CmdError> {
        let mut row = Row::default();
        while !page.is_full() && !self.has_enough() {
            if !feed.has_row() {
                if feed.open_shards().next().is_some() {
                    return Ok(Progress::More);
                }
                break;
            }
            feed.next_row(&mut row, context.costs)?;
            self.push(0, &mut row, context, page)?;
            if !steps.spend(ROW_STEPS + take(&mut context.costs.steps)) {
                return Ok(Progress::More);
            }
        }

        self.pull(context, page, steps)
    }

    /// Takes rows from the stages that hold them, until the page is full or all are empty.
    fn pull(
        &mut self,
        context: &mut StageContext<'_>,
        page: &mut Page,
        steps: &mut Steps,
    ) -> Result<Progress, CmdError> {
        let mut row = Row::default();
        while !page.is_full()
            && let Some(stage) = self.stages.get_mut(self.draining)
        {
            if let Some(total) = stage.total() {
                page.count = total as u64;
            }
            match stage.pop(&mut row, context)? {
                Next::Row => {
                    self.counters[self.draining] += 1;
                    self.push(self.draining + 1, &mut row, context, page)?;
                }
                Next::Later => {}
                Next::End => self.draining += 1,
            }

            if !steps.spend(ROW_STEPS + take(&mut context.costs.steps)) {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }
}

/// Prepares the search of a request. The second result is the vector search of an FT.HYBRID that
/// runs both its text search and its vector search.
fn searches(
    ctx: &Ctx<'_>,
    index: &SharedIndex,
    request: &Request<'_>,
    side: Side,
    budget: Budget,
) -> Result<(Search, Option<Search>), String> {
    let options = &request.matching;
    if side != Side::Shard {
        options.check_format(index.borrow().schema(), ctx.reply.protocol)?;
    }

    let Some(hybrid) = &request.hybrid else {
        let scores = if request.adds_scores {
            Scores::Needed
        } else {
            Scores::Unneeded
        };
        let search = options.start(ctx, index, request.query, scores, budget)?;
        return Ok((search, None));
    };

    let shards = match side {
        Side::Shard => shards::list(ctx).map_or(1, |nodes| nodes.len().max(1)),
        _ => 1,
    };
    let [text, vectors] = hybrid.searches(ctx, index, request.query, options, shards, budget)?;
    Ok(match request.row_source {
        RowSource::Text => (text, None),
        RowSource::Vectors => (vectors, None),
        _ => (text, Some(vectors)),
    })
}

/// Takes the steps out of `request`, and turns them into stages for the hits of `search`.
fn plan<'s>(
    ctx: &mut Ctx<'_>,
    schema: &'s Schema,
    request: &mut Request<'_>,
    search: &Search,
) -> Result<Plan<'s>, String> {
    let mut names = match &request.hybrid {
        Some(hybrid) => hybrid.columns(schema)?,
        None => search.distance_names().to_vec(),
    };

    if request.adds_scores {
        names.push(b"__score".to_vec());
    }
    let dialect = request.matching.dialect(&ctx.config.search);
    // The hash tables of GROUPBY need a seed that clients cannot guess.
    let seed = ctx.rng.bits();
    let mut plan = Plan::new(schema, names, dialect, seed);

    let (steps, budget) = (take(&mut request.steps), search.budget());
    match &request.hybrid {
        Some(hybrid) => hybrid.plan(&mut plan, request.row_source, steps, budget)?,
        None => steps
            .into_iter()
            .try_for_each(|step| plan.add(step, budget))?,
    }
    Ok(plan)
}

impl Aggregation {
    /// Prepares the aggregation of `index` that `request` asks for: starts its searches, plans its
    /// stages, and keeps those that run on `side`. The stages may hold `room` bytes.
    pub(crate) fn start(
        ctx: &mut Ctx<'_>,
        index: SharedIndex,
        mut request: Request<'_>,
        side: Side,
        room: usize,
        budget: Budget,
    ) -> Result<Self, String> {
        let (mut search, vector_search) = searches(ctx, &index, &request, side, budget)?;
        let borrowed = index.borrow();
        let mut plan = plan(ctx, borrowed.schema(), &mut request, &search)?;
        let LocalPlan {
            mut stages,
            counted,
            feed,
        } = LocalPlan::take_from(&mut plan, &request, &search, side);

        // `LIMIT 0 0` needs only the number of hits. Otherwise the configured maximum limits the
        // final rows, unless it is negative or the request has a cursor.
        if let [Stage::Count] = stages[..] {
            search.only_count();
        } else if side != Side::Shard
            && request.paging.is_none()
            && let Ok(left) = usize::try_from(ctx.config.search.max_aggregate_results)
        {
            stages.push(Stage::Limit { skip: 0, left });
        }

        let names = plan.names;
        let loads = plan.loads;
        drop(borrowed);
        let aggregation = Self {
            index,
            search,
            vector_search,
            row_source: request.row_source,
            dialect: request.matching.dialect(&ctx.config.search),
            is_expanded: request.matching.is_expanded,
            side,
            feed,
            token: 0,
            asked_at: Micros(0),
            loads,
            paging: request.paging,
            timeout_ms: request.timeout_ms(),
            ahead: QueryAhead::default(),
            costs: Costs {
                steps: 0,
                room,
                claim: Claim::new(ctx),
                limits: ctx.limits(),
                row: RowBudget::new(ctx.limits()),
            },
            pipeline: Pipeline::new(stages, names, counted, &request),
        };

        if aggregation.paging.is_some() || side == Side::Shard {
            // A cursor lasts long. If its view is pinned from the start, the search narrows it to the hits.
            aggregation.before_pause(ctx);
        }
        Ok(aggregation)
    }

    /// Continues until `page` is full, or there are no more rows. A coordinator also stops when [`Self::wants_rows`] is
    /// true.
    pub(crate) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        page: &mut Page,
        steps: &mut Steps,
    ) -> Result<Progress, CmdError> {
        page.rows.is_expanded = self.is_expanded && ctx.reply.is_resp3();
        if self.costs.claim.is_large() {
            // Before this aggregation grows further, free the memory of discarded cursors.
            let catalog = state::<Catalog>(ctx);
            if catalog.borrow_mut().cursors.free_discarded(steps) == Progress::More {
                return Ok(Progress::More);
            }
        }

        let view = self.search.shared_view();
        let index = self.index.borrow();
        let mut context = StageContext {
            view: &view,
            index: &index,
            keyspace: ctx.keyspace,
            rng: ctx.rng,
            costs: &mut self.costs,
            search: None,
        };

        if let Some(feed) = &mut self.feed {
            page.rows.is_capped = feed.is_capped;
            return self.pipeline.read_feed(feed, &mut context, page, steps);
        }

        for search in std::iter::once(&mut self.search).chain(&mut self.vector_search) {
            let progress = self
                .pipeline
                .read_search(search, &mut context, page, steps)?;
            page.rows.is_capped |= search.is_capped();
            if progress == Progress::More && !page.is_full() {
                return Ok(Progress::More);
            }
        }

        if let [Stage::Count] = self.pipeline.stages[..] {
            page.count = self.search.hits();
        }

        let has_all_hits = self.search.is_done() && self.vector_search.iter().all(Search::is_done);
        context.search = Some(&mut self.search);
        let progress = self.pipeline.pull(&mut context, page, steps)?;

        // Once no stage will read another document, the index need not keep old versions for it.
        let draining = self.pipeline.draining;
        let has_loaded_all = self
            .pipeline
            .last_load
            .is_none_or(|position| position < draining);
        if has_all_hits && has_loaded_all {
            view.close();
        }
        Ok(progress)
    }

    /// Waits for the cold values that the next time slice will read.
    pub(crate) fn await_values(&mut self, ctx: &mut Ctx<'_>) -> Result<(), Waiting> {
        let view = self.search.shared_view();
        let search = match &mut self.vector_search {
            Some(vector_search) if self.search.is_done() => vector_search,
            _ => &mut self.search,
        };
        let upcoming = |count| self.pipeline.upcoming(search, count);
        if self.feed.is_some() {
            return Ok(());
        }
        self.ahead.await_values(ctx, &view, upcoming)
    }

    /// Must be called before other commands can change the index.
    pub(crate) fn before_pause(&self, ctx: &mut Ctx<'_>) {
        if self.feed.is_none() {
            let reads_values = self.pipeline.stages.iter().any(Stage::reads_values);
            self.search.shared_view().pin(ctx, reads_values);
        }
    }

    /// The shards that have more rows for this coordinator.
    pub(crate) fn open_shards(&self) -> Vec<NodeId> {
        self.feed.iter().flat_map(Feed::open_shards).collect()
    }

    /// Whether it is a coordinator that cannot go on without more rows.
    pub(crate) fn wants_rows(&self) -> bool {
        let is_starved = |feed: &Feed| !feed.has_row() && feed.open_shards().next().is_some();
        self.feed.as_ref().is_some_and(is_starved) && !self.pipeline.has_enough()
    }

    /// Gives a coordinator an answer of a shard.
    pub(crate) fn receive(&mut self, batch: Batch, page: &mut Page) -> Outcome {
        if let Some(feed) = &mut self.feed {
            let hits = feed.receive(batch, &mut self.costs)?;
            page.count = page.count.saturating_add(hits);
        }
        Ok(())
    }

    /// The stages as FT.PROFILE names them, each with the number of rows that have left it.
    pub(crate) fn stages(&self) -> impl ExactSizeIterator<Item = (&'static str, u64)> {
        let names = self.pipeline.stages.iter().map(Stage::name);
        names.zip(self.pipeline.counters.iter().copied())
    }
}

impl Remainder for Aggregation {
    fn drain(&mut self, steps: &mut Steps) -> Progress {
        self.search.shared_view().close();
        for stage in &mut self.pipeline.stages {
            while stage.free() {
                if !steps.spend(10) {
                    return Progress::More;
                }
            }
        }
        Progress::Done
    }

    fn bytes(&self) -> usize {
        let searches = self.vector_search.iter().chain([&self.search]);
        let bytes: u64 = searches.map(|search| search.budget().memory()).sum();
        self.costs.claim.bytes() + usize::try_from(bytes).unwrap_or(0)
    }
}

impl fmt::Debug for Aggregation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(self.stages()).finish()
    }
}
