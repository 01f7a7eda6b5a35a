//! Transactions: MULTI, EXEC, DISCARD, WATCH, UNWATCH.
//!
//! Not here: queueing commands and running the queue (`exec`).

use super::state::{Multi, discard_transaction, unwatch_all};
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, server_spec};
use dovetail_command::options::{choice, is};
use dovetail_command::rows::{CLIENTS_ONLY, PER_KEY};
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Flags, Group, KeyFlags, Keys, Options, Outcome, refuse};
use dovetail_dataset::keyspace::Watched;
use dovetail_resp::Args;

/// The row of a command of this family. Its cost is O(1) unless `Spec::cost` sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: ServerHandler,
) -> ServerSpec {
    let spec = server_spec(name, arity, run).flags(flags);
    spec.of(Group::Transactions, since, "O(1)")
}

const ALWAYS: Flags = CLIENTS_ONLY.union(Flags::FAST).union(Flags::ALLOW_BUSY);

pub(crate) const SPECS: &[ServerSpec] = &[
    row("discard", 1, "2.0.0", ALWAYS, discard)
        .traits(Traits::RUNS_INSIDE_MULTI)
        .cost("O(N) where N is the number of queued commands")
        .doc("", "Discards the queued commands and ends the transaction."),
    server_spec("exec", -1, exec)
        .traits(Traits::RUNS_QUEUE.union(Traits::RUNS_INSIDE_MULTI))
        .of(
            Group::Transactions,
            "1.2.0",
            "As much as the queued commands cost",
        )
        .flags(CLIENTS_ONLY.union(Flags::SKIP_SLOWLOG))
        .categories(Categories::SLOW)
        .doc(
            "[<IFEQ key value|IFNE key value|NX key|XX key> [<IFEQ key value|IFNE key value|NX key|XX key> ...]]",
            "Runs the queued commands as one transaction, if all conditions hold.",
        )
        .history(&[("9.2.0", "Conditions.")]),
    row("multi", 1, "1.2.0", ALWAYS.union(Flags::NO_MULTI), multi)
        .traits(Traits::RUNS_INSIDE_MULTI)
        .doc("", "Begins a transaction: later commands are queued."),
    row("unwatch", 1, "2.2.0", ALWAYS, unwatch)
        .cost("O(N) where N is the number of watched keys")
        .doc("", "Stops watching all keys."),
    row("watch", -2, "2.2.0", ALWAYS.union(Flags::NO_MULTI), watch)
        .traits(Traits::RUNS_INSIDE_MULTI.union(Traits::IGNORES_VALUES))
        .cost(PER_KEY)
        .keys(&[Keys::all(KeyFlags::RO)])
        .doc(
            "key [key ...]",
            "Watches keys: EXEC runs nothing if one of them has changed since.",
        ),
];

fn discard(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let session = ctx.session();
    if session.transaction().multi().is_none() {
        return refuse("ERR DISCARD without MULTI");
    }
    debug_assert!(
        session.has(SessionFlags::MULTI),
        "commands after MULTI were run and not queued"
    );
    discard_transaction(ctx);
    ctx.reply.ok();
    Ok(())
}

/// `EXEC [condition ...]`: asks the dispatcher to run the queued commands. Replies with an array of
/// their replies, or null when a watched key has changed or a condition does not hold.
fn exec(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if !has_valid_conditions(args) {
        discard_transaction(ctx);
        // EXEC has no conditions in Redis, which refuses any argument with this error.
        return refuse(
            "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
        );
    }

    let session = ctx.session();
    let Some(multi) = session.transaction().multi() else {
        return refuse("ERR EXEC without MULTI");
    };
    // A transaction is broken if one of its commands was refused instead of queued.
    let is_broken = multi.broken;
    debug_assert!(
        session.has(SessionFlags::MULTI),
        "commands after MULTI were run and not queued"
    );
    if is_broken {
        discard_transaction(ctx);
        return refuse("EXECABORT Transaction discarded because of previous errors.");
    }

    let is_dirty = session.has(SessionFlags::DIRTY_WATCH) || watched_key_expired(ctx);
    let may_run = if is_dirty {
        Ok(false)
    } else {
        conditions_hold(ctx, args)
    };
    match may_run {
        Ok(true) => {
            unwatch_all(ctx);
            ctx.server.effects.run_transaction();
        }
        Ok(false) => {
            discard_transaction(ctx);
            ctx.reply.null_array();
        }
        Err(error) => {
            discard_transaction(ctx);
            return Err(error);
        }
    }
    Ok(())
}

/// Whether each argument of EXEC belongs to a condition: `NX key`, `XX key`, `IFEQ key value` or `IFNE key value`.
fn has_valid_conditions(args: &Args<'_>) -> bool {
    let lengths = [("nx", 2), ("xx", 2), ("ifeq", 3), ("ifne", 3)];
    let mut at = 1;
    while let Some(length) = args.try_get(at).and_then(|arg| choice(arg, &lengths)) {
        at += length;
    }
    at == args.len()
}

/// Whether all conditions of EXEC hold; they must be valid. As in SET, a missing key differs from every string.
fn conditions_hold(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Result<bool, CmdError> {
    let mut options = Options::from(args, 1);
    while let Some(arg) = options.next() {
        let key = ctx.key(options.value()?);
        let entry = ctx.keyspace.peek_db(ctx.db).find(&key);
        let holds = if is(arg, "nx") || is(arg, "xx") {
            entry.is_some() == is(arg, "xx")
        } else {
            let text = entry.map(text_of).transpose()?;
            let value = options.value()?;
            text.is_some_and(|text| text.as_bytes() == value) == is(arg, "ifeq")
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

fn multi(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let session = ctx.session();
    if session.transaction().multi().is_some() {
        return refuse("ERR MULTI calls can not be nested");
    }
    debug_assert!(
        !session.has(SessionFlags::EXECUTING),
        "EXEC and scripts run no MULTI"
    );
    session.transaction_mut().multi = Some(Box::<Multi>::default());
    session.set_flags(SessionFlags::MULTI);
    ctx.server.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

fn unwatch(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    unwatch_all(ctx);
    ctx.reply.ok();
    Ok(())
}

/// `WATCH key [key ...]`: makes the next EXEC fail if one of the keys changes.
fn watch(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.session().transaction().multi().is_some() {
        return refuse("ERR WATCH inside MULTI is not allowed");
    }

    if ctx.session().transaction().watched().is_empty() {
        ctx.server.clients.watching += 1;
    }
    for arg in args.iter_from(1) {
        let db = ctx.db;
        let conn = ctx.conn;
        let key = ctx.key(arg);
        // `None` if the client watches this key already.
        if let Some(was_there) = ctx.keyspace.watch(db, &key, conn) {
            let session = ctx.session();
            session.transaction_mut().watch(Watched {
                db,
                key: arg.into(),
                was_there,
            });
        }
    }

    debug_assert!(
        !ctx.session().transaction().watched().is_empty(),
        "EXEC would not notice changes of the keys"
    );
    ctx.server.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

/// Whether a key that existed at the time of WATCH has since expired, and is not removed yet.
fn watched_key_expired(ctx: &ServerCtx<'_>) -> bool {
    let session = ctx.server.clients.session(ctx.conn);
    let mut watched = session
        .iter()
        .flat_map(|session| session.transaction().watched());
    watched.any(|watched| {
        let key = ctx.keyspace.key(&watched.key);
        watched.was_there && ctx.keyspace.peek_db(watched.db).peek(&key).is_none()
    })
}
