//! HyperLogLogs: PFADD, PFCOUNT, PFMERGE, and PFDEBUG and PFSELFTEST for tests.

use crate::common::overwrites::without_overwrite_events;
use bytes::Bytes;
use dovetail_command::batch::each_key;
use dovetail_command::collections::{notify_key_miss, notify_write};
use dovetail_command::rows::{FAST_GROW, GROW, INSERT, READ};
use dovetail_command::spec::Handler;
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Ctx, Flags, Group, KeyFlags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{Edited, EventClasses, ExpireTime, Key, Stored};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::hyperloglog::{
    Corrupted, EMPTY, Element, Encoding, HyperLogLog, Union, add_to_dense, self_test,
    set_cached_estimate,
};
use dovetail_dataset::value::string::{
    INLINE_BYTES_MAX, StringRef, TAG_STRING_EDITED, body_of_shared, edit,
};
use dovetail_memory::NewBody;
use dovetail_resp::Args;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Hyperloglog, since, "O(1)")
}

const READ_WRITE: KeyFlags = KeyFlags::RW.union(KeyFlags::ACCESS);

pub(crate) const SPECS: &[Spec] = &[
    row("pfadd", -2, "2.8.9", FAST_GROW, pfadd)
        .cost("O(1) for each element")
        .keys(&[Keys::first(INSERT)])
        .doc(
            "key [element [element ...]]",
            "Adds elements to a HyperLogLog, and creates it if necessary.",
        ),
    Spec::new("pfcount", -2, pfcount)
        .of(
            Group::Hyperloglog,
            "2.8.9",
            "O(1), very fast if nothing has changed since the last call; O(N) for N keys",
        )
        .flags(Flags::READONLY.union(Flags::MAY_REPLICATE))
        .keys(&[Keys::all(READ_WRITE)
            .note("RW because the estimate is stored with the value, also on replicas")])
        .doc(
            "key [key ...]",
            "Estimates how many different elements were added to one or several HyperLogLogs.",
        ),
    row("pfmerge", -2, "2.8.9", GROW, pfmerge)
        .cost("O(N) for N keys")
        .keys(&[
            Keys::first(READ_WRITE.union(KeyFlags::INSERT)),
            Keys::range(2, -1, 1, READ),
        ])
        .doc(
            "destkey [sourcekey [sourcekey ...]]",
            "Adds all elements of several HyperLogLogs to the first one.",
        ),
    row("pfdebug", 3, "2.8.9", GROW.union(Flags::ADMIN), pfdebug)
        .cost("O(N) for N registers")
        .internal()
        .keys(&[Keys::at(2, READ_WRITE)])
        .doc(
            "subcommand key",
            "Shows or changes how a HyperLogLog is stored: GETREG, DECODE, ENCODING or TODENSE.",
        ),
    row("pfselftest", 1, "2.8.9", Flags::ADMIN, pfselftest)
        .cost("O(1), some milliseconds")
        .internal()
        .doc("", "Tests the code for HyperLogLogs."),
];

/// `PFADD key [element ...]`. Replies: 1 if the key is new or a register has changed, else 0.
fn pfadd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let elements = args.iter_from(2).map(Element::of);
    let bytes_max = sparse_bytes_max(ctx);
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);

    let stored = match db.edit(&key) {
        Some(mut entry) => {
            if !add(&mut entry, elements, bytes_max)? {
                ctx.reply.integer(0);
                return Ok(());
            }
            db.changed(key.bytes);
            Stored::Replaced
        }
        None => {
            let new = read(EMPTY)?.add(elements, bytes_max).map_err(corrupted)?;
            let mut new = new.unwrap_or_else(|| EMPTY.to_vec());
            let body = body_of(&mut new);
            db.put(&key, TAG_STRING_EDITED, body, ExpireTime::Clear)
        }
    };

    notify_write(ctx, &key, stored, EventClasses::STRING, "pfadd");
    ctx.reply.integer(1);
    Ok(())
}

/// `PFCOUNT key [key ...]`. Replies: the estimated number of distinct elements in their union.
/// Effects: with one key, the estimate is stored in the header of the value, and the command is propagated.
fn pfcount(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 2 {
        let union = union_of(ctx, args)?;
        ctx.reply.integer(union.estimate().cast_signed());
        return Ok(());
    }

    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
        ctx.reply.integer(0);
        notify_key_miss(ctx, &key);
        return Ok(());
    };

    let text = text_of(entry)?;
    let value = read(text.as_bytes())?;
    let estimate = match value.cached_estimate() {
        Some(estimate) => estimate,
        None => {
            let estimate = value.estimate().map_err(corrupted)?;
            store_estimate(ctx, &key, estimate);
            estimate
        }
    };
    ctx.reply.integer(estimate.cast_signed());
    Ok(())
}

fn pfmerge(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let union = union_of(ctx, args)?;
    let bytes_max = sparse_bytes_max(ctx);
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.peek_db(ctx.db);
    let text = db.peek(&key).map(text_of).transpose()?;
    let old = text.as_ref().map_or(EMPTY, StringRef::as_bytes);
    let mut new = read(old)?.merge(&union, bytes_max).map_err(corrupted)?;
    let stored = without_overwrite_events(ctx.keyspace, ctx.db, |db| {
        db.put(&key, TAG_STRING_EDITED, body_of(&mut new), ExpireTime::Keep)
    });
    notify_write(ctx, &key, stored, EventClasses::STRING, "pfadd");
    ctx.reply.ok();
    Ok(())
}

/// `PFDEBUG <ENCODING | DECODE | GETREG | TODENSE> key`: shows the internals of a HyperLogLog.
/// Effects: GETREG and TODENSE make the value dense.
fn pfdebug(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    let db = ctx.keyspace.db(ctx.db);
    let missing = CmdError::Conflict("ERR The specified key does not exist");
    let mut entry = db.edit(&key).ok_or(missing)?;
    let text = text_of(entry.as_ref())?;
    let value = read(text.as_bytes())?;
    let is_sparse = value.encoding() == Encoding::Sparse;
    let subcommand = args.get(1).to_ascii_lowercase();

    match subcommand.as_slice() {
        b"encoding" => ctx.reply.simple(if is_sparse { "sparse" } else { "dense" }),
        b"decode" if is_sparse => {
            let runs: Vec<String> = value.runs().map(|run| run.to_string()).collect();
            ctx.reply.bulk(runs.join(" ").as_bytes());
        }
        b"decode" => return Err(CmdError::Conflict("ERR HLL encoding is not sparse")),
        b"getreg" | b"todense" => {
            let dense = if is_sparse {
                Some(value.to_dense().map_err(corrupted)?)
            } else {
                None
            };
            if subcommand == b"getreg" {
                let mut union = Union::default();
                union.add(value).map_err(corrupted)?;
                let registers = union.registers();
                ctx.reply.array(registers.len());
                for register in registers {
                    ctx.reply.integer((*register).into());
                }
            } else {
                ctx.reply.integer(is_sparse.into());
            }

            if let Some(mut dense) = dense {
                entry.set(TAG_STRING_EDITED, body_of(&mut dense));
                db.changed(key.bytes);
            }
        }
        _ => {
            let text = "ERR Unknown PFDEBUG subcommand '";
            return Err(CmdError::quoting(text, args.get(1), "'"));
        }
    }
    Ok(())
}

fn pfselftest(ctx: &mut Ctx<'_>, _: &Args<'_>) -> Outcome {
    self_test().map_err(|fault| CmdError::text(format!("TESTFAILED {fault}")))?;
    ctx.reply.ok();
    Ok(())
}

const fn corrupted(_: Corrupted) -> CmdError {
    CmdError::Conflict("INVALIDOBJ Corrupted HLL object detected")
}

/// Interprets the string `bytes` as a HyperLogLog; an error if it is not one.
fn read(bytes: &[u8]) -> Result<HyperLogLog<'_>, CmdError> {
    HyperLogLog::new(bytes).ok_or(CmdError::Conflict(
        "WRONGTYPE Key is not a valid HyperLogLog string value.",
    ))
}

fn sparse_bytes_max(ctx: &Ctx<'_>) -> usize {
    usize::try_from(ctx.config.encodings.hll_sparse_max_bytes).unwrap_or(usize::MAX)
}

/// Turns `bytes` into a string value for the keyspace. A short string is borrowed; a long one is moved out of the
/// vector.
fn body_of(bytes: &mut Vec<u8>) -> NewBody<'_, Value> {
    if bytes.len() <= INLINE_BYTES_MAX {
        NewBody::Bytes(bytes)
    } else {
        body_of_shared(Bytes::from(std::mem::take(bytes)))
    }
}

/// Adds elements to the HyperLogLog in `entry`. Returns whether a register has changed.
fn add(
    entry: &mut Edited<'_>,
    elements: impl Iterator<Item = Element>,
    bytes_max: usize,
) -> Result<bool, CmdError> {
    let text = text_of(entry.as_ref())?;
    let old = read(text.as_bytes())?;
    if old.encoding() == Encoding::Dense {
        return Ok(edit(entry, 0, |bytes| add_to_dense(bytes, elements)));
    }
    let new = old.add(elements, bytes_max).map_err(corrupted)?;
    let Some(mut new) = new else {
        // No register changes, but the string counts as edited from now on.
        edit(entry, 0, |_| ());
        return Ok(false);
    };
    entry.set(TAG_STRING_EDITED, body_of(&mut new));
    Ok(true)
}

/// The union of all HyperLogLogs in the request. Keys that do not exist count as empty.
fn union_of(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<Union, CmdError> {
    ctx.check_repeated_keys(args, args.iter_from(1))?;
    let mut union = Union::default();
    let mut outcome = Ok(());
    each_key(ctx, args, 1..args.len(), 1, |ctx, key, _| {
        if outcome.is_ok() {
            outcome = add_key(ctx, key, &mut union);
        }
    });
    outcome.map(|()| union)
}

fn add_key(ctx: &mut Ctx<'_>, key: &Key<'_>, union: &mut Union) -> Outcome {
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(key) else {
        notify_key_miss(ctx, key);
        return Ok(());
    };
    let text = text_of(entry)?;
    union.add(read(text.as_bytes())?).map_err(corrupted)
}

/// Caches the estimate in the header of the value for the next PFCOUNT, and propagates that change. Does nothing
/// while writes are refused: a replica updates the cache only when its primary propagates a PFCOUNT.
fn store_estimate(ctx: &mut Ctx<'_>, key: &Key<'_>, estimate: u64) {
    if !ctx.server.accepts_writes() && !ctx.replays_records() {
        return;
    }
    let db = ctx.keyspace.db(ctx.db);
    if let Some(mut entry) = db.edit(key) {
        edit(&mut entry, 0, |bytes| set_cached_estimate(bytes, estimate));
        db.changed(key.bytes);
        ctx.propagation.force();
    }
}
