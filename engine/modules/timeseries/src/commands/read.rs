//! Reading the samples of one series: TS.GET, TS.RANGE and TS.REVRANGE.

use super::arguments::{error, parse_query, position};
use super::read_series;
use crate::chunk::Sample;
use crate::number::reply_samples;
use crate::range::{Query, Room, TooLarge, Visible};
use crate::samples::Order;
use dovetail_command::budget::Budget;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Reply};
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
    let budget = ctx.budget(args);
    read_series(ctx, args.get(1), &|series, links, reply| {
        let query = parse_query(&argv, order, command)?;
        let series = links.visible(args.get(1), series, position(&argv, "LATEST").is_some());
        match query.bucketing {
            None => reply_selected(reply, &query, series),
            Some(_) => reply_rows(reply, &query.rows(series, &mut room_for(reply, &budget))?),
        }
        Ok(())
    })
}
