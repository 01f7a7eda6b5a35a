//! FLUSHALL, FLUSHDB, SWAPDB and DBSIZE.

use crate::rows::{ALL_SHARDS, FAST_READ, FAST_WRITE, PER_KEY};
use dovetail_base::DbIndex;
use dovetail_base::number::parse_i64;
use dovetail_context::options::is;
use dovetail_context::spec::Traits;
use dovetail_context::spec::{Categories, Databases};
use dovetail_context::{CmdError, Ctx, Flags, Group, Outcome, Spec, module};
use dovetail_dataset::keyspace::{Db, Keyspace};
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("dbsize", 1, dbsize)
        .of(Group::Server, "1.0.0", "O(1)")
        .flags(FAST_READ)
        .categories(Categories::KEYSPACE)
        .tips(&["request_policy:all_shards", "response_policy:agg_sum"])
        .doc("", "Counts the keys of the selected database."),
    Spec::new("flushall", -1, flushall)
        .traits(Traits::ONLY_DELETES)
        .of(Group::Server, "1.0.0", PER_KEY)
        .flags(Flags::WRITE)
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .tips(ALL_SHARDS)
        .history(&[("4.0.0", "`ASYNC`."), ("6.2.0", "`SYNC`.")])
        .databases(Databases::All)
        .doc("[ASYNC | SYNC]", "Removes all keys of all databases."),
    Spec::new("flushdb", -1, flushdb)
        .traits(Traits::ONLY_DELETES)
        .of(Group::Server, "1.0.0", PER_KEY)
        .flags(Flags::WRITE)
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .tips(ALL_SHARDS)
        .history(&[("4.0.0", "`ASYNC`."), ("6.2.0", "`SYNC`.")])
        .doc(
            "[ASYNC | SYNC]",
            "Removes all keys of the selected database.",
        ),
    Spec::new("swapdb", 3, swapdb)
        .of(
            Group::Server,
            "4.0.0",
            "O(N) where N is the number of watched keys",
        )
        .flags(FAST_WRITE)
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .databases(Databases::Named(1, 2))
        .doc("index1 index2", "Swaps the contents of two databases."),
];

fn dbsize(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let all = ctx.keyspace.peek_db(ctx.db).len();
    ctx.reply
        .count(all.saturating_sub(ctx.keyspace.hidden_keys(ctx.db)));
    Ok(())
}

fn flushall(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mode = flush_mode(ctx, args)?;
    ctx.keyspace.flush_all();
    module::dataset_replaced(ctx);
    debug_assert!(
        ctx.keyspace.iter().all(Db::is_empty),
        "FLUSHALL leaves no key"
    );
    finish(ctx, mode);
    // Stop a running snapshot, because it still has the removed keys. Replicas that wait for it will ask again.
    let (persist, mut context) = ctx.save_context();
    persist.kill_snapshot(&mut context);
    // Save an empty snapshot over the old one, but not while the append-only file is being loaded: the
    // existing snapshot may have later changes.
    if persist.load.is_none() && !persist.save_points(context.config).is_empty() {
        drop(persist.save_blocking(&mut context));
    }
    Ok(())
}

fn flushdb(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mode = flush_mode(ctx, args)?;
    ctx.keyspace.flush(ctx.db);
    if ctx.db == DbIndex(0) {
        module::drop_blocks(ctx);
        module::dataset_replaced(ctx);
    }
    debug_assert!(
        ctx.keyspace.peek_db(ctx.db).is_empty(),
        "FLUSHDB leaves no key"
    );
    finish(ctx, mode);
    Ok(())
}

fn swapdb(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.cluster.is_some() {
        let text = "ERR SWAPDB is not allowed in cluster mode";
        return Err(CmdError::fixed(text));
    }
    ctx.observed.count_incompatible();
    let index = |word, text| {
        let index = parse_i64(word).and_then(|index| i32::try_from(index).ok());
        index.ok_or(CmdError::fixed(text))
    };
    let first = index(args.get(1), "ERR invalid first DB index")?;
    let second = index(args.get(2), "ERR invalid second DB index")?;
    let known = |index: i32| {
        let db = u32::try_from(index).ok().map(DbIndex);
        db.filter(|db| db.index() < ctx.keyspace.count())
            .ok_or(CmdError::DbOutOfRange)
    };
    let (first, second) = (known(first)?, known(second)?);
    let len = |keyspace: &Keyspace, db| keyspace.peek_db(db).len();
    let lens = (len(ctx.keyspace, first), len(ctx.keyspace, second));
    ctx.keyspace.swap(first, second);
    debug_assert_eq!(
        (len(ctx.keyspace, second), len(ctx.keyspace, first)),
        lens,
        "the numbers of keys"
    );
    if (first == DbIndex(0)) != (second == DbIndex(0)) {
        module::dataset_replaced(ctx);
    }
    ctx.reply.ok();
    Ok(())
}

/// The option SYNC or ASYNC of FLUSHALL and FLUSHDB: when the memory of the removed values is freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlushMode {
    /// The memory is freed before the reply.
    Sync,
    /// The memory is freed in the background, a little in each turn of the event loop.
    Async,
}

fn flush_mode(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<FlushMode, CmdError> {
    match (args.len(), args.try_get(1)) {
        (1, _) if ctx.config.memory.lazyfree_lazy_user_flush => Ok(FlushMode::Async),
        (1, _) => Ok(FlushMode::Sync),
        (2, Some(word)) if is(word, "async") => Ok(FlushMode::Async),
        (2, Some(word)) if is(word, "sync") => Ok(FlushMode::Sync),
        _ => Err(CmdError::Syntax),
    }
}

/// Frees the removed values now if the mode is `Sync`, and replies. The flush is propagated even if it removed
/// nothing here, because operators use it to empty the replicas too.
fn finish(ctx: &mut Ctx<'_>, mode: FlushMode) {
    ctx.propagation.force();
    // Fail all running slot imports, because the flush has removed their keys. Slot exports detect the flush
    // themselves.
    ctx.migrations
        .fail_imports("a client has removed all keys", ctx.now.unix_ms());
    if mode == FlushMode::Sync {
        // Freeing increments `lazily_freed`, but a SYNC flush is not lazy: save the counter, and restore it
        // afterwards.
        let counted = ctx.keyspace.stats.lazily_freed;
        while ctx.keyspace.free_some(u32::MAX) {}
        debug_assert_eq!(
            ctx.keyspace.pending_free(),
            0,
            "the memory is free before the reply"
        );
        ctx.keyspace.stats.lazily_freed = counted;
    }
    ctx.reply.ok();
}
