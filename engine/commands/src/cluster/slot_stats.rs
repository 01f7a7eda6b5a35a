//! CLUSTER SLOT-STATS: statistics for each slot, to find slots with unusually many keys or much load.

use super::{bus, slot};
use dovetail_base::number::parse_i64;
use dovetail_cluster::SLOTS;
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Options, Outcome};
use dovetail_resp::Args;
use std::cmp::Reverse;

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

fn row(ctx: &Ctx<'_>, slot: u16) -> Row {
    let keys = ctx.keyspace.iter().map(|db| db.count_in_slot(slot) as u64);
    let usages = ctx.observed.slot_usages.as_ref();
    let usage = usages.map(|usages| usages.of(slot)).unwrap_or_default();
    let micros = usage.nanos / 1_000;
    let figures = [keys.sum(), micros, usage.bytes_in, usage.bytes_out];
    (slot, figures)
}

/// Replies: the slots that this node or its primary owns, each with its metrics.
pub(super) fn slot_stats(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let view = bus(ctx)?.newest_view();
    let mine = view.me().primary.unwrap_or(view.me().id);
    let is_mine = |slot: &u16| view.owner(*slot).is_some_and(|owner| owner.id == mine);
    let known = match ctx.observed.slot_usages {
        Some(_) => &METRICS[..],
        None => &METRICS[..1],
    };
    let by = args.get(2);
    let rows: Vec<Row> = if is(by, "slotsrange") && args.len() == 5 {
        let (first, last) = (slot(args.get(3))?, slot(args.get(4))?);
        if first > last {
            return Err(CmdError::text(format!(
                "ERR Start slot number {first} is greater than end slot number {last}"
            )));
        }
        let wanted = (first..=last).filter(is_mine);
        wanted.map(|slot| row(ctx, slot)).collect()
    } else if is(by, "orderby") {
        let order = Order::read(args, known)?;
        let own = (0..SLOTS).filter(is_mine);
        let mut rows: Vec<Row> = own.map(|slot| row(ctx, slot)).collect();
        match order.is_ascending {
            true => rows.sort_by_key(|(_, figures)| figures[order.metric]),
            false => rows.sort_by_key(|(_, figures)| Reverse(figures[order.metric])),
        }
        rows.truncate(order.limit);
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

/// The arguments after ORDERBY.
struct Order {
    /// The metric to sort by, as an index into `METRICS`.
    metric: usize,
    limit: usize,
    is_ascending: bool,
}

impl Order {
    fn read(args: &Args<'_>, known: &[&str]) -> Result<Self, CmdError> {
        const REPEATED: CmdError =
            CmdError::fixed("ERR Multiple filters of the same type are disallowed.");
        const WRONG_LIMIT: CmdError = CmdError::fixed(
            "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
        );
        let metric = known.iter().position(|name| is(args.get(3), name));
        let metric = metric.ok_or(CmdError::fixed("ERR Unrecognized sort metric for ORDERBY."))?;
        let (mut limit, mut is_ascending) = (None, None);
        let mut options = Options::from(args, 4);
        while let Some(word) = options.next() {
            if is(word, "limit") && options.left() > 0 {
                let number = parse_i64(options.value()?).and_then(|it| usize::try_from(it).ok());
                let number = number.filter(|number| (1..=usize::from(SLOTS)).contains(number));
                if limit.replace(number.ok_or(WRONG_LIMIT)?).is_some() {
                    return Err(REPEATED);
                }
            } else if is(word, "asc") || is(word, "desc") {
                if is_ascending.replace(is(word, "asc")).is_some() {
                    return Err(REPEATED);
                }
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(Self {
            metric,
            limit: limit.unwrap_or(usize::from(SLOTS)),
            is_ascending: is_ascending.unwrap_or(false),
        })
    }
}
