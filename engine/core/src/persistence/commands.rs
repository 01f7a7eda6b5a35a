//! Saving: SAVE, BGSAVE, BGREWRITEAOF, HOTBACKUP, LASTSAVE.

use super::backup::hotbackup;
use super::bgsave::{cancel_running_save, save_context, start_rewrite, start_save};
use super::erasure::{schedule_erasure, start_erasure};
use super::state::RunningSave;
use crate::admin::row;
use crate::ctx::{ServerCtx, ServerSpec};
use crate::dispatch::flush_propagation;
use dovetail_command::rows::{FAST_ANY_STATE, PER_KEY, VARIES};
use dovetail_command::spec::Categories;
use dovetail_command::{CmdError, Flags, Options, Outcome, refuse};
use dovetail_resp::Args;
use dovetail_seam::persistence::SaveKind;

const SAVES: Flags = Flags::ADMIN
    .union(Flags::NOSCRIPT)
    .union(Flags::NO_ASYNC_LOADING);

pub(crate) const SPECS: &[ServerSpec] = &[
    row("bgrewriteaof", -1, "1.0.0", SAVES, bgrewriteaof)
        .doc("[FAST]", "Rewrites the append-only file in the background. Without `FAST`, it also erases deleted values from the cold store and the backlog on disk."),
    row("bgsave", -1, "1.0.0", SAVES, bgsave)
        .history(&[("3.2.2", "`SCHEDULE`."), ("8.1.0", "`CANCEL`.")])
        .doc(
            "[SCHEDULE | CANCEL]",
            "Saves the dataset in the background.",
        ),
    row(
        "hotbackup",
        2,
        "8.8.0",
        SAVES.union(Flags::NO_MULTI),
        hotbackup,
    )
    .doc(
        "name",
        "Makes a backup of hard links in `hotbackup-dir`, and returns its path.",
    ),
    row("lastsave", 1, "1.0.0", FAST_ANY_STATE, lastsave)
        .categories(Categories::ADMIN.union(Categories::DANGEROUS))
        .tips(VARIES)
        .doc(
            "",
            "Returns when the dataset was last saved, in unix seconds.",
        ),
    row("save", 1, "1.0.0", SAVES.union(Flags::NO_MULTI), save)
        .cost(PER_KEY)
        .doc("", "Saves the dataset and blocks the server meanwhile."),
];

/// `BGREWRITEAOF [FAST]`: without `FAST`, deleted values are also erased from the cold store, the dictionaries and the backlog. Replies that
/// the rewrite was started, or will start after the current save.
fn bgrewriteaof(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 1);
    let is_fast = options.take("fast");
    // Redis knows no option, and answers each with this error.
    let wrong_arity = |_| CmdError::Arity("bgrewriteaof".into());
    options.end().map_err(wrong_arity)?;

    let running = running_save(ctx);
    if running == Some(SaveKind::Base) || ctx.server.persistence.is_erasing() {
        return refuse("ERR Background append only file rewriting already in progress");
    }
    let erases = !is_fast && schedule_erasure(ctx);

    // A save must not begin in the middle of a transaction.
    let must_wait = ctx.server.persistence.postpones_rewrites(ctx.keyspace);
    if running.is_some() || must_wait || !ctx.may_block() {
        if !erases {
            ctx.server.persistence.schedule_rewrite();
        }
        ctx.reply
            .simple("Background append only file rewriting scheduled");
        return Ok(());
    }
    let started = if erases {
        start_erasure(ctx)
    } else {
        start_rewrite(ctx)
    };
    started.map_err(|_| {
        "ERR Can't execute an AOF background rewriting. Please check the server logs for more information."
    })?;
    ctx.reply
        .simple("Background append only file rewriting started");
    Ok(())
}

/// Refuses a snapshot during a repair, because it would mix discarded writes with newer ones.
fn check_consistent(ctx: &ServerCtx<'_>) -> Outcome {
    if ctx.server.replication.has_diverged_keys() {
        return refuse("TRYAGAIN This server is undoing writes that its primary lacks");
    }
    Ok(())
}

/// `BGSAVE [SCHEDULE | CANCEL]`: starts a snapshot in the background. Replies that it was started,
/// or will start after the current save.
fn bgsave(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 1);
    if options.take("cancel") {
        options.end()?;
        return cancel_bgsave(ctx);
    }
    let may_schedule = options.take("schedule");
    options.end()?;
    check_consistent(ctx)?;

    let running = running_save(ctx);
    if running == Some(SaveKind::Snapshot) {
        return refuse("ERR Background save already in progress");
    }
    // A save must not begin in the middle of a transaction.
    if (running.is_some() && may_schedule) || !ctx.may_block() {
        ctx.server.persistence.schedule.request_snapshot();
        ctx.reply.simple("Background saving scheduled");
        return Ok(());
    }
    if running.is_some() {
        return refuse(
            "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to \
             schedule a BGSAVE whenever possible.",
        );
    }

    start_save(ctx, SaveKind::Snapshot)
        .map_err(|why| CmdError::text(format!("ERR Can't save in background: {why}")))?;
    ctx.reply.simple("Background saving started");
    Ok(())
}

/// BGSAVE CANCEL of Valkey: ends the running snapshot, or else forgets the scheduled one.
fn cancel_bgsave(ctx: &mut ServerCtx<'_>) -> Outcome {
    if running_save(ctx) == Some(SaveKind::Snapshot) {
        cancel_running_save(ctx);
        ctx.reply.simple("Background saving cancelled");
    } else if ctx
        .server
        .persistence
        .schedule
        .take_request(SaveKind::Snapshot)
    {
        ctx.reply.simple("Scheduled background saving cancelled");
    } else {
        return refuse("ERR Background saving is currently not in progress or scheduled");
    }
    Ok(())
}

/// The kind of save that the server runs. A write-back or an erasure counts as a rewrite, because it is a step of one.
fn running_save(ctx: &ServerCtx<'_>) -> Option<SaveKind> {
    let persistence = &*ctx.server.persistence;
    let running = persistence.running_save().map(RunningSave::purpose);
    let is_preparing = persistence.checkpoint.is_writing_back() || persistence.is_erasing();
    running.or(is_preparing.then_some(SaveKind::Base))
}

/// Replies: unix seconds of the last successful save; before the first one, the start of the server.
fn lastsave(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let secs = ctx.server.persistence.snapshots.last_good_unix_secs;
    ctx.reply.unsigned(secs);
    Ok(())
}

/// Errors: a snapshot is already being written; the disk reports an error.
fn save(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    check_consistent(ctx)?;

    // Propagate pending changes first: the snapshot stores the replication offset, which must include them.
    flush_propagation(ctx);
    let (persistence, mut context) = save_context(ctx);
    if persistence.is_saving_snapshot() {
        return refuse("ERR Background save already in progress");
    }
    let saved = persistence.save_blocking(&mut context);
    saved.map_err(|why| CmdError::text(format!("ERR Can't save: {why}")))?;
    debug_assert_eq!(
        ctx.server.persistence.unsaved(ctx.keyspace.change_count()),
        0,
        "the snapshot has all changes"
    );
    ctx.reply.ok();
    Ok(())
}
