//! Streams: XACK and XACKDEL, which acknowledge pending entries, and XNACK, which releases them for other consumers.

use super::add::{CountErrors, counted_ids, ids_at, references_and_ids};
use super::claim::{Claim, Claimer, Deliveries};
use super::pages;
use super::removal::{DELETED, MISSING, NEEDED, Removed};
use super::{edit, edit_group, has_group, row};
use dovetail_command::options::is;
use dovetail_command::rows::{DELETE, FAST_WRITE, UPDATE};
use dovetail_command::spec::Handler;
use dovetail_command::spec::NO_PAGES;
use dovetail_command::{CmdError, Ctx, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::value::stream::DELIVERIES_MAX;
use dovetail_resp::Args;

const fn per_id(name: &'static str, arity: i16, since: &'static str, run: Handler) -> Spec {
    row(name, arity, since, FAST_WRITE, run).cost("O(log P) for each id, with P pending entries")
}

pub(crate) const SPECS: &[Spec] = &[
    per_id("xack", -4, "5.0.0", xack).pages(NO_PAGES)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key group id [id ...]",
            "Acknowledges entries: they are no longer pending in the group.",
        ),
    per_id("xackdel", -6, "8.2.0", xackdel).pages(pages::named)
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key group [<KEEPREF|DELREF|ACKED>] IDS numids id [id ...]",
            "Acknowledges entries and deletes them.",
        ),
    per_id("xnack", -7, "8.8.0", xnack).pages(pages::named)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key group <SILENT|FAIL|FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]",
            "Releases pending entries, so that other consumers of the group can take them over at once.",
        ),
];

const XNACK_ERRORS: CountErrors = CountErrors {
    not_positive: "ERR numids must be a positive integer",
    too_high: "ERR number of IDs doesn't match numids",
};

/// Replies: how many entries were pending.
fn xack(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let group = args.get(2);
    if !has_group(ctx, &key, group)? {
        ctx.reply.integer(0);
        return Ok(());
    }
    let ids = ids_at(args, 3..args.len())?;
    let acknowledged = edit_group(ctx, &key, group, |group| {
        ids.iter().filter_map(|id| group.acknowledge(*id)).count()
    });
    let acknowledged = acknowledged.unwrap_or(0);
    if acknowledged > 0 {
        ctx.keyspace.db(ctx.db).count_change(key.bytes);
    }
    ctx.reply.count(acknowledged);
    Ok(())
}

/// Replies for each id: 1 if it was acknowledged and is deleted, -1 if it was not pending, 2 if it was
/// acknowledged, but another group still needs it.
fn xackdel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let name = args.get(2);
    let exists = has_group(ctx, &key, name)?;
    let (references, argv) = references_and_ids(args, 3)?;

    let mut results = vec![MISSING; argv.len()];
    let mut removed = Removed::default();
    if exists {
        let ids = ids_at(args, argv)?;
        edit(ctx, &key, |stream| {
            for (result, id) in results.iter_mut().zip(&ids) {
                if removed.acknowledge(stream, name, *id) {
                    *result = match removed.delete_with(stream, *id, references) {
                        NEEDED => NEEDED,
                        _ => DELETED,
                    };
                }
            }
        });
    }
    if !removed.is_empty() {
        ctx.keyspace.db(ctx.db).count_change(key.bytes);
    }
    removed.finish(ctx, &key, &results);
    Ok(())
}

/// `XNACK key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]`.
/// Replies: how many of the entries were pending. Effects: they are released for other consumers to claim; entries
/// that were deleted from the stream stop being pending.
fn xnack(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut claimer = Claimer::releasing(ctx, args);
    claimer.check(ctx)?;
    claimer.deliveries = match args.get(3) {
        mode if is(mode, "silent") => Deliveries::OneLess,
        mode if is(mode, "fail") => Deliveries::Same,
        mode if is(mode, "fatal") => Deliveries::Exactly(DELIVERIES_MAX),
        _ => return refuse("ERR mode must be SILENT, FAIL, or FATAL"),
    };

    let mut options = Options::from(args, 4);
    let mut id_indexes = None;
    while let Some(arg) = options.next() {
        let has_value = options.left() > 0;
        if is(arg, "ids") && has_value {
            id_indexes = Some(counted_ids(&mut options, &XNACK_ERRORS)?);
        } else if is(arg, "retrycount") && has_value {
            let count = u64::try_from(options.integer()?).ok();
            let count = count.ok_or("ERR Invalid RETRYCOUNT value, must be >= 0")?;
            claimer.deliveries = Deliveries::Exactly(count);
        } else if is(arg, "force") {
            claimer.is_forced = true;
        } else {
            let before = "ERR Unrecognized XNACK option '";
            return Err(CmdError::quoting(before, arg, "'"));
        }
    }

    let id_indexes = id_indexes.ok_or("ERR syntax error, expected IDS keyword")?;
    let ids = ids_at(args, id_indexes)?;
    // Each propagated claim repeats the key and group names, so long ones count against the budget.
    claimer.check_propagation_budget(ctx, args, ids.len() as u64)?;

    let mut found = 0;
    for id in ids {
        if claimer.claim(ctx, id) != Claim::Skipped {
            found += 1;
        }
    }
    // Clients that are blocked in XREADGROUP with CLAIM can take the released entries.
    claimer.wake_claimers(ctx, found);
    ctx.reply.count(found);
    Ok(())
}
