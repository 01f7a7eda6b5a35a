//! Transactions: MULTI, EXEC, DISCARD, WATCH, UNWATCH.
//!
//! Not here: queueing commands and running the queue (`executor`).

use crate::rows::{CLIENTS_ONLY, PER_KEY};
use dovetail_connections::{Multi, SessionFlags};
use dovetail_context::modes::unwatch_all;
use dovetail_context::options::is;
use dovetail_context::spec::Categories;
use dovetail_context::spec::Traits;
use dovetail_context::string_edits::text_of;
use dovetail_context::{CmdError, Ctx, Flags, Group, KeyFlags, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::Watched;
use dovetail_resp::Args;

const ALWAYS: Flags = CLIENTS_ONLY.union(Flags::FAST).union(Flags::ALLOW_BUSY);

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("discard", 1, discard)
        .traits(Traits::RUNS_INSIDE_MULTI)
        .of(
            Group::Transactions,
            "2.0.0",
            "O(N) where N is the number of queued commands",
        )
        .flags(ALWAYS)
        .doc("", "Discards the queued commands and ends the transaction."),
    Spec::new("exec", -1, exec)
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
    Spec::new("multi", 1, multi)
        .traits(Traits::RUNS_INSIDE_MULTI)
        .of(Group::Transactions, "1.2.0", "O(1)")
        .flags(ALWAYS.union(Flags::NO_MULTI))
        .doc("", "Begins a transaction: later commands are queued."),
    Spec::new("unwatch", 1, unwatch)
        .of(
            Group::Transactions,
            "2.2.0",
            "O(N) where N is the number of watched keys",
        )
        .flags(ALWAYS)
        .doc("", "Stops watching all keys."),
    Spec::new("watch", -2, watch)
        .traits(Traits::RUNS_INSIDE_MULTI.union(Traits::IGNORES_VALUES))
        .of(Group::Transactions, "2.2.0", PER_KEY)
        .flags(ALWAYS.union(Flags::NO_MULTI))
        .keys(&[Keys::all(KeyFlags::RO)])
        .doc(
            "key [key ...]",
            "Watches keys: EXEC runs nothing if one of them has changed since.",
        ),
];

fn discard(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let session = ctx.session();
    if session.multi.is_none() {
        return Err(CmdError::fixed("ERR DISCARD without MULTI"));
    }
    debug_assert!(
        session.flags.intersects(SessionFlags::MULTI),
        "commands after MULTI were run and not queued"
    );
    discard_transaction(ctx);
    ctx.reply.ok();
    Ok(())
}

/// Replies: an array with the reply of each command; null when a watched key has changed, or a condition does not
/// hold.
fn exec(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if conditions(args).any(|condition| condition.is_err()) {
        discard_transaction(ctx);
        // EXEC has no conditions in Redis, which refuses any argument with this error.
        return Err(CmdError::fixed(
            "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
        ));
    }
    let session = ctx.session();
    let Some(multi) = &session.multi else {
        return Err(CmdError::fixed("ERR EXEC without MULTI"));
    };
    let is_broken = multi.broken;
    debug_assert!(
        session.flags.intersects(SessionFlags::MULTI),
        "commands after MULTI were run and not queued"
    );
    if is_broken {
        discard_transaction(ctx);
        let text = "EXECABORT Transaction discarded because of previous errors.";
        return Err(CmdError::fixed(text));
    }
    let is_dirty = session.flags.intersects(SessionFlags::DIRTY_WATCH) || watched_key_expired(ctx);
    match !is_dirty && conditions_hold(ctx, args).inspect_err(|_| discard_transaction(ctx))? {
        true => {
            unwatch_all(ctx);
            ctx.effects().run_transaction = true;
        }
        false => {
            discard_transaction(ctx);
            ctx.reply.null_array();
        }
    }
    Ok(())
}

/// Ends the transaction without running its commands.
fn discard_transaction(ctx: &mut Ctx<'_>) {
    let session = ctx.session();
    session.multi = None;
    session.flags.clear(SessionFlags::MULTI);
    unwatch_all(ctx);
    ctx.clients.update_memory(ctx.conn);
}

/// A condition on one key, given as arguments of EXEC. The transaction runs only if it holds.
#[derive(Clone, Copy, Debug)]
struct Condition<'a> {
    key: &'a [u8],
    wanted: Wanted<'a>,
}

/// The state that a condition of EXEC requires of its key: missing, present, or equal to or different from a string.
#[derive(Clone, Copy, Debug)]
enum Wanted<'a> {
    Nothing,
    AnyValue,
    Equal(&'a [u8]),
    Different(&'a [u8]),
}

/// Reads the conditions of EXEC one by one. The iterator ends after the first error.
fn conditions<'a>(args: &Args<'a>) -> impl Iterator<Item = Result<Condition<'a>, CmdError>> {
    let mut options = Options::from(args, 1);
    let mut is_over = false;
    std::iter::from_fn(move || {
        let word = options.next().filter(|_| !is_over)?;
        let mut read = || {
            let key = options.value()?;
            let wanted = match word {
                _ if is(word, "nx") => Wanted::Nothing,
                _ if is(word, "xx") => Wanted::AnyValue,
                _ if is(word, "ifeq") => Wanted::Equal(options.value()?),
                _ if is(word, "ifne") => Wanted::Different(options.value()?),
                _ => return Err(CmdError::Syntax),
            };
            Ok(Condition { key, wanted })
        };
        let condition = read();
        is_over = condition.is_err();
        Some(condition)
    })
}

/// Whether all conditions of EXEC hold. As in SET, a missing key differs from every string.
fn conditions_hold(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<bool, CmdError> {
    for condition in conditions(args) {
        let condition = condition?;
        let entry = ctx.keyspace.peek_db(ctx.db).find(&ctx.key(condition.key));
        let text = || entry.map(text_of).transpose();
        let holds = match condition.wanted {
            Wanted::Nothing => entry.is_none(),
            Wanted::AnyValue => entry.is_some(),
            Wanted::Equal(value) => text()?.is_some_and(|text| text.as_bytes() == value),
            Wanted::Different(value) => text()?.is_none_or(|text| text.as_bytes() != value),
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

fn multi(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let session = ctx.session();
    if session.multi.is_some() {
        return Err(CmdError::fixed("ERR MULTI calls can not be nested"));
    }
    debug_assert!(
        !session.flags.intersects(SessionFlags::EXECUTING),
        "EXEC and scripts run no MULTI"
    );
    session.multi = Some(Box::<Multi>::default());
    session.flags.set(SessionFlags::MULTI);
    ctx.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

fn unwatch(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    unwatch_all(ctx);
    ctx.reply.ok();
    Ok(())
}

fn watch(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.session().multi.is_some() {
        return Err(CmdError::fixed("ERR WATCH inside MULTI is not allowed"));
    }
    for word in args.iter_from(1) {
        let (db, conn) = (ctx.db, ctx.conn);
        let key = ctx.key(word);
        if let Some(was_there) = ctx.keyspace.watch(db, &key, conn) {
            let session = ctx.session();
            session.watched_bytes += word.len();
            session.watched.push(Watched {
                db,
                key: word.into(),
                was_there,
            });
        }
    }
    debug_assert!(
        !ctx.session().watched.is_empty(),
        "EXEC would not notice changes of the keys"
    );
    ctx.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

/// Whether a key that existed at the time of WATCH has since expired, and is not removed yet.
fn watched_key_expired(ctx: &mut Ctx<'_>) -> bool {
    let watched = std::mem::take(&mut ctx.session().watched);
    let expired = watched.iter().any(|watched| {
        let key = ctx.keyspace.key(&watched.key);
        watched.was_there && ctx.keyspace.peek_db(watched.db).peek(&key).is_none()
    });
    let session = ctx.session();
    debug_assert!(
        session.watched.is_empty(),
        "keys that were watched meanwhile are lost"
    );
    session.watched = watched;
    expired
}
