//! MIGRATE: moves keys to another server.

use super::notify_key_miss;
use crate::rows::{TAKE, VARIES};
use bytes::Bytes;
use dovetail_base::{Endpoint, Micros};
use dovetail_context::ctx::BlockedOn;
use dovetail_context::migration::{Migration, OnConflict, SourceKeys};
use dovetail_context::options::integer;
use dovetail_context::spec::{Begin, Find, Traits};
use dovetail_context::{
    Categories, CmdError, Ctx, Flags, Group, KeyFlags, Keys, Options, Outcome, Spec, Wait,
};
use dovetail_resp::Args;

/// The default timeout, in milliseconds.
const TIMEOUT_MS: u64 = 1000;

pub(crate) const SPECS: &[Spec] = &[Spec::new("migrate", -6, migrate)
    .of(
        Group::Generic,
        "2.6.0",
        "O(N) where N is the size of the values in bytes, and what it costs to send them",
    )
    .flags(Flags::WRITE)
    // The executor fetches each cold value only when it sends its key.
    .traits(Traits::MOVES_KEYS.union(Traits::IGNORES_VALUES))
    .categories(Categories::DANGEROUS)
    .keys(&[
        Keys::at(3, TAKE),
        Keys {
            flags: TAKE.union(KeyFlags::INCOMPLETE),
            begin: Begin::Keyword("KEYS", -2),
            find: Find::Range {
                last: -1,
                step: 1,
                limit: 0,
            },
            notes: "",
        },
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

/// The options of MIGRATE.
#[derive(Debug)]
struct MigrateOptions {
    source_keys: SourceKeys,
    on_conflict: OnConflict,
    auth_args: Vec<Bytes>,
    /// The index of the first key after the option KEYS, if it is given.
    keys: Option<usize>,
}

impl MigrateOptions {
    fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut found = Self {
            source_keys: SourceKeys::Remove,
            on_conflict: OnConflict::Refuse,
            auth_args: Vec::new(),
            keys: None,
        };
        let mut options = Options::from(args, 6);
        while options.left() > 0 {
            let at = options.position();
            if options.take("copy") {
                found.source_keys = SourceKeys::Keep;
            } else if options.take("replace") {
                found.on_conflict = OnConflict::Replace;
            } else if options.left() > 1 && options.take("auth") {
                options.value()?;
                found.auth_args = vec![args.keep(at + 1)];
            } else if options.left() > 2 && options.take("auth2") {
                options.value()?;
                options.value()?;
                found.auth_args = vec![args.keep(at + 1), args.keep(at + 2)];
            } else if options.take("keys") {
                if !args.get(3).is_empty() {
                    return Err(CmdError::fixed(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the \
                         empty string",
                    ));
                }
                found.keys = Some(options.position());
                break;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(found)
    }
}

/// Replies: OK, or NOKEY when none of the keys exists. Errors: the first error of the other server, or
/// IOERR when no data could be sent or received within the timeout.
///
/// The event loop continues meanwhile. This client is blocked, and all writes are paused, so that the
/// keys do not change between sending and removing them. Differences to Redis: 1. Redis blocks the
/// whole server, so it allows MIGRATE in transactions and scripts; here it is refused there. 2. Host
/// names are not resolved, because that could take long. 3. This server waits for the replies to AUTH
/// and SELECT before it sends the first key. Redis sends everything at once, so the keys end up in
/// database 0 if SELECT fails.
fn migrate(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = MigrateOptions::read(args)?;
    let timeout = integer(args.get(5))?;
    let target_db = integer(args.get(4))?;
    let timeout_ms = u64::try_from(timeout).ok().filter(|millis| *millis > 0);
    if !ctx.may_block() {
        return Err(CmdError::fixed(
            "ERR MIGRATE is not allowed in a transaction or a script, because it blocks the client",
        ));
    }
    let keys = existing_keys(ctx, args, options.keys);
    if keys.is_empty() {
        ctx.reply.simple("NOKEY");
        return Ok(());
    }
    let peer = parse_peer(ctx, args.get(1), args.get(2))?;
    let host = String::from_utf8_lossy(args.get(1)).into_owned();
    let migration = Migration {
        peer,
        tls_host: ctx.config.tls.tls_cluster.then_some(host),
        auth_args: options.auth_args,
        target_db,
        db: ctx.db,
        keys,
        source_keys: options.source_keys,
        on_conflict: options.on_conflict,
        timeout: Micros::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS)),
    };
    let effects = ctx.effects();
    effects.migrate = Some(Box::new(migration));
    effects.wait = Some(Wait::Event(BlockedOn::Migration, None));
    Ok(())
}

/// The keys to migrate that exist. They are the words from `first` on, or word 3 if `first` is `None`.
fn existing_keys(ctx: &mut Ctx<'_>, args: &Args<'_>, first: Option<usize>) -> Vec<Bytes> {
    let words = match first {
        Some(first) => first..args.len(),
        None => 3..4,
    };
    let mut found = Vec::new();
    for index in words {
        let key = ctx.keyspace.key(args.get(index));
        if ctx.keyspace.peek_db(ctx.db).read(&key).is_some() {
            found.push(args.keep(index));
        } else {
            notify_key_miss(ctx, &key);
        }
    }
    found
}

/// Parses the address of the other server.
fn parse_peer(ctx: &mut Ctx<'_>, host: &[u8], port: &[u8]) -> Result<Endpoint, CmdError> {
    let words = (
        std::str::from_utf8(host).ok(),
        std::str::from_utf8(port).ok(),
    );
    let (Some(host), Some(Ok(port))) = (words.0, words.1.map(str::parse::<u16>)) else {
        let text = "IOERR error or timeout connecting to the client";
        return Err(CmdError::fixed(text));
    };
    ctx.host
        .parse_endpoint(host, port)
        .map_err(|why| CmdError::text(format!("IOERR can't connect to the target: {why}")))
}
