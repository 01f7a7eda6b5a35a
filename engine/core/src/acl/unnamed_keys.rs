//! Applies key patterns to commands that delete or show keys which their requests do not name.

use super::log_denial;
use crate::ctx::ServerCtx;
use dovetail_acl::{Denied, DeniedFor, DeniedIn, KeyScope};
use dovetail_base::DbIndex;
use dovetail_command::keys::find_key;
use dovetail_command::spec::{Categories, KeyFlags};
use dovetail_command::{CmdError, CommandTable, Outcome, Server as _};
use dovetail_dataset::keyspace::{Db, Entry};
use dovetail_resp::Args;

const FOREIGN_KEY: CmdError = CmdError::fixed(
    "NOPERM This command would touch keys that the user may not write. Delete the user's own keys with SCAN and UNLINK, \
     give it a database of its own, or add the rule %W~* to it",
);

const FOREIGN_INDEX: CmdError = CmdError::fixed(
    "NOPERM This command would drop an index or a dictionary that the user may not write. Delete the user's own keys with \
     SCAN and UNLINK, give it a database other than 0, or add the rule %W~* to it",
);

/// How many keys of a slot one step of the search visits.
const SLOT_STEP: usize = 1000;

/// Refuses the running command if the database `db` has a key that the user may not write in the database `written`.
pub(crate) fn check_database(ctx: &mut ServerCtx<'_>, db: DbIndex, written: DbIndex) -> Outcome {
    check(ctx, db, written, |keys, cursor, visit| {
        keys.scan(cursor, visit)
    })
}

/// Refuses a flush of database 0 if it would drop a part of a module's state, such as an index, that belongs to other users.
pub(crate) fn check_module_states(ctx: &mut ServerCtx<'_>) -> Outcome {
    let scope = ctx.key_scope();
    let may_write = |prefix: &[u8]| scope.writes_all(DbIndex(0), prefix);
    if ctx.replays_records() || may_write(b"") {
        return Ok(());
    }

    let states = ctx.modules.iter();
    let prefixes: Vec<_> = states.flat_map(|it| it.borrow().key_prefixes()).collect();
    if let Some(foreign) = prefixes.into_iter().find(|prefix| !may_write(prefix)) {
        note_foreign_key(ctx, foreign.into());
        return Err(FOREIGN_INDEX);
    }
    Ok(())
}

/// Refuses the running command if `slot` has a key, in any database, that the user may not write.
pub(crate) fn check_slot(ctx: &mut ServerCtx<'_>, slot: u16) -> Outcome {
    for db in (0..).map(DbIndex).take(ctx.keyspace.count()) {
        check(ctx, db, db, |keys, cursor, visit| {
            keys.scan_slot(slot, cursor, SLOT_STEP, visit)
        })?;
    }
    Ok(())
}

/// `step` visits some keys from a cursor on, and returns the next cursor. The search ends at the first foreign key.
fn check(
    ctx: &mut ServerCtx<'_>,
    db: DbIndex,
    written: DbIndex,
    step: impl Fn(&Db, u64, &mut dyn FnMut(Entry<'_>)) -> u64,
) -> Outcome {
    let keys = ctx.keyspace.peek_db(db);
    if keys.is_empty() || ctx.replays_records() {
        return Ok(());
    }
    let scope = ctx.key_scope();
    if scope.writes_all(written, b"") {
        return Ok(());
    }

    let mut foreign: Option<Box<[u8]>> = None;
    let mut cursor = 0;
    loop {
        cursor = step(keys, cursor, &mut |entry| {
            if foreign.is_none() && !scope.writes(written, entry.key()) {
                foreign = Some(entry.key().into());
            }
        });
        if let Some(key) = foreign {
            note_foreign_key(ctx, key);
            return Err(FOREIGN_KEY);
        }
        if cursor == 0 {
            return Ok(());
        }
    }
}

/// The name of `key` goes only into ACL LOG, because it may be a secret.
fn note_foreign_key(ctx: &mut ServerCtx<'_>, key: Box<[u8]>) {
    let context = if ctx.server.is_in_script() {
        DeniedIn::Script
    } else if ctx.may_block() {
        DeniedIn::Request
    } else {
        DeniedIn::Transaction
    };
    let user = ctx.user().map(|user| user.name().into());
    let denied = Denied {
        reason: DeniedFor::Key,
        context,
        object: key,
        user: user.unwrap_or_default(),
    };
    log_denial(ctx, denied);
}

/// Whether a user with this `scope` may see the request `args` of another client, because it may read all keys there. False
/// if the keys cannot be found, as in an entry of the slow log that was cut short. The arguments of a request without keys,
/// such as a search or a script, can be anybody's data, unless it only concerns the connection.
pub(crate) fn shows_request(
    scope: &KeyScope,
    commands: &CommandTable,
    db: Option<DbIndex>,
    args: &Args<'_>,
) -> bool {
    if scope.shows_all_values(db) {
        return true;
    }
    let Ok(command) = commands.resolve(args) else {
        return false;
    };
    let spec = commands.row(command).spec;
    if !spec.accepts(args) {
        return false;
    }

    let mut has_keys = false;
    let hidden = find_key(spec, args, |key| {
        let is_key = !key.flags.intersects(KeyFlags::NOT_KEY);
        has_keys |= is_key;
        is_key && !scope.shows_value(db, args.get(key.index))
    });
    let has_no_data = args.len() == 1 || spec.all_categories().contains(Categories::CONNECTION);
    matches!(hidden, Ok(None)) && (has_keys || has_no_data)
}
