//! Finds the rules for a replayed write whose path has not meant the same on all servers.
//!
//! The engine says which servers may have written the command. If there are several, the command is tried by the rules of
//! each, without changing anything. A server that would not have propagated it is ruled out. Only if the others
//! leave different documents does the operator have to choose.

use super::access::replays_redis_before;
use super::change::{Change, Detail, Handler, Trial};
use super::errors::NEEDS_AUTHOR;
use crate::path::Rules;
use dovetail_command::options::is;
use dovetail_command::{Author, CmdError, Ctx};
use dovetail_resp::Args;

/// Returns the rules by which `handler` must run the replayed command `args`.
#[cold]
pub(super) fn choose_rules(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    handler: Handler,
) -> Result<Rules, CmdError> {
    let mut authors = ctx.server.possible_authors(ctx.conn, ctx.config);
    if let [only] = authors[..] {
        return Ok(rules_of(ctx, only));
    }

    let mut trials = Vec::new();
    authors.retain(|author| {
        let trial = try_as(ctx, args, handler, *author, Detail::Effects);
        let trial = trial.filter(|trial| propagates(*author, args, trial));
        let is_possible = trial.is_some();
        trials.extend(trial);
        is_possible
    });
    let Some(&first) = authors.first() else {
        return Ok(Rules::Replay);
    };

    // Different edits can still leave the same document, such as those that set a value to what it is.
    let is_unambiguous = all_agree(&trials) || {
        let try_one = |author: &Author| try_as(ctx, args, handler, *author, Detail::Documents);
        all_agree(&authors.iter().filter_map(try_one).collect::<Vec<_>>())
    };
    let author = if is_unambiguous {
        first
    } else {
        ctx.server
            .choose_author(ctx.conn, &authors)
            .ok_or(NEEDS_AUTHOR)?
    };
    Ok(rules_of(ctx, author))
}

fn rules_of(ctx: &Ctx<'_>, author: Author) -> Rules {
    match author {
        Author::Early => Rules::ReplayOfEarly,
        Author::Redis
            if ctx.server.redis_of_snapshot().is_none() || replays_redis_before(ctx, (8, 10)) =>
        {
            Rules::ReplayOfModule
        }
        Author::Redis | Author::Dovetail => Rules::Replay,
    }
}

/// Returns what the command would do on the server of `author`, or `None` if it would fail there.
fn try_as(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    handler: Handler,
    author: Author,
    detail: Detail,
) -> Option<Trial> {
    let mut change = Change::for_trial(rules_of(ctx, author), detail);
    let reply_start = ctx.reply.buf.mark();
    let outcome = handler(ctx, args, &mut change);
    ctx.reply.buf.truncate(reply_start);
    outcome.ok().and(change.into_trial())
}

/// Whether `author` would have propagated the command with this path.
fn propagates(author: Author, args: &Args<'_>, trial: &Trial) -> bool {
    let has_changed = !trial.results.is_empty();
    match author {
        Author::Redis => {
            has_changed || is(args.get(0), "json.mset") || is(args.get(0), "json.arrpop")
        }
        Author::Early => has_changed,
        Author::Dovetail => has_changed && !trial.is_disputed,
    }
}

fn all_agree(trials: &[Trial]) -> bool {
    trials
        .windows(2)
        .all(|pair| pair[0].results == pair[1].results)
}
