//! MIGRATE: moves keys to another server.

use super::request::{Destination, Migration, OnConflict, SourceKeys};
use super::unit::{self, UnitMigration};
use crate::admin::generic_row;
use crate::client::{WritePause, pause_writes};
use crate::ctx::{ServerCtx, ServerSpec};
use bytes::Bytes;
use dovetail_base::Micros;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::ctx::BlockedOn;
use dovetail_command::options::integer;
use dovetail_command::rows::{TAKE, VARIES};
use dovetail_command::spec::Traits;
use dovetail_command::{
    Categories, CmdError, Flags, KeyFlags, Keys, Options, Outcome, Wait, refuse,
};
use dovetail_resp::Args;
use std::ops::Range;

/// The default timeout, in milliseconds.
const TIMEOUT_MS: u64 = 1000;

pub(crate) const SPECS: &[ServerSpec] =
    &[generic_row("migrate", -6, "2.6.0", Flags::WRITE, migrate)
        .cost("O(N) where N is the size of the values in bytes, and what it costs to send them")
        // The executor fetches each cold value only when it sends its key.
        .traits(Traits::MOVES_KEYS.union(Traits::IGNORES_VALUES))
        .categories(Categories::DANGEROUS)
        .keys(&[
            Keys::at(3, TAKE),
            Keys::all_after("KEYS", -2, 0, TAKE.union(KeyFlags::INCOMPLETE)),
        ])
        .tips(VARIES)
        .doc(
            "host port <key | \"\"> destination-db timeout [COPY] [REPLACE] \
         [AUTH password | AUTH2 username password] [KEYS key [key ...]]",
            "Moves keys to another server.",
        )
        .history(&[
            ("3.0.0", "`COPY` and `REPLACE`."),
            ("3.0.6", "`KEYS`."),
            ("4.0.7", "`AUTH`."),
            ("6.0.0", "`AUTH2`."),
        ])];

#[derive(Debug)]
struct MigrateOptions {
    source_keys: SourceKeys,
    on_conflict: OnConflict,
    auth_args: Vec<Bytes>,
    /// The indexes of the keys in the request.
    keys: Range<usize>,
}

impl MigrateOptions {
    /// Parses the options of `MIGRATE host port key db timeout`, which begin at argument 6. Without KEYS,
    /// the only key is argument 3.
    fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut parsed = Self {
            source_keys: SourceKeys::Remove,
            on_conflict: OnConflict::Refuse,
            auth_args: Vec::new(),
            keys: 3..4,
        };

        let mut options = Options::from(args, 6);
        while options.left() > 0 {
            let index = options.position();
            if options.take("copy") {
                parsed.source_keys = SourceKeys::Keep;
            } else if options.take("replace") {
                parsed.on_conflict = OnConflict::Replace;
            } else if options.left() > 1 && options.take("auth") {
                options.skip(1);
                parsed.auth_args = vec![args.keep(index + 1)];
            } else if options.left() > 2 && options.take("auth2") {
                options.skip(2);
                parsed.auth_args = vec![args.keep(index + 1), args.keep(index + 2)];
            } else if options.take("keys") {
                if !args.get(3).is_empty() {
                    return refuse(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the \
                         empty string",
                    );
                }
                parsed.keys = options.position()..args.len();
                break;
            } else {
                return Err(CmdError::Syntax);
            }
        }

        Ok(parsed)
    }
}

/// Replies: OK, or NOKEY when none of the keys exists. Errors: the first error of the other server, or
/// IOERR when no data could be sent or received within the timeout.
///
/// The event loop continues meanwhile. This client is blocked, and all writes are paused, so that the
/// keys do not change between sending and removing them. Differences to Redis: 1. Redis blocks the
/// whole server; here that happens only inside a transaction or a script (`unit`). 2. The
/// timeout also limits the lookup of a host name, because writes wait meanwhile. 3. This server waits for the replies to AUTH
/// and SELECT before it sends the first key. Redis sends everything at once, so the keys end up in
/// database 0 if SELECT fails.
fn migrate(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    // A transaction or script that was suspended for the transfer calls MIGRATE again to finish it.
    if let UnitMigration::Ended(transfer) = std::mem::take(&mut ctx.server.migrate.in_unit) {
        return unit::complete(ctx, *transfer);
    }

    let options = MigrateOptions::read(args)?;
    let timeout = integer(args.get(5))?;
    let target_db = integer(args.get(4))?;
    let timeout_ms = u64::try_from(timeout).ok().filter(|millis| *millis > 0);

    // No server writes MIGRATE into an AOF, and a load must not send keys away.
    if ctx.replays_records() {
        return refuse("ERR MIGRATE is not allowed in an AOF or a replication stream");
    }
    // A unit is a transaction or a script. It cannot block, so it must be suspended as a whole.
    let is_in_unit = !ctx.may_block();
    if is_in_unit {
        unit::check_unit(ctx)?;
    }

    let mut keys = Vec::new();
    for index in options.keys {
        let key = ctx.keyspace.key(args.get(index));
        match ctx.keyspace.peek_db(ctx.db).read(&key) {
            Some(_) => keys.push(args.keep(index)),
            None => notify_key_miss(ctx, &key),
        }
    }
    if keys.is_empty() {
        ctx.reply.simple("NOKEY");
        return Ok(());
    }

    let host = str::from_utf8(args.get(1));
    let port = str::from_utf8(args.get(2)).map(str::parse::<u16>);
    let (Ok(host), Ok(Ok(port))) = (host, port) else {
        return refuse("IOERR error or timeout connecting to the client");
    };
    let migration = Migration {
        destination: Destination {
            host: host.to_owned(),
            port,
            uses_tls: ctx.config.tls.tls_cluster,
        },
        auth_args: options.auth_args,
        target_db,
        db: ctx.db,
        keys,
        source_keys: options.source_keys,
        on_conflict: options.on_conflict,
        timeout: Micros::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS)),
    };

    pause_writes(ctx, WritePause::Migration);
    ctx.server.migrate.next = Some((Box::new(migration), ctx.conn));
    if is_in_unit {
        ctx.server.migrate.in_unit = UnitMigration::Sending;
    }
    let wait = Wait::Event(BlockedOn::Migration, None);
    Err(ctx.server.effects.wait(wait).into())
}
