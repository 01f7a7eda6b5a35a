//! FT.SEARCH, FT.EXPLAIN and FT.EXPLAINCLI.
//!
//! | module | task |
//! | --- | --- |
//! | `options` | reads the request |
//! | `columns` | the values of a document that the reply shows, or by which it is sorted |
//! | `ranking` | keeps the best hits, and sorts them |
//! | `page` | writes the reply |
//! | `merge` | in a cluster: merges the rows of all shards |

mod columns;
mod merge;
mod options;
mod page;
mod ranking;

use super::cluster::{self, Kept, Step};
use super::common::{self, SINCE};
use crate::catalog::SharedIndex;
use crate::matching::{SLICE, Search};
use crate::query;
use columns::Columns;
use dovetail_context::cold::await_values;
use dovetail_context::{CmdError, Ctx, Flags, Group, Outcome, Spec, module};
use dovetail_resp::{Args, Protocol};
use dovetail_seam::index::{Progress, Steps};
use options::Options;
use page::Page;
use ranking::Ranking;

/// The rows of the commands.
pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.search", -3, search)
        .of(Group::Search, SINCE, "O(N) for N documents that match")
        .flags(Flags::READONLY)
        .doc(
            "index query [NOCONTENT] [VERBATIM] [NOSTOPWORDS] [WITHSCORES] [EXPLAINSCORE] [WITHPAYLOADS] [WITHSORTKEYS] \
             [FILTER field min max] ... [GEOFILTER field longitude latitude radius unit] ... [INKEYS count key [key ...]] \
             [INFIELDS count field [field ...]] [RETURN count field [AS name] [field [AS name] ...]] \
             [SUMMARIZE [FIELDS count field [field ...]] [FRAGS fragments] [LEN words] [SEPARATOR separator]] \
             [HIGHLIGHT [FIELDS count field [field ...]] [TAGS open close]] [SLOP words] [INORDER] [LANGUAGE language] \
             [SCORER scorer] [PAYLOAD payload] [SORTBY field [ASC | DESC]] [LIMIT offset count] [TIMEOUT milliseconds] \
             [PARAMS count name value [name value ...]] [DIALECT dialect]",
            "Returns the documents of an index that match a query.",
        ),
    Spec::new("ft.explain", -3, explain)
        .of(Group::Search, SINCE, "O(1)")
        .flags(Flags::READONLY)
        .doc("index query [DIALECT dialect]", "Returns the tree of a query."),
    Spec::new("ft.explaincli", -3, explain_in_lines)
        .of(Group::Search, SINCE, "O(1)")
        .flags(Flags::READONLY)
        .doc("index query [DIALECT dialect]", "Returns the tree of a query, line by line."),
];

fn search(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if cluster::is_spread(ctx) {
        merge::search(ctx, args)?;
    } else if !cluster::is_behind(ctx) {
        run(ctx, args, 2, false)?;
    }
    Ok(())
}

/// `SEARCH index protocol query ...`: the rows of this shard, as [`merge`] needs them.
pub(super) fn part(ctx: &mut Ctx<'_>, args: &Args<'_>, kept: &mut Kept) -> Result<Step, CmdError> {
    let mut job = match kept.take().and_then(|it| it.downcast::<Job>().ok()) {
        Some(job) => job,
        None => {
            let is_resp3 = args.get(2) == b"3";
            let protocol = if is_resp3 {
                Protocol::Resp3
            } else {
                Protocol::Resp2
            };
            Box::new(Job::begin(ctx, args, 3, Some(protocol))?)
        }
    };
    let step = job.advance(ctx, &mut { SLICE })?;
    match step {
        Step::Done => job.page.answer(&job.search, &mut ctx.reply),
        Step::UsedUp | Step::AwaitsValues => {
            job.search.before_pause();
            *kept = Some(job);
        }
    }
    Ok(step)
}

/// Runs or continues the search whose query is the word at `query_at`, and returns it when it has replied. If it
/// `is_profiled`, the caller then adds the profile.
pub(super) fn run(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    query_at: usize,
    is_profiled: bool,
) -> Result<Option<Search>, CmdError> {
    let mut job = match module::resume::<Job>(ctx) {
        Some(job) => job,
        None => Job::begin(ctx, args, query_at, None)?,
    };
    let mut steps = if module::may_suspend(ctx) {
        SLICE
    } else {
        Steps::ALL
    };
    let pause = match job.advance(ctx, &mut steps)? {
        Step::Done => {
            job.page
                .finish(job.search.hits(), is_profiled, &mut ctx.reply);
            return Ok(Some(job.search));
        }
        Step::UsedUp => module::suspend::<Job>,
        Step::AwaitsValues => module::keep::<Job>,
    };
    job.search.before_pause();
    pause(ctx, job);
    Ok(None)
}

/// A running FT.SEARCH.
struct Job {
    index: SharedIndex,
    search: Search,
    ranking: Ranking,
    page: Page,
}

impl Job {
    /// The job is the part of a shard if it has the protocol `of_client` of a coordinator.
    fn begin(
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        query_at: usize,
        of_client: Option<Protocol>,
    ) -> Result<Self, CmdError> {
        let limits = common::limits(ctx);
        let mut options = Options::read(args, query_at, &limits).map_err(CmdError::text)?;
        let index = open(ctx, args)?;
        let needs_scores =
            options.count > 0 && (options.extras.has_scores || options.sort.is_none());
        let search = options
            .request
            .start(&index, args.get(query_at), &limits, needs_scores);
        let mut search = search.map_err(CmdError::text)?;
        if options.count == 0 {
            search.only_count();
        } else if of_client.is_some() {
            let best = options.offset.saturating_add(options.count);
            let neighbours = search.query().knn.as_ref().map(|it| it.count);
            (options.offset, options.count) = (0, neighbours.unwrap_or(best));
        }
        let dialect = options.request.dialect(&limits);
        let ranking = Ranking::new(&options);
        let extras = options.extras;
        let columns = Columns::new(
            options,
            index.borrow().schema(),
            search.distance_names(),
            dialect,
        );
        let page = Page::new(columns.map_err(CmdError::text)?, extras, of_client, ctx);
        Ok(Self {
            index,
            search,
            ranking,
            page,
        })
    }

    fn advance(&mut self, ctx: &mut Ctx<'_>, steps: &mut Steps) -> Result<Step, CmdError> {
        let Self {
            search,
            ranking,
            page,
            ..
        } = self;
        let mut failure = None;
        let progress = search.advance(steps, &mut |index, hit| {
            ranking
                .offer(index, ctx.keyspace, page.columns(), hit)
                .unwrap_or_else(|error| {
                    failure = Some(error);
                    u64::MAX / 2
                })
        });
        failure.map_or(Ok(()), Err)?;
        let has_more = progress.map_err(CmdError::text)? == Progress::More
            || ranking.sort(steps) == Progress::More;
        page.claim.resize(ranking.bytes())?;
        if has_more {
            return Ok(Step::UsedUp);
        }
        let index = self.index.borrow();
        loop {
            if ctx.keyspace.tier().is_some()
                && page.columns().reads_values()
                && await_values(ctx, ranking.keys_to_fetch(&index))
            {
                return Ok(Step::AwaitsValues);
            }
            let Some(row) = ranking.take_best() else {
                return Ok(Step::Done);
            };
            if !steps.spend(page.add(&row, &index, ctx.keyspace, search)?) && !ranking.is_empty() {
                return Ok(Step::UsedUp);
            }
        }
    }
}

fn open(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<SharedIndex, CmdError> {
    common::open(ctx, args.get(1), || common::no_such_index(args.get(1)))
}

/// The text of the tree of the query.
fn tree(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<String, CmdError> {
    let limits = common::limits(ctx);
    let options = Options::read(args, 2, &limits).map_err(CmdError::text)?;
    let index = open(ctx, args)?;
    let index = index.borrow();
    let query = options.request.query(index.schema(), args.get(2), &limits);
    Ok(query::explain(
        &query.map_err(CmdError::text)?,
        index.schema(),
    ))
}

fn explain(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let tree = tree(ctx, args)?;
    ctx.reply.bulk(tree.as_bytes());
    Ok(())
}

fn explain_in_lines(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let tree = tree(ctx, args)?.replace('\r', " ");
    ctx.reply.array(tree.split('\n').count());
    tree.split('\n').for_each(|line| ctx.reply.simple(line));
    Ok(())
}
