//! HOTKEYS: the keys that clients use most.
//!
//! Source: redis.io/commands/hotkeys, and replies of Redis 8.6. LIST is an addition: its entries are those of HOTKEYS GET
//! in Valkey 9.2.

use super::top_keys::TopKey;
use super::tracker::{Session, SessionOptions, SessionUsage, Totals};
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use dovetail_acl::KeyScope;
use dovetail_base::Micros;
use dovetail_cluster::{ClusterView, SLOTS, SlotSet};
use dovetail_command::options::{Options, is, parse_as, parse_positive};
use dovetail_command::rows::SPECIAL;
use dovetail_command::{CmdError, Flags, Group, Outcome, refuse};
use dovetail_resp::{Args, Reply};

const COST: &str = "O(K) where K is the number of keys";

/// The default COUNT of HOTKEYS START: how many keys are reported.
const COUNT: usize = 10;
const COUNT_MAX: u64 = 64;
/// The largest DURATION that HOTKEYS START accepts, in seconds.
const DURATION_MAX: u64 = 1_000_000;
const SAMPLE_MAX: u64 = i32::MAX as u64;

const fn sub(name: &'static str, arity: i16, run: ServerHandler) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Server, "8.6.0", "O(1)")
        .flags(Flags::ADMIN.union(Flags::NOSCRIPT))
        .tips(&["request_policy:special"])
}

pub(crate) const SPECS: &[ServerSpec] = &[container("hotkeys", Group::Server, "8.6.0")
    .doc("", "Shows the keys that clients use most.")
    .subcommands(&[
        sub("get", 2, get)
            .cost(COST)
            .tips(SPECIAL)
            .doc("", "Returns what the session has counted so far."),
        help(Group::Server, "8.6.0"),
        sub("list", 2, list)
            .cost(COST)
            .tips(&["nondeterministic_output", "request_policy:special"])
            .doc(
                "",
                "Returns the keys that each get at least 1% of the requests now, without a session.",
            ),
        sub("reset", 2, reset).doc("", "Forgets the results of a session that has ended."),
        sub("start", -2, start).doc(
            "METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] \
             [SLOTS count slot [slot ...]]",
            "Starts a session, which counts the time and the bytes that each key costs.",
        ),
        sub("stop", 2, stop).doc("", "Ends the session, and keeps its results."),
    ])];

/// `HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio]
/// [SLOTS count slot ...]`: starts a tracking session.
fn start(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let session = ctx.server.stats.hot_keys.session.as_ref();
    if session.is_some_and(|session| session.is_active()) {
        return refuse("ERR hotkey tracking session already in progress");
    }

    let mut parser = Options::from(args, 2);
    if !parser.take("metrics") || parser.left() == 0 {
        return refuse("ERR METRICS parameter is required");
    }
    let mut options = metrics(&mut parser)?;

    while let Some(arg) = parser.next() {
        let mut number = |max: u64, refusal: &'static str| {
            let number = parse_as(parser.value()?).filter(|number| (1..=max).contains(number));
            number.ok_or(CmdError::fixed(refusal))
        };
        if is(arg, "count") {
            let count = number(COUNT_MAX, "ERR COUNT must be between 1 and 64")?;
            options.count = usize::try_from(count).unwrap_or(COUNT);
        } else if is(arg, "duration") {
            let refusal = "ERR DURATION must be between 1 and 1000000";
            options.duration = Some(Micros::from_secs(number(DURATION_MAX, refusal)?));
        } else if is(arg, "sample") {
            options.sample_ratio = number(SAMPLE_MAX, "ERR SAMPLE ratio must be positive")?;
        } else if is(arg, "slots") && parser.left() > 0 {
            let Some(bus) = ctx.server.cluster.as_deref() else {
                return refuse("ERR SLOTS parameter cannot be used in non-cluster mode");
            };
            if options.slots.is_some() {
                return refuse("ERR SLOTS parameter already specified");
            }
            options.slots = Some(slots(&mut parser, bus.present_view())?);
        } else {
            return Err(CmdError::Syntax);
        }
    }

    let cpu = ctx.host.process_stats().cpu;
    ctx.server
        .stats
        .hot_keys
        .start_session(options, ctx.now, cpu);
    ctx.reply.ok();
    Ok(())
}

/// Parses the option METRICS of HOTKEYS START: a count, followed by CPU, NET or both. The other options get their
/// defaults.
fn metrics(options: &mut Options<'_>) -> Result<SessionOptions, CmdError> {
    let count = parse_positive(options.value()?).filter(|count| *count <= 2);
    let count = count.ok_or("ERR METRICS count must be > 0 and <= 2")?;
    if options.left() < count {
        return refuse("ERR METRICS count does not match number of metric types provided");
    }

    let mut cpu = false;
    let mut net = false;
    for _ in 0..count {
        let arg = options.value()?;
        let (metric, duplicate_error) = if is(arg, "cpu") {
            (&mut cpu, "ERR METRICS CPU defined more than once!")
        } else if is(arg, "net") {
            (&mut net, "ERR METRICS NET defined more than once!")
        } else {
            return refuse("ERR METRICS no valid metrics passed. Supported: CPU|NET");
        };
        if *metric {
            return refuse(duplicate_error);
        }
        *metric = true;
    }

    Ok(SessionOptions {
        cpu,
        net,
        count: COUNT,
        duration: None,
        sample_ratio: 1,
        slots: None,
    })
}

/// Parses the option SLOTS of HOTKEYS START: a count, followed by as many slots of this node's shard.
fn slots(options: &mut Options<'_>, view: &ClusterView) -> Result<SlotSet, CmdError> {
    let count = parse_positive(options.value()?).filter(|count| *count <= usize::from(SLOTS));
    let count = count.ok_or("ERR SLOTS count must be between 1 and 16384")?;
    if options.left() < count {
        return refuse("ERR not enough slot numbers provided");
    }

    let mut slots = SlotSet::default();
    for _ in 0..count {
        let slot = parse_as::<u16>(options.value()?).filter(|slot| *slot < SLOTS);
        let slot = slot.ok_or("ERR Invalid or out of range slot")?;
        if !view.is_in_my_shard(slot) {
            let text = format!("ERR slot {slot} not handled by this node");
            return Err(CmdError::text(text));
        }
        if slots.has(slot) {
            return refuse("ERR duplicate slot number");
        }
        slots.insert(slot);
    }
    Ok(slots)
}

/// Replies: OK, or null if no session is running.
fn stop(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let cpu = ctx.host.process_stats().cpu;
    if ctx
        .server
        .stats
        .hot_keys
        .stop_session(ctx.now.monotonic, cpu)
    {
        ctx.reply.ok()
    } else {
        ctx.reply.null()
    }
    Ok(())
}

fn reset(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let session = &mut ctx.server.stats.hot_keys.session;
    if session.as_ref().is_some_and(|session| session.is_active()) {
        return refuse("ERR hotkey tracking session in progress, stop tracking first");
    }
    *session = None;
    ctx.reply.ok();
    Ok(())
}

/// Replies: an array with a map for each key, the hottest one first.
fn list(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let scope = ctx.key_scope();
    let mut keys = ctx.server.stats.hot_keys.hottest(ctx.now.monotonic);
    keys.retain(|key| scope.shows_name(key.db, key.name));
    ctx.reply.array(keys.len());
    for key in keys {
        ctx.reply.map(3);
        ctx.reply.field("key").bulk(key.name);
        ctx.reply.field("db").unsigned(u64::from(key.db.0));
        ctx.reply.field("qps").unsigned(key.rate);
    }
    Ok(())
}

/// Replies: an array with one map, or null if there was no session.
fn get(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let cpu = ctx.host.process_stats().cpu;
    let Some(session) = ctx.server.stats.hot_keys.session.as_ref() else {
        ctx.reply.null();
        return Ok(());
    };
    let usage = session.usage(ctx.now.monotonic, cpu);
    let ranges = match (&session.options.slots, ctx.server.cluster.as_deref()) {
        (Some(slots), _) => slots.ranges(),
        (None, Some(bus)) => bus.present_view().slots_of_shard().ranges(),
        (None, None) => vec![(0, SLOTS - 1)],
    };
    let scope = ctx.key_scope();
    write_session(&mut ctx.reply, session, &ranges, usage, &scope);
    Ok(())
}

/// The totals that a session reports, each with the names of its fields for time and for bytes.
fn totals_of(session: &Session) -> Vec<(Totals, &'static str, &'static str)> {
    let mut totals = Vec::new();
    if session.options.slots.is_some() {
        if session.options.sample_ratio > 1 {
            totals.push((
                session.sampled,
                "sampled-commands-selected-slots-us",
                "net-bytes-sampled-commands-selected-slots",
            ));
        }
        totals.push((
            session.selected,
            "all-commands-selected-slots-us",
            "net-bytes-all-commands-selected-slots",
        ));
    }
    totals.push((
        session.all,
        "all-commands-all-slots-us",
        "net-bytes-all-commands-all-slots",
    ));
    totals
}

/// Writes the reply of HOTKEYS GET for a tracking session. `ranges` has the first and the last slot
/// of each range that the session watches.
fn write_session(
    reply: &mut Reply<'_>,
    session: &Session,
    ranges: &[(u16, u16)],
    usage: SessionUsage,
    scope: &KeyScope,
) {
    let by_cpu = session.by_cpu();
    let by_net = session.by_net();
    let totals = totals_of(session);
    // The map has five fixed fields, and two for each total (time and bytes).
    let mut field_count = 5 + 2 * totals.len();
    if by_cpu.is_some() {
        field_count += 3;
    }
    if by_net.is_some() {
        field_count += 2;
    }
    reply.array(1);
    reply.map(field_count);

    let is_active = session.is_active();
    let ratio = session.options.sample_ratio;
    reply.field("tracking-active").unsigned(is_active.into());
    reply.field("sample-ratio").unsigned(ratio);
    write_slot_ranges(reply.field("selected-slots"), ranges);

    for (total, name, _) in &totals {
        reply.field(name).unsigned(total.nanos.div_ceil(1000));
    }
    for (total, _, name) in &totals {
        reply.field(name).unsigned(total.bytes);
    }
    reply
        .field("collection-start-time-unix-ms")
        .unsigned(session.started.unix_ms());
    reply
        .field("collection-duration-ms")
        .unsigned(usage.duration.as_millis());

    if by_cpu.is_some() {
        let [system, user] = usage.cpu.map(millis);
        reply.field("total-cpu-time-user-ms").unsigned(user);
        reply.field("total-cpu-time-sys-ms").unsigned(system);
    }
    if let Some((_, total)) = &by_net {
        reply.field("total-net-bytes").unsigned(*total);
    }
    if let Some(keys) = by_cpu {
        let micros = |nanos: u64| nanos.div_ceil(1000);
        write_keys(reply, "by-cpu-time-us", keys, scope, micros);
    }
    if let Some((keys, _)) = by_net {
        write_keys(reply, "by-net-bytes", keys, scope, |bytes| bytes);
    }
}

/// Writes each range as its first and its last slot, or as one slot if they are the same.
fn write_slot_ranges(reply: &mut Reply<'_>, ranges: &[(u16, u16)]) {
    reply.array(ranges.len());
    for &(first, last) in ranges {
        if first == last {
            reply.array(1);
            reply.integer(first.into());
        } else {
            reply.array(2);
            reply.integer(first.into());
            reply.integer(last.into());
        }
    }
}

/// Writes the field `name` with a flat array: each key, followed by its measured value.
fn write_keys(
    reply: &mut Reply<'_>,
    name: &str,
    mut keys: Vec<TopKey<'_>>,
    scope: &KeyScope,
    shown: fn(u64) -> u64,
) {
    keys.retain(|key| scope.shows_name(key.db, key.name));
    reply.field(name).array(2 * keys.len());
    for key in keys {
        reply.bulk(key.name);
        reply.unsigned(shown(key.weight));
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a time since the start of a session, in milliseconds"
)]
fn millis(seconds: f64) -> u64 {
    (seconds * 1000.0) as u64
}
