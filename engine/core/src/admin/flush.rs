//! FLUSHALL, FLUSHDB, SWAPDB and DBSIZE.

use super::row;
use crate::acl::{check_database, check_module_states};
use crate::ctx::{Caller as _, ServerCtx, ServerSpec};
use crate::memory::{free_all_now, is_worth_waiting_for};
use crate::persistence::save_empty_snapshot;
use dovetail_base::DbIndex;
use dovetail_base::ids::{LOADER, PRIMARY};
use dovetail_command::ctx::BlockedOn;
use dovetail_command::options::{existing_db, is, is_flush_mode, parse_as};
use dovetail_command::rows::{ALL_SHARDS, FAST_READ, FAST_WRITE, PER_KEY};
use dovetail_command::spec::{Categories, Databases, Traits};
use dovetail_command::{CmdError, Flags, Outcome, Server as _, Wait, module, refuse};
use dovetail_dataset::keyspace::{Db, Keyspace};
use dovetail_resp::Args;
use dovetail_seam::log_event::{self, LogLevel, LogValue};

pub(crate) const SPECS: &[ServerSpec] = &[
    row("dbsize", 1, "1.0.0", FAST_READ, dbsize)
        .categories(Categories::KEYSPACE)
        .tips(&["request_policy:all_shards", "response_policy:agg_sum"])
        .doc("", "Counts the keys of the selected database."),
    row("flushall", -1, "1.0.0", Flags::WRITE, flushall)
        .traits(Traits::ONLY_DELETES)
        .cost(PER_KEY)
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .tips(ALL_SHARDS)
        .history(&[("4.0.0", "`ASYNC`."), ("6.2.0", "`SYNC`.")])
        .databases(Databases::All)
        .doc("[ASYNC | SYNC]", "Removes all keys of all databases."),
    row("flushdb", -1, "1.0.0", Flags::WRITE, flushdb)
        .traits(Traits::ONLY_DELETES)
        .cost(PER_KEY)
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .tips(ALL_SHARDS)
        .history(&[("4.0.0", "`ASYNC`."), ("6.2.0", "`SYNC`.")])
        .doc(
            "[ASYNC | SYNC]",
            "Removes all keys of the selected database.",
        ),
    row("swapdb", 3, "4.0.0", FAST_WRITE, swapdb)
        .cost("O(N) where N is the number of watched keys")
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .databases(Databases::Named(1, 2))
        .doc("index1 index2", "Swaps the contents of two databases."),
];

fn dbsize(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let all = ctx.keyspace.peek_db(ctx.db).len();
    ctx.reply
        .count(all.saturating_sub(ctx.keyspace.hidden_keys(ctx.db)));
    Ok(())
}

/// Refuses a flush while the target of a slot migration may still take over with its copies of the
/// keys, which would bring them back.
fn refuse_if_keys_may_return(ctx: &ServerCtx<'_>) -> Outcome {
    if ctx.replays_records() {
        return Ok(());
    }
    ctx.server.migrations.refuse_if_granted(|_| true)
}

fn flushall(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let is_lazy = is_lazy(ctx, args)?;
    for db in (0..).map(DbIndex).take(ctx.keyspace.count()) {
        check_database(ctx, db, db)?;
    }
    check_module_states(ctx)?;
    refuse_if_keys_may_return(ctx)?;
    announce_flush(ctx, None);
    module::drop_blocks(ctx);
    ctx.keyspace.flush_all();
    module::dataset_replaced(ctx);
    debug_assert!(
        ctx.keyspace.iter().all(Db::is_empty),
        "FLUSHALL leaves no key"
    );
    let outcome = finish(ctx, is_lazy);
    save_empty_snapshot(ctx);
    outcome
}

fn flushdb(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let is_lazy = is_lazy(ctx, args)?;
    check_database(ctx, ctx.db, ctx.db)?;
    if ctx.db == DbIndex(0) {
        check_module_states(ctx)?;
    }
    refuse_if_keys_may_return(ctx)?;
    announce_flush(ctx, Some(ctx.db));
    ctx.keyspace.flush(ctx.db);
    if ctx.db == DbIndex(0) {
        module::drop_blocks(ctx);
        module::dataset_replaced(ctx);
    }
    debug_assert!(
        ctx.keyspace.peek_db(ctx.db).is_empty(),
        "FLUSHDB leaves no key"
    );
    finish(ctx, is_lazy)
}

/// Logs who is about to flush `db`, or all databases, and tells the history.
fn announce_flush(ctx: &mut ServerCtx<'_>, db: Option<DbIndex>) {
    let keys = match db {
        Some(db) => ctx.keyspace.peek_db(db).len(),
        None => ctx.keyspace.iter().map(Db::len).sum(),
    };
    if keys > 0 {
        ctx.server.persistence.note_flush(ctx.now);
    }

    // Test suites flush empty databases all the time.
    let event = match keys {
        0 => log_event::FLUSHED.at(LogLevel::Verbose),
        _ => log_event::FLUSHED,
    };
    if ctx.conn == LOADER || !event.level.is_logged_at(ctx.config.logging.loglevel) {
        return;
    }

    let command = match db {
        Some(DbIndex(db)) => format!("FLUSHDB of database {db}"),
        None => "FLUSHALL".to_owned(),
    };
    let client = describe_caller(ctx);
    let line = format!("{command} removes {keys} keys (request from '{client}')");
    let fields = [
        ("keys", LogValue::Number(keys as u64)),
        ("client", LogValue::Text(&client)),
    ];
    ctx.host.log_with(event, &line, &fields);
}

fn describe_caller(ctx: &mut ServerCtx<'_>) -> String {
    if ctx.replays_records() {
        return "the primary".to_owned();
    }

    let hides_names = ctx.config.logging.hide_user_data_from_log;
    let session = ctx.session();
    let address = session.peer_text();
    if hides_names {
        return format!("addr={address}");
    }
    let name = session.name().escape_ascii();
    let user = session.user_name().escape_ascii();
    format!("addr={address} name={name} user={user}")
}

/// SWAPDB index1 index2: swaps the contents of two databases.
fn swapdb(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.server.cluster.is_some() {
        return refuse("ERR SWAPDB is not allowed in cluster mode");
    }
    // A cluster would refuse this command: count it for `cluster_incompatible_ops`.
    ctx.server.stats.count_incompatible();

    let first = parse_as(args.get(1)).ok_or("ERR invalid first DB index")?;
    let second = parse_as(args.get(2)).ok_or("ERR invalid second DB index")?;
    let db_index = |number: i32| existing_db(ctx, number.into()).ok_or(CmdError::DbOutOfRange);
    let first = db_index(first)?;
    let second = db_index(second)?;
    // Each key is removed from one database, and written to the other.
    for db in [first, second] {
        check_database(ctx, db, first)?;
        check_database(ctx, db, second)?;
    }
    if !ctx.replays_records() {
        refuse_if_keys_become_evictable(ctx, first, second)?;
        refuse_if_keys_become_evictable(ctx, second, first)?;
    }

    let len = |keyspace: &Keyspace, db| keyspace.peek_db(db).len();
    let lens = (len(ctx.keyspace, first), len(ctx.keyspace, second));
    ctx.keyspace.swap(first, second);
    debug_assert_eq!(
        (len(ctx.keyspace, second), len(ctx.keyspace, first)),
        lens,
        "the numbers of keys"
    );

    // The state of modules belongs to database 0, which now has other keys.
    if (first == DbIndex(0)) != (second == DbIndex(0)) {
        let blocks = ctx.modules.blocks(ctx.keyspace);
        ctx.keyspace.set_module_blocks(blocks);
        module::dataset_replaced(ctx);
    }

    ctx.reply.ok();
    Ok(())
}

/// Eviction policies stay with the database numbers, so a swap could expose protected keys to eviction.
fn refuse_if_keys_become_evictable(ctx: &ServerCtx<'_>, from: DbIndex, to: DbIndex) -> Outcome {
    let keys = ctx.keyspace.peek_db(from);
    let evictable_in = |DbIndex(db)| match ctx.config.memory.policy_of_database(db).split_once('-')
    {
        Some(("allkeys", _)) => keys.len(),
        Some(_) => keys.with_ttl(),
        None => 0,
    };
    if evictable_in(to) > evictable_in(from) {
        return refuse(
            "ERR SWAPDB would expose protected keys to eviction. Give both databases the same policy in \
             maxmemory-policy-db first",
        );
    }
    Ok(())
}

/// Parses the option SYNC or ASYNC. Returns false if the reply must wait until the memory of the removed values is free.
fn is_lazy(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Result<bool, CmdError> {
    match args.len() {
        1 => Ok(ctx.config.memory.lazyfree_lazy_user_flush),
        2 if is_flush_mode(args.get(1)) => Ok(is(args.get(1), "async")),
        _ => Err(CmdError::Syntax),
    }
}

/// Replies, after the removed values are freed unless `is_lazy`. The flush is propagated even if it removed
/// nothing here, because operators use it to empty the replicas too.
fn finish(ctx: &mut ServerCtx<'_>, is_lazy: bool) -> Outcome {
    ctx.propagation.force();
    // Even if there was no key to remove, the client does not want a replica to bring the old ones back.
    ctx.server.replication.refuse_late_offers();
    // Fail all running slot imports, because the flush has removed their keys. Slot exports detect the flush
    // themselves.
    ctx.server
        .migrations
        .fail_imports("a client has removed all keys", ctx.now.unix_ms());

    // No client waits for a change of the primary, so a replica need not stop its own clients for it.
    if is_lazy || (ctx.conn == PRIMARY && ctx.host.has_lazy_free()) {
        ctx.reply.ok();
        return Ok(());
    }

    // A transaction, a script and the replay of the AOF cannot wait.
    let may_wait = ctx.may_block() && !ctx.replays_records();
    if may_wait && is_worth_waiting_for(ctx.keyspace, ctx.host) {
        return Err(ctx.server.wait(Wait::Event(BlockedOn::Flush, None)).into());
    }

    free_all_now(ctx.keyspace, ctx.host);
    ctx.reply.ok();
    Ok(())
}
