//! FT.PROFILE: a search or an aggregation, followed by the work that it has done.

use super::aggregate::Running;
use super::common::SINCE;
use super::{cluster, search};
use crate::matching::{Search, named};
use dovetail_context::options::is;
use dovetail_context::rows::VARIES;
use dovetail_context::{CmdError, Ctx, Flags, Group, Outcome, Spec, module};
use dovetail_resp::{Args, Reply};
use dovetail_seam::index::Progress;

/// The row of the command.
pub(super) const SPECS: &[Spec] = &[Spec::new("ft.profile", -5, profile)
    .of(
        Group::Search,
        SINCE,
        "That of the search or the aggregation",
    )
    .flags(Flags::READONLY)
    .tips(VARIES)
    .doc(
        "index <SEARCH | AGGREGATE> [LIMITED] QUERY query [option ...]",
        "Runs a search or an aggregation, and also returns its time and the work of its parts.",
    )];

fn profile(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let is_search = is(args.get(2), "search");
    if !is_search && !is(args.get(2), "aggregate") {
        return Err(CmdError::fixed("No `SEARCH` or `AGGREGATE` provided"));
    }
    let is_limited = is(args.get(3), "limited");
    let query_at = 4 + usize::from(is_limited);
    if !is(args.get(query_at - 1), "query") {
        return Err(CmdError::fixed("The QUERY keyword is expected"));
    }
    if query_at == args.len() {
        return Err(CmdError::fixed("No query string provided"));
    }
    if cluster::is_spread(ctx) {
        return Err(CmdError::fixed(
            "ERR FT.PROFILE is not supported in a cluster with several shards",
        ));
    }
    if cluster::is_behind(ctx) {
        return Ok(());
    }
    if !is_search {
        return aggregate(ctx, args, query_at, is_limited);
    }
    if let Some(search) = search::run(ctx, args, query_at, true)? {
        write(ctx, &search, &[], is_limited);
    }
    Ok(())
}

fn aggregate(ctx: &mut Ctx<'_>, args: &Args<'_>, query_at: usize, is_limited: bool) -> Outcome {
    let mut running = match module::resume::<Running>(ctx) {
        Some(running) => running,
        None => Running::start(ctx, args, query_at)?,
    };
    let progress = match running.aggregation.paging {
        Some(_) => Err(CmdError::fixed("FT.PROFILE does not support cursor")),
        None => running.advance(ctx),
    };
    match progress {
        Ok(Progress::More) => {
            module::suspend(ctx, running);
            return Ok(());
        }
        Ok(Progress::Done) => {
            running.page.reply(true, &mut ctx.reply);
            let stages: Vec<_> = running.aggregation.stages().collect();
            write(ctx, &running.aggregation.search, &stages, is_limited);
        }
        Err(_) => {}
    }
    running.discard(ctx);
    progress.map(drop)
}

/// Writes the profile of `search`, whose hits have gone through `stages`. The time is that of all its turns.
fn write(ctx: &mut Ctx<'_>, search: &Search, stages: &[(&str, u64)], is_limited: bool) {
    let nanos = ctx.effects.computed_ns + (ctx.stopwatch)().saturating_sub(ctx.measured_ns);
    let reply = named("profile", &mut ctx.reply);
    let is_resp3 = reply.is_resp3();
    match is_resp3 {
        true => reply.map(4),
        false => reply.array(4),
    }
    section("Total profile time", 1, reply);
    reply.double(nanos as f64 / 1e6);
    section("Warning", 0, reply);
    if is_resp3 {
        reply.simple("None");
    }
    list("Iterators profile", 1, reply);
    search.profile(is_limited, reply);
    list("Result processors profile", 1 + stages.len(), reply);
    for (name, counter) in [("Index", search.hits())].iter().chain(stages) {
        reply.map(2);
        ["Type", name, "Counter"]
            .iter()
            .for_each(|it| reply.simple(it));
        reply.unsigned(*counter);
    }
}

/// Begins a pair of the profile. In RESP2 it is an array of the name and so many `values`.
fn section(name: &str, values: usize, reply: &mut Reply<'_>) {
    if !reply.is_resp3() {
        reply.array(1 + values);
    }
    reply.simple(name);
}

/// Like [`section`], for values that are an array in RESP3.
fn list(name: &str, values: usize, reply: &mut Reply<'_>) {
    section(name, values, reply);
    if reply.is_resp3() {
        reply.array(values);
    }
}
