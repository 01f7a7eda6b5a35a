//! CLUSTER SLOT-STATS: statistics for each slot, to find slots with unusually many keys or much load.

use super::{bus, slot};
use crate::ctx::ServerCtx;
use dovetail_cluster::SLOTS;
use dovetail_command::options::{is, parse_positive};
use dovetail_command::{CmdError, Options, Outcome, refuse};
use dovetail_resp::Args;

/// The metrics of CLUSTER SLOT-STATS. The key count is always available; the others need
/// `cluster-slot-stats-enabled`.
const METRICS: [&str; 4] = [
    "key-count",
    "cpu-usec",
    "network-bytes-in",
    "network-bytes-out",
];

/// A slot number with the values of its metrics, in the order of [`METRICS`].
type Row = (u16, [u64; METRICS.len()]);

fn row(ctx: &ServerCtx<'_>, slot: u16) -> Row {
    let keys = ctx.keyspace.iter().map(|db| db.count_in_slot(slot) as u64);
    let usages = ctx.server.stats.slot_usages();
    let usage = usages.map(|usages| usages.of(slot)).unwrap_or_default();
    let micros = usage.nanos / 1_000;
    let figures = [keys.sum(), micros, usage.bytes_in, usage.bytes_out];
    (slot, figures)
}

/// Replies: the slots that this node or its primary owns, each with its metrics.
pub(super) fn slot_stats(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let view = bus(ctx)?.newest_view();
    let mine = view.me().primary.unwrap_or(view.me().id);
    let is_mine = |slot: &u16| view.owner(*slot).is_some_and(|owner| owner.id == mine);
    let known = match ctx.server.stats.slot_usages() {
        Some(_) => &METRICS[..],
        None => &METRICS[..1],
    };
    let by = args.get(2);
    let rows: Vec<Row> = if is(by, "slotsrange") && args.len() == 5 {
        let first = slot(args.get(3))?;
        let last = slot(args.get(4))?;
        if first > last {
            return Err(CmdError::text(format!(
                "ERR Start slot number {first} is greater than end slot number {last}"
            )));
        }
        let wanted = (first..=last).filter(is_mine);
        wanted.map(|slot| row(ctx, slot)).collect()
    } else if is(by, "orderby") {
        let metric = known.iter().position(|name| is(args.get(3), name));
        let metric = metric.ok_or("ERR Unrecognized sort metric for ORDERBY.")?;
        let (limit, is_ascending) = read_order(args)?;
        let own = (0..SLOTS).filter(is_mine);
        let mut rows: Vec<Row> = own.map(|slot| row(ctx, slot)).collect();
        rows.sort_by_key(|(_, figures)| {
            if is_ascending {
                figures[metric]
            } else {
                u64::MAX - figures[metric]
            }
        });
        rows.truncate(limit);
        rows
    } else {
        return Err(ctx.usage_error(args));
    };
    ctx.reply.array(rows.len());
    for (slot, figures) in rows {
        ctx.reply.array(2);
        ctx.reply.integer(slot.into());
        ctx.reply.map(known.len());
        for (name, figure) in known.iter().zip(figures) {
            ctx.reply.field(name).unsigned(figure);
        }
    }
    Ok(())
}

/// Parses the options after `ORDERBY metric`. Returns the value of LIMIT, and whether ASC is given.
fn read_order(args: &Args<'_>) -> Result<(usize, bool), CmdError> {
    const WRONG_LIMIT: &str =
        "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
    let mut limit = None;
    let mut is_ascending = None;
    let all = usize::from(SLOTS);
    let mut options = Options::from(args, 4);
    while let Some(arg) = options.next() {
        let is_repeated = if is(arg, "limit") {
            let number = parse_positive(options.value()?).filter(|number| *number <= all);
            limit.replace(number.ok_or(WRONG_LIMIT)?).is_some()
        } else if is(arg, "asc") || is(arg, "desc") {
            is_ascending.replace(is(arg, "asc")).is_some()
        } else {
            return Err(CmdError::Syntax);
        };
        if is_repeated {
            return refuse("ERR Multiple filters of the same type are disallowed.");
        }
    }
    Ok((limit.unwrap_or(all), is_ascending.unwrap_or(false)))
}
