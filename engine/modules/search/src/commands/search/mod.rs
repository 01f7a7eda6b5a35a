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

use super::building::await_index;
use super::cluster;
use super::common::{self, SINCE};
use super::stats::counted;
use super::time_limit::TimeLimit;
use crate::catalog::{Data, QueryAhead};
use crate::matching::{Scores, Search};
use crate::query;
use columns::Columns;
use dovetail_command::cold::await_values;
use dovetail_command::module::resumable::{Continuation, SliceResult, Stop, resumed};
use dovetail_command::module::shards;
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::{Args, Protocol};
use dovetail_seam::index::Progress;
use options::Options;
use page::Page;
use ranking::Ranking;

/// The memory of a name after RETURN, besides its bytes.
const COLUMN_BYTES: usize = 256;

pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.search", -3, |ctx, args| counted(ctx, args, 1, search))
        .of(Group::Search, SINCE, "O(N) for N documents that match")
        .flags(Flags::READONLY).categories(Categories::READ)
        .traits(Traits::BOUNDS_OWN_REPLY)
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
    if shards::is_spread(ctx) {
        return merge::search(ctx, args);
    }
    cluster::run_alone(ctx, args, |ctx, args, continuation| {
        let mut job = Job::run(ctx, args, 2, None, continuation)?;
        job.page.finish(&job.search, &mut ctx.reply);
        Ok(())
    })
}

/// `SEARCH index protocol query ...`: the rows of this shard, as [`merge`] needs them.
pub(super) fn part(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    let protocol = match args.get(2) {
        b"3" => Protocol::Resp3,
        _ => Protocol::Resp2,
    };
    let mut job = Job::run(ctx, args, 3, Some(protocol), continuation)?;
    job.page.answer(&job.search, &mut ctx.reply);
    Ok(())
}

/// A running FT.SEARCH.
pub(super) struct Job {
    pub(super) search: Search,
    ranking: Ranking,
    ahead: QueryAhead,
    time_limit: TimeLimit,
    pub(super) page: Page,
}

impl Job {
    /// Runs or continues the search whose query is the argument at `query_at`, and returns it when its page is
    /// complete. A shard that works for a coordinator gets `of_client`, the protocol of the coordinator's client.
    pub(super) fn run(
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        query_at: usize,
        of_client: Option<Protocol>,
        continuation: &mut Continuation,
    ) -> SliceResult<Self> {
        await_index(ctx, args.get(1), continuation, |ctx| {
            let options = Options::read(args, query_at, &ctx.config.search).ok()?;
            options.request.timeout_ms
        })?;

        let mut job = match resumed::<Self>(continuation) {
            Some(job) => {
                // The rules of the user may have changed since the last slice.
                common::check_use(ctx, job.search.shared_view().index.borrow().schema())?;
                job.time_limit.check(ctx)?;
                job
            }
            None => Self::begin(ctx, args, query_at, of_client)?,
        };

        let result = job.advance(ctx);
        if let Err(pause @ (Stop::Yield | Stop::Waits)) = result {
            // Other commands run during the pause, so make the index keep what this search sees.
            job.search
                .shared_view()
                .pin(ctx, job.page.columns.needs_values());
            *continuation = Some(Box::new(job));
            return Err(pause);
        }
        result.map(|()| job)
    }

    /// Parses the request, and prepares its search, its ranking and its page.
    fn begin(
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        query_at: usize,
        of_client: Option<Protocol>,
    ) -> SliceResult<Self> {
        let config = &ctx.config.search;
        let mut options = Options::read(args, query_at, config)?;
        let index = common::open(ctx, args.get(1), common::no_such_index)?;
        let request = &options.request;
        request.check_format(
            index.borrow().schema(),
            of_client.unwrap_or(ctx.reply.protocol),
        )?;

        let extras = options.extras;
        let needs_scores = options.count > 0 && (extras.has_scores || options.sort.is_none());
        let scores = if needs_scores {
            Scores::Needed
        } else {
            Scores::Unneeded
        };
        let budget = common::query_budget(ctx, args);
        let mut search = request.start(ctx, &index, args.get(query_at), scores, budget)?;
        let dialect = request.dialect(config);
        let time_limit = TimeLimit::start(ctx, request.timeout_ms);

        if options.count == 0 {
            search.only_count();
        } else if of_client.is_some() {
            // The coordinator applies LIMIT, so a shard sends all rows that can be on the page.
            let best = options.offset.saturating_add(options.count);
            let neighbours = search.query().knn.as_ref().map(|knn| knn.count);
            options.offset = 0;
            options.count = neighbours.unwrap_or(best);
        }
        if options.sort.is_none() {
            search.only_best(options.offset.saturating_add(options.count));
        }

        let ranking = Ranking::new(&options);
        let distances = search.distance_names();
        let names = options.returned.iter().flatten();
        let bytes = names.map(|(path, name)| COLUMN_BYTES + path.len() + name.len());
        search
            .budget()
            .reserve(bytes.sum::<usize>() as u64)
            .map_err(CmdError::from)?;
        let columns = Columns::new(
            options,
            index.borrow().schema(),
            distances,
            dialect,
            ctx.limits(),
        )?;
        if let Some(field) = columns.sort_field() {
            search.only_leaders(ranking.leaders(field));
        }

        Ok(Self {
            search,
            ranking,
            ahead: QueryAhead::default(),
            time_limit,
            page: Page::new(columns, extras, of_client, ctx),
        })
    }

    /// Does one time slice: collects the best hits, sorts them, and writes their rows to the page.
    fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult {
        let search = &mut self.search;
        let ranking = &mut self.ranking;
        let page = &mut self.page;
        let view = search.shared_view();
        // If the search or the sort reads keys, first fetch those values that are on disk.
        let reads_hits = page.columns.sorts_by_key();
        if reads_hits || search.reads_keys() {
            let upcoming = |count| search.upcoming(count, reads_hits);
            self.ahead.await_values(ctx, &view, upcoming)?;
        }

        let steps = &mut common::slice_steps(ctx, &view.index);
        let mut failure = None;
        let progress = search.advance(ctx.keyspace, steps, &mut |index, hit| {
            let data = Data {
                view: &view,
                index,
                keyspace: ctx.keyspace,
            };
            let cost = ranking.offer(data, &page.columns, hit, &mut page.claim);
            cost.unwrap_or_else(|error| {
                failure = Some(error);
                // This cost ends the time slice at once.
                u64::MAX / 2
            })
        });

        if let Some(error) = failure {
            return Err(error.into());
        }
        let has_more =
            progress? == Progress::More || ranking.sort(steps, &mut page.claim)? == Progress::More;
        page.claim.resize(ranking.bytes())?;
        if has_more {
            return Err(Stop::Yield);
        }

        let index = view.index.borrow();
        loop {
            if ctx.keyspace.tier().is_some() && page.columns.reads_values() {
                await_values(ctx, ranking.keys_to_fetch(&index))?;
            }
            let Some(row) = ranking.take_best() else {
                return Ok(());
            };
            if !steps.spend(page.add(&row, &index, ctx.keyspace, search)?) && !ranking.is_empty() {
                return Err(Stop::Yield);
            }
        }
    }
}

/// The text of the tree of the query.
fn tree(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<String, CmdError> {
    let config = &ctx.config.search;
    let options = Options::read(args, 2, config).map_err(CmdError::text)?;
    let index = common::open(ctx, args.get(1), common::no_such_index)?;
    let index = index.borrow();
    let query = options
        .request
        .query(&index, args.get(2), config, &ctx.budget(args));
    let query = query.map_err(CmdError::text)?;
    Ok(query::explain(&query, index.schema()))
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
