//! FT.PROFILE: a search or an aggregation, followed by the work that it has done.

use super::aggregate::Running;
use super::cluster;
use super::common::SINCE;
use super::search::Job;
use super::stats::counted;
use super::valkey;
use crate::aggregate::RowSource;
use crate::matching::{CAPPED, Search, begin_profile, elapsed_millis, named};
use dovetail_command::module::resumable::{Continuation, SliceResult, Stop, pause, resumed};
use dovetail_command::module::shards;
use dovetail_command::options::is;
use dovetail_command::rows::VARIES;
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::{Args, Reply};
use dovetail_seam::index::Progress;

pub(super) const SPECS: &[Spec] = &[Spec::new("ft.profile", -5, counted_profile)
    .of(
        Group::Search,
        SINCE,
        "That of the search or the aggregation",
    )
    .flags(Flags::READONLY)
    .categories(Categories::READ)
    .traits(Traits::BOUNDS_OWN_REPLY)
    .tips(VARIES)
    .doc(
        "index <SEARCH | AGGREGATE | HYBRID> [LIMITED] QUERY query [option ...]",
        "Runs a search or an aggregation, and also returns its time and the work of its parts.",
    )];

fn counted_profile(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    counted(ctx, args, 1, profile)
}

/// `FT.PROFILE index {SEARCH | AGGREGATE | HYBRID} [LIMITED] QUERY query ...`.
fn profile(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let kinds = ["search", "aggregate", "hybrid"];
    if !kinds.iter().any(|kind| is(args.get(2), kind)) {
        return Err(CmdError::fixed("No `SEARCH` or `AGGREGATE` provided"));
    }

    let query_at = 4 + usize::from(is_limited(args));
    if !is(args.get(query_at - 1), "query") {
        return Err(CmdError::fixed("The QUERY keyword is expected"));
    }
    if query_at == args.len() {
        return Err(CmdError::fixed("No query string provided"));
    }

    if shards::is_spread(ctx) {
        return Err(CmdError::fixed(
            "ERR FT.PROFILE is not supported in a cluster with several shards",
        ));
    }
    cluster::run_alone(ctx, args, part)
}

fn is_limited(args: &Args<'_>) -> bool {
    is(args.get(3), "limited")
}

/// Does one time slice of the profiled query. After the last, replies with results and profile.
fn part(ctx: &mut Ctx<'_>, args: &Args<'_>, continuation: &mut Continuation) -> SliceResult {
    // The syntax is `FT.PROFILE index {SEARCH | AGGREGATE | HYBRID} [LIMITED] QUERY query ...`.
    let query_at = 4 + usize::from(is_limited(args));
    if is(args.get(2), "search") {
        let mut job = Job::run(ctx, args, query_at, None, continuation)?;
        begin(&mut ctx.reply);
        job.page.finish(&job.search, &mut ctx.reply);
        write(ctx, &[&job.search], &[], is_limited(args));
        return Ok(());
    }

    let row_source = if is(args.get(2), "hybrid") {
        RowSource::Hybrid
    } else {
        RowSource::Aggregate
    };
    Running::await_index(ctx, args, query_at, row_source, continuation)?;
    let mut running = match resumed(continuation) {
        Some(running) => running,
        None => Running::start(ctx, args, query_at, row_source)?,
    };
    let progress = match running.aggregation.paging {
        Some(_) => Err(CmdError::fixed("FT.PROFILE does not support cursor").into()),
        None => running.advance(ctx),
    };

    match progress {
        Ok(Progress::More) => return pause(continuation, running),
        Ok(Progress::Done) => {
            begin(&mut ctx.reply);
            running.page.reply(ctx);
            let stages: Vec<_> = running.aggregation.stages().collect();
            let mut searches = vec![&running.aggregation.search];
            searches.extend(&running.aggregation.vector_search);
            write(ctx, &searches, &stages, is_limited(args));
        }
        Err(stop @ (Stop::Yield | Stop::Waits)) => {
            *continuation = Some(Box::new(running));
            return Err(stop);
        }
        Err(Stop::Failed(_)) => {}
    }
    running.discard(ctx);
    progress.map(drop)
}

/// Begins the reply, whose first part are the results.
fn begin(reply: &mut Reply<'_>) {
    if reply.is_resp3() {
        reply.map(2);
        reply.simple("Results");
    } else {
        reply.array(2);
    }
}

/// Writes the profile of `searches`, whose hits have gone through `stages`. The time is that of all its time slices.
fn write(ctx: &mut Ctx<'_>, searches: &[&Search], stages: &[(&str, u64)], is_limited: bool) {
    let millis = elapsed_millis(ctx);
    let is_glide = valkey::is_glide(ctx);
    let reply = named("Profile", &mut ctx.reply);
    if is_glide {
        // GLIDE can read only pairs of a name and a number.
        reply.array(1);
        reply.array(2);
        reply.simple("Total profile time");
        reply.double(millis);
        return;
    }

    reply.map(2);
    reply.simple("Shards");
    reply.array(1);
    reply.map(4);
    reply.simple("Total profile time");
    reply.double(millis);
    let is_capped = searches.iter().any(|search| search.is_capped());
    let warning = if is_capped { CAPPED } else { "None" };
    for text in ["Warning", warning, "Iterators profile"] {
        reply.simple(text);
    }

    if let [search] = searches {
        search.profile(is_limited, reply);
    } else {
        reply.map(searches.len());
        for (name, search) in ["SEARCH", "VSIM"].into_iter().zip(searches) {
            reply.simple(name);
            search.profile(is_limited, reply);
        }
    }

    reply.simple("Result processors profile");
    reply.array(1 + stages.len());
    let hits = searches.iter().map(|search| search.hits()).sum();
    for (name, counter) in [("Index", hits)].iter().chain(stages) {
        begin_profile(name, *counter, 0, reply);
    }

    reply.simple("Coordinator");
    reply.map(0);
}
