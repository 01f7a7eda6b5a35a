//! CLUSTER SLOT-STATS: statistics for each slot, to find slots with unusually many keys or much load.

use super::{bus, slot};
use crate::ctx::ServerCtx;
use crate::memory::bytes_of;
use dovetail_base::DbIndex;
use dovetail_cluster::SLOTS;
use dovetail_command::module::{may_suspend, resume, suspend};
use dovetail_command::options::{is, parse_positive};
use dovetail_command::{CmdError, Options, Outcome, refuse};
use dovetail_resp::Args;
use std::cmp::Reverse;

/// How many keys one slice measures.
const SLICE_KEYS: usize = 1024;

/// A statistic of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Metric {
    Keys,
    Memory,
    Cpu,
    BytesIn,
    BytesOut,
}

/// The metrics with their names, and the keyword of `cluster-slot-stats-enabled` that each one needs.
const METRICS: [(Metric, &str, Option<&str>); 5] = [
    (Metric::Keys, "key-count", None),
    (Metric::Memory, "memory-bytes", Some("mem")),
    (Metric::Cpu, "cpu-usec", Some("cpu")),
    (Metric::BytesIn, "network-bytes-in", Some("net")),
    (Metric::BytesOut, "network-bytes-out", Some("net")),
];

/// A slot in the reply.
#[derive(Clone, Copy, Debug)]
struct Row {
    slot: u16,
    /// The sum of MEMORY USAGE over its keys, once they are measured.
    memory: u64,
}

impl Row {
    fn value(self, ctx: &ServerCtx<'_>, metric: Metric) -> u64 {
        let usages = ctx.server.stats.slot_usages();
        let usage = usages
            .map(|usages| usages.of(self.slot))
            .unwrap_or_default();
        match metric {
            Metric::Keys => ctx
                .keyspace
                .iter()
                .map(|db| db.count_in_slot(self.slot) as u64)
                .sum(),
            Metric::Memory => self.memory,
            Metric::Cpu => usage.nanos / 1_000,
            Metric::BytesIn => usage.bytes_in,
            Metric::BytesOut => usage.bytes_out,
        }
    }
}

/// The arguments of ORDERBY.
#[derive(Clone, Copy, Debug)]
struct Order {
    metric: Metric,
    limit: usize,
    is_ascending: bool,
}

impl Order {
    /// Keeps the first rows in this order. Equal ones stay in the order of their slots.
    fn apply(self, ctx: &ServerCtx<'_>, rows: &mut Vec<Row>) {
        let with_value = |row: &Row| (row.value(ctx, self.metric), *row);
        let mut sorted: Vec<_> = rows.iter().map(with_value).collect();
        if self.is_ascending {
            sorted.sort_by_key(|(value, _)| *value);
        } else {
            sorted.sort_by_key(|(value, _)| Reverse(*value));
        }
        sorted.truncate(self.limit);
        *rows = sorted.into_iter().map(|(_, row)| row).collect();
    }
}

/// A request, and how far it has measured the memory of its slots.
///
/// Redis keeps these sums up to date with each write. Here the request scans the keys, so that writes pay nothing.
#[derive(Debug, Default)]
struct Request {
    rows: Vec<Row>,
    /// An order by memory, which must wait until all slots are measured.
    final_order: Option<Order>,
    /// The index in `rows`, the database and the cursor at which the scan continues.
    row: usize,
    db: DbIndex,
    cursor: u64,
}

impl Request {
    /// Measures more keys. Returns false if the request must let other clients go on first.
    fn measure(&mut self, ctx: &mut ServerCtx<'_>) -> bool {
        let mut keys = 0;
        while let Some(row) = self.rows.get_mut(self.row) {
            if keys >= SLICE_KEYS && may_suspend(ctx) {
                return false;
            }

            let db = ctx.keyspace.peek_db(self.db);
            self.cursor = if db.count_in_slot(row.slot) == 0 {
                0
            } else {
                db.scan_slot(row.slot, self.cursor, SLICE_KEYS, &mut |entry| {
                    keys += 1;
                    row.memory += bytes_of(db, entry) as u64;
                })
            };

            if self.cursor == 0 {
                self.db = DbIndex(self.db.0 + 1);
            }
            if self.db.index() == ctx.keyspace.count() {
                self.db = DbIndex(0);
                self.row += 1;
            }
        }
        true
    }
}

/// Replies: the slots that this node or its primary owns, each with its metrics.
pub(super) fn slot_stats(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let enabled = ctx.config.cluster.cluster_slot_stats_enabled;
    let metrics: Vec<(Metric, &str)> = METRICS
        .into_iter()
        .filter(|(_, _, keyword)| keyword.is_none_or(|keyword| enabled.includes(keyword)))
        .map(|(metric, name, _)| (metric, name))
        .collect();

    let mut request = match resume(ctx) {
        Some(request) => request,
        None => read_request(ctx, args, &metrics)?,
    };
    if enabled.includes("mem") && !request.measure(ctx) {
        return Err(suspend(ctx, request).into());
    }
    if let Some(order) = request.final_order {
        order.apply(ctx, &mut request.rows);
    }

    ctx.reply.array(request.rows.len());
    for row in request.rows {
        ctx.reply.array(2);
        ctx.reply.integer(row.slot.into());
        ctx.reply.map(metrics.len());
        for (metric, name) in &metrics {
            let value = row.value(ctx, *metric);
            ctx.reply.field(name).unsigned(value);
        }
    }
    Ok(())
}

/// Parses the arguments, and chooses the slots as far as that does not depend on their memory.
fn read_request(
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
    metrics: &[(Metric, &str)],
) -> Result<Request, CmdError> {
    let view = bus(ctx)?.newest_view();
    let shard_primary = view.me().primary.unwrap_or(view.me().id);
    let own_rows = |first: u16, last: u16| -> Vec<Row> {
        let is_owned = |slot: &u16| {
            view.owner(*slot)
                .is_some_and(|owner| owner.id == shard_primary)
        };
        (first..=last)
            .filter(is_owned)
            .map(|slot| Row { slot, memory: 0 })
            .collect()
    };

    let mut request = Request::default();
    let by = args.get(2);
    if is(by, "slotsrange") && args.len() == 5 {
        let first = slot(args.get(3))?;
        let last = slot(args.get(4))?;
        if first > last {
            return Err(CmdError::text(format!(
                "ERR Start slot number {first} is greater than end slot number {last}"
            )));
        }
        request.rows = own_rows(first, last);
    } else if is(by, "orderby") {
        let named = metrics.iter().find(|(_, name)| is(args.get(3), name));
        let (metric, _) = *named.ok_or("ERR Unrecognized sort metric for ORDERBY.")?;
        let order = read_order(args, metric)?;

        request.rows = own_rows(0, SLOTS - 1);
        if metric == Metric::Memory {
            request.final_order = Some(order);
        } else {
            order.apply(ctx, &mut request.rows);
        }
    } else {
        return Err(ctx.usage_error(args));
    }
    Ok(request)
}

/// Parses the options after `ORDERBY metric`: LIMIT, and ASC or DESC.
fn read_order(args: &Args<'_>, metric: Metric) -> Result<Order, CmdError> {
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

    Ok(Order {
        metric,
        limit: limit.unwrap_or(all),
        is_ascending: is_ascending.unwrap_or(false),
    })
}
