//! Reading the samples of series by their keys: TS.GET, TS.RANGE, TS.REVRANGE, TS.NRANGE and TS.NREVRANGE.

use super::arguments::{error, parse_query, position};
use super::links::Links;
use super::options::Checked;
use super::pages::{self, await_for_query, check_reads};
use super::{forbid_caching_if_linked, peek_series, read_series};
use crate::chunk::Sample;
use crate::number::{reply_samples, reply_value};
use crate::pages::ColdReads;
use crate::range::{Query, Room, TIME_MAX, TooLarge, Visible};
use crate::samples::Order;
use crate::table::Table;
use dovetail_base::number::parse_u64;
use dovetail_command::budget::Budget;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Reply};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The bytes of the shortest sample in a reply.
const ROW_BYTES_MIN: usize = 12;

/// The limits for the queries of a command that writes to `reply`.
pub(super) fn room_for<'b>(reply: &Reply<'_>, budget: &'b Budget) -> Room<'b> {
    Room {
        rows: reply.buf.most() / ROW_BYTES_MIN,
        budget,
    }
}

impl From<TooLarge> for CmdError {
    fn from(why: TooLarge) -> Self {
        match why {
            TooLarge::Rows => Self::RESULT_TOO_LARGE,
            TooLarge::OverBudget(over) => over.into(),
        }
    }
}

pub(super) fn reply_rows(reply: &mut Reply<'_>, rows: &[Sample]) {
    reply.array(rows.len());
    reply_samples(reply, rows);
}

/// Writes each row as an array of its timestamp and its values.
pub(super) fn reply_table(reply: &mut Reply<'_>, table: &Table) {
    if let Some(samples) = table.single_column() {
        return reply_rows(reply, samples);
    }
    reply.array(table.len());
    for (time, values) in table.rows() {
        reply.array(1 + values.len());
        reply_time(reply, time);
        values.for_each(|value| reply_value(reply, value));
    }
}

fn reply_time(reply: &mut Reply<'_>, time: u64) {
    reply.unsigned(time.min(TIME_MAX));
}

/// Writes the array of the samples that a query without aggregation selects, while they are decoded.
pub(super) fn reply_selected(reply: &mut Reply<'_>, query: &Query, series: Visible<'_>) {
    let start = reply.position();
    let mut len = 0;
    query.each_sample(series, &mut |batch| {
        len += batch.len();
        reply_samples(reply, batch);
        if reply.buf.is_cut() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    reply.array_since(start, len);
}

/// Writes the newest sample, or an empty array.
pub(super) fn reply_newest(reply: &mut Reply<'_>, series: Visible<'_>) {
    match series.newest() {
        Some(sample) => reply_samples(reply, &[sample]),
        None => reply.array(0),
    }
}

/// Replies: the timestamp and the value of the newest sample; an empty array if there is none.
pub(super) fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }
    if args.len() == 3 {
        forbid_caching_if_linked(ctx, args.get(1));
    }
    read_series(ctx, args.get(1), &|series, links, reply| {
        if args.try_get(2).is_some_and(|arg| !is(arg, "LATEST")) {
            return Err(error("wrong 3rd argument"));
        }
        reply_newest(reply, links.visible(args.get(1), series, args.len() > 2));
        Ok(())
    })
}

/// Runs TS.RANGE or TS.REVRANGE. Replies: an array of timestamps with their values.
pub(super) fn range(ctx: &mut Ctx<'_>, args: &Args<'_>, order: Order) -> Outcome {
    let command = match order {
        Order::OldestFirst => "ts.range",
        Order::NewestFirst => "ts.revrange",
    };
    let argv: Vec<&[u8]> = args.iter_from(2).collect();
    // An invalid query is reported after a missing key.
    if pages::are_possible(ctx)
        && let Ok(query) = parse_query(&argv, 1, order, command)
    {
        await_for_query(ctx, &[args.get(1)], &query)?;
    }

    let has_latest = position(&argv, "LATEST").is_some();
    if has_latest {
        forbid_caching_if_linked(ctx, args.get(1));
    }

    let budget = ctx.budget(args);
    // `cold` reads the chunks that are still on disk and remembers a failure, which `check_reads`
    // turns into an error at the end. The partial reply is then taken back.
    let cold = ColdReads::new(ctx.keyspace.tier());
    read_series(ctx, args.get(1), &|series, links, reply| {
        let query = parse_query(&argv, 1, order, command)?;
        Checked::of_range(&argv[2..], 1, &[])?;
        let visible = links
            .visible(args.get(1), series, has_latest)
            .reading(&cold);
        let start = reply.buf.mark();
        match query.aggregators_of(0) {
            [] => reply_selected(reply, &query, visible),
            aggregators => {
                if aggregators.len() > 1 {
                    budget.add_input(series.input());
                }
                let room = &mut room_for(reply, &budget);
                reply_table(
                    reply,
                    &Table::of_series(&query, visible, aggregators, room)?,
                );
            }
        }
        check_reads(&cold, &[(args.get(1), series)]).inspect_err(|_| reply.buf.truncate(start))
    })
}

/// Runs TS.NRANGE or TS.NREVRANGE. Replies: for each timestamp of any series, the timestamp and an array with the values
/// of all series.
pub(super) fn nrange(ctx: &mut Ctx<'_>, args: &Args<'_>, order: Order) -> Outcome {
    let keys = parse_u64(args.get(1)).and_then(|count| usize::try_from(count).ok());
    let keys = keys.filter(|count| *count > 0);
    let keys = keys.ok_or_else(|| error("numkeys must be a positive integer"))?;
    if keys > args.len() - 4 {
        return Err(ctx.arity_error());
    }

    let argv: Vec<&[u8]> = args.iter_from(2).collect();
    let (names, options) = argv.split_at(keys);
    let query = parse_query(options, keys, order, ctx.command_name())?;
    let has_latest = Checked::of_range(&options[2..], keys, &[])?.has("LATEST");
    await_for_query(ctx, names, &query)?;

    // `cold` reads the chunks that are still on disk; `check_reads` reports its failures.
    let cold = ColdReads::new(ctx.keyspace.tier());
    let budget = ctx.budget(args);
    let mut room = room_for(&ctx.reply, &budget);
    let mut seen = BTreeSet::new();
    let mut tables = Vec::new();
    for (index, name) in names.iter().enumerate() {
        // This counts the access, and refuses a missing key.
        read_series(ctx, name, &|_, _, _| Ok(()))?;
        if has_latest {
            forbid_caching_if_linked(ctx, name);
        }
        let series = peek_series(ctx.keyspace.peek_db(ctx.db), &ctx.key(name))?;
        let visible = Links::of(ctx)
            .visible(name, series, has_latest)
            .reading(&cold);
        // A series raises the work budget only once. Each repetition of its key is charged instead.
        if seen.insert(name) {
            budget.add_input(series.input());
        } else {
            room.spend(query.pass_steps(visible))?;
        }
        tables.push(Table::of_series(
            &query,
            visible,
            query.aggregators_of(index),
            &mut room,
        )?);
        check_reads(&cold, &[(name, series)])?;
    }

    let table = Table::joined(tables, &query, &mut room)?;
    let reply = &mut ctx.reply;
    reply.array(table.len());
    for (time, values) in table.rows() {
        reply.array(2);
        reply_time(reply, time);
        reply.array(values.len());
        for value in values {
            reply_value(reply, value);
        }
    }
    Ok(())
}
