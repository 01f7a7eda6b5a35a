//! Client-side caching: remembers which keys clients read, and tells them when these keys change.
//!
//! `pass_on_changes` reports every change here. Clients that have read the key are told at once, and clients in
//! broadcast mode at the end of the iteration.
//! Invariant: a message names only keys that its receivers may read. If a client may have cached a key that it may
//! no longer read, it is told that all keys have changed.

use super::broadcasts::{Broadcast, ChangedKeys, Writer};
use super::table::CHANNEL;
use crate::client::{SessionFlags, send_message};
use crate::ctx::{Caller as _, ServerCtx};
use crate::pubsub::EncodedMessage;
use crate::server_state::ServerState;
use dovetail_base::ids::LOADER;
use dovetail_base::{ConnId, DbIndex};
use dovetail_command::keys::keys_of;
use dovetail_command::options::is;
use dovetail_command::spec::{Find, Traits};
use dovetail_command::{CommandId, CommandInfo, Flags, KeyFlags};
use dovetail_resp::{Args, Protocol, Reply};
use std::collections::BTreeMap;

/// A key that has changed.
#[derive(Clone, Copy)]
struct ChangedKey<'k> {
    db: DbIndex,
    name: &'k [u8],
}

/// The connection that gets a client's invalidation messages.
struct Receiver {
    conn: ConnId,
    /// Whether the client has chosen it with REDIRECT.
    is_redirected: bool,
}

/// Notes a new request of a client that caches keys, because CLIENT CACHING applies to one request only. `command`
/// is `None` if the request is malformed.
pub(crate) fn begin_tracked_request(ctx: &mut ServerCtx<'_>, command: Option<CommandId>) {
    if ctx.session().has(SessionFlags::MULTI) {
        return;
    }
    let is_about_client = command.is_some_and(|command| {
        let row = ctx.commands.row(command);
        let top = row.container.map_or(row, |id| ctx.commands.row(id));
        top.spec.traits.intersects(Traits::KEEPS_CACHING_CHOICE)
    });
    if let Some(client) = ctx.server.tracking.get_mut(ctx.conn) {
        client.begin_request(is_about_client);
    }
}

/// Prefetches the entry of the tracking table in which a key of this command will be remembered.
#[inline]
pub(crate) fn prefetch_read_key(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    let first_key = usize::from(ctx.commands.row(command).first_key);
    if first_key > 0
        && let Some(arg) = args.try_get(first_key)
    {
        let key = ctx.key(arg);
        ctx.server.tracking.read_keys.prefetch(ctx.db, &key);
    }
}

/// Remembers the keys of a command that has just run, if the client may cache their values. Call
/// this before another command can change them.
pub(crate) fn note_read_keys(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    let client = ctx.server.tracking.get_mut(ctx.conn);
    let Some(client) = client.filter(|client| client.may_cache()) else {
        return;
    };
    let no_loop = client.options.no_loop;
    let is_reading = client.is_reading();

    if !client.uncacheable.is_empty() {
        let names = std::mem::take(&mut client.uncacheable);
        let db = ctx.db;
        let keys: Vec<_> = names.iter().map(|name| ChangedKey { db, name }).collect();
        invalidate_keys(ctx, &[ctx.conn], &keys);
    }

    let row = ctx.commands.row(command);
    if row.flags.intersects(Flags::SKIP_MONITOR) {
        // The command ran a script. The keys were already tracked for each command that the script called.
        return;
    }

    let only_reads = row.flags.intersects(Flags::READONLY);
    // With NOLOOP, a client may also cache the keys that it has written itself.
    let caches_all_keys = only_reads || (no_loop && row.flags.intersects(Flags::WRITE));
    if !caches_all_keys && !row.spec.traits.intersects(Traits::MAY_ONLY_READ) {
        return;
    }

    // The index of the command's single key; 0 unless it has exactly one at a fixed position.
    if row.only_key > 0 {
        if is_reading {
            note_read_key(ctx, args.get(usize::from(row.only_key)));
        }
        return;
    }

    let reads_others = reads_unnamed_keys(row.spec, args);
    if !is_reading && !reads_others {
        return;
    }
    for key_arg in keys_of(row.spec, args).unwrap_or_default() {
        let shows_data = key_arg.flags.intersects(KeyFlags::ACCESS);
        if !(caches_all_keys || shows_data) || key_arg.flags.intersects(KeyFlags::NOT_KEY) {
            continue;
        }
        let name = args.get(key_arg.index);
        if reads_others {
            // The reply depends on untracked keys (SORT with BY or GET): invalidate it at once, so it is not cached.
            let key = ChangedKey { db: ctx.db, name };
            invalidate_keys(ctx, &[ctx.conn], &[key]);
        } else {
            note_read_key(ctx, name);
        }
    }
}

fn note_read_key(ctx: &mut ServerCtx<'_>, arg: &[u8]) {
    let key = ctx.key(arg);
    let conn = ctx.conn;
    let db = ctx.db;
    ctx.server.tracking.note_read(conn, db, &key);
    // Remove up to two keys for the one added, so that the table shrinks after `tracking-table-max-keys` was
    // lowered.
    limit_read_keys(ctx, 2);
}

/// Removes up to `most` random keys from the tracking table while it is too large. Clients get an invalidation message
/// for each.
pub(crate) fn limit_read_keys(ctx: &mut ServerCtx<'_>, most: usize) {
    for _ in 0..most {
        if !is_table_too_large(ctx) {
            return;
        }
        let tracking = &*ctx.server.tracking;
        let random = ctx.rng.bits();
        if let Some((db, key)) = tracking.read_keys.sample(random) {
            tell_readers(ctx, db, &key, None);
        }
    }
}

/// Whether the tracking table exceeds `tracking-table-max-keys`, or its share of `maxmemory`. Reads are never refused for
/// lack of memory, so without that share a client could fill the server by reading long names of missing keys.
fn is_table_too_large(ctx: &ServerCtx<'_>) -> bool {
    const MAXMEMORY_SHARE: u64 = 4;
    const BYTES_MIN: u64 = 1 << 20;

    let table = &ctx.server.tracking.read_keys;
    let keys_max = ctx.config.limits.tracking_table_max_keys;
    if keys_max > 0 && table.len() as u64 > keys_max {
        return true;
    }

    let maxmemory = ctx.config.memory.maxmemory.bytes;
    maxmemory > 0 && table.needed_bytes() as u64 > (maxmemory / MAXMEMORY_SHARE).max(BYTES_MIN)
}

/// Sends an invalidation message to the clients that may have cached `key`. `by` is the client that has changed it,
/// or `None` if the key has expired or was evicted.
pub(crate) fn announce_change(
    ctx: &mut ServerCtx<'_>,
    db: DbIndex,
    key: &[u8],
    by: Option<ConnId>,
) {
    // Nothing to send if no client uses tracking, or during loading: all caches were invalidated before it began.
    if !ctx.server.tracking.is_on() || ctx.conn == LOADER {
        return;
    }
    ctx.server.tracking.broadcasts.note(db, key, by);
    if ctx.server.tracking.broadcasts.has_changes() {
        ctx.keyspace.collect_until_end_of_iteration(true);
    }
    tell_readers(ctx, db, key, by);
}

fn tell_readers(ctx: &mut ServerCtx<'_>, db: DbIndex, name: &[u8], by: Option<ConnId>) {
    let hashed = ctx.keyspace.key(name);
    let readers = ctx.server.tracking.take_readers(db, &hashed, by);
    if !readers.is_empty() {
        invalidate_keys(ctx, &readers, &[ChangedKey { db, name }]);
    }
}

/// Tells the clients that may have cached keys of these databases that all keys there have changed.
pub(crate) fn announce_replaced(ctx: &mut ServerCtx<'_>, dbs: &[DbIndex]) {
    let readers = ctx.server.tracking.take_readers_of_dbs(dbs);
    invalidate_all_keys(ctx, &readers);
}

/// Ends tracking for a disconnected client. Its keys are no longer invalidated, so its REDIRECT connection is told
/// to empty the cache.
pub(crate) fn forget_caching_client(ctx: &mut ServerCtx<'_>, conn: ConnId) {
    if ctx
        .server
        .tracking
        .get(conn)
        .is_some_and(|client| client.has_cached_keys())
    {
        invalidate_all_keys(ctx, &[conn]);
    }
    stop_tracking(ctx, conn);
}

/// Tells the clients in broadcast mode which keys have changed in this iteration.
pub(crate) fn send_broadcasts(ctx: &mut ServerCtx<'_>) {
    for Broadcast { clients, changed } in ctx.server.tracking.broadcasts.take() {
        // Most clients get the same message. Those with ACL rules, and those that use NOLOOP and have
        // changed one of the keys themselves, get a filtered list.
        let mut unfiltered = Vec::new();
        let mut filtered = Vec::new();
        for client in clients {
            let caching = ctx.server.tracking.get(client);
            let has_no_loop = caching.is_some_and(|caching| caching.options.no_loop);
            // The writer whose changes this client does not want to hear of.
            let ignored_writer = has_no_loop.then_some(Writer::One(client));
            let mut writers = changed.values().flat_map(BTreeMap::values);
            let has_own_changes = has_no_loop && writers.any(|by| *by == Writer::One(client));
            let has_rules = ctx
                .server
                .clients
                .has_flag(client, SessionFlags::RESTRICTED);
            if has_own_changes || has_rules {
                filtered.push((client, ignored_writer));
            } else {
                unfiltered.push(client);
            }
        }

        let keys = list_changed(&changed, |_, _| true);
        invalidate_keys(ctx, &unfiltered, &keys);
        for (client, ignored_writer) in filtered {
            let session = ctx.server.clients.session(client);
            let keys = list_changed(&changed, |key, by| {
                Some(by) != ignored_writer
                    && session.is_some_and(|session| session.may_read(key.db, key.name))
            });
            if !keys.is_empty() {
                invalidate_keys(ctx, &[client], &keys);
            }
        }
    }

    // All collected invalidations are sent, so the keyspace need not ask for another call.
    ctx.keyspace.collect_until_end_of_iteration(false);
}

/// Whether the ACL rules allow a client to learn the names of these keys.
fn may_be_told(ctx: &ServerCtx<'_>, conn: ConnId, keys: &[ChangedKey<'_>]) -> bool {
    let session = ctx.server.clients.session(conn);
    let may_read =
        |key: &ChangedKey<'_>| session.is_some_and(|session| session.may_read(key.db, key.name));
    !ctx.server.clients.has_flag(conn, SessionFlags::RESTRICTED) || keys.iter().all(may_read)
}

fn invalidate_keys(ctx: &mut ServerCtx<'_>, clients: &[ConnId], keys: &[ChangedKey<'_>]) {
    send_invalidation(ctx, clients, Some(keys));
}

fn invalidate_all_keys(ctx: &mut ServerCtx<'_>, clients: &[ConnId]) {
    send_invalidation(ctx, clients, None);
}

/// Sends `clients` an invalidation message for `keys`; `None` invalidates all keys.
fn send_invalidation(ctx: &mut ServerCtx<'_>, clients: &[ConnId], keys: Option<&[ChangedKey<'_>]>) {
    // Encode each of the two messages once: the one with the key names, and the one for all keys.
    let mut named = EncodedMessage::default();
    let mut unnamed = EncodedMessage::default();
    for client in clients {
        let Some(Receiver {
            conn: receiver,
            is_redirected,
        }) = receiver_for(ctx, *client)
        else {
            continue;
        };
        let Some(conn) = ctx.server.clients.get(receiver) else {
            continue;
        };

        let protocol = conn.session().protocol();
        let is_subscribed = conn.session().has(SessionFlags::PUBSUB);
        // In RESP2, only a subscribed connection can distinguish an invalidation message from a reply.
        if protocol != Protocol::Resp3 && !(is_redirected && is_subscribed) {
            continue;
        }

        // A client that may not learn the names is told to drop all keys.
        let keys = keys.filter(|keys| {
            may_be_told(ctx, receiver, keys) && (!is_redirected || may_be_told(ctx, *client, keys))
        });
        let encoded = match keys {
            Some(_) => &mut named,
            None => &mut unnamed,
        };
        let message = encoded.in_protocol(protocol, &|reply| write_message(reply, keys));
        send_message(ctx, receiver, message);
    }
}

/// Finds the receiver of a client's invalidation messages. If that connection is closed, tells the
/// client so and returns `None`.
fn receiver_for(ctx: &mut ServerCtx<'_>, client: ConnId) -> Option<Receiver> {
    let Some(redirect) = ctx.server.tracking.get(client)?.options.redirect else {
        return Some(Receiver {
            conn: client,
            is_redirected: false,
        });
    };

    if let Some(conn) = ctx.server.clients.find(redirect)
        && !ctx.server.clients.is_closing(conn)
    {
        return Some(Receiver {
            conn,
            is_redirected: true,
        });
    }

    let session = ctx.server.clients.session_mut(client)?;
    session.set_flags(SessionFlags::TRACKING_REDIRECT_LOST);
    let protocol = session.protocol();
    if protocol == Protocol::Resp3 {
        let mut encoded = EncodedMessage::default();
        let message = encoded.in_protocol(protocol, &|reply| {
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(i64::try_from(redirect).unwrap_or(i64::MAX));
        });
        send_message(ctx, client, message);
    }
    None
}

/// The names of the changed keys for which `is_wanted` returns true. Each name appears once, because caches do not
/// distinguish databases.
fn list_changed(
    changed: &ChangedKeys,
    is_wanted: impl Fn(ChangedKey<'_>, Writer) -> bool,
) -> Vec<ChangedKey<'_>> {
    let mut wanted = Vec::new();
    for (db, keys) in changed {
        let keys = keys
            .iter()
            .map(|(name, by)| (ChangedKey { db: *db, name }, *by));
        let keys = keys.filter(|(key, by)| is_wanted(*key, *by));
        wanted.extend(keys.map(|(key, _)| key));
    }
    wanted.sort_by(|one, other| one.name.cmp(other.name));
    wanted.dedup_by(|one, other| one.name == other.name);
    wanted
}

/// Writes an invalidation message for `keys`; `None` invalidates all keys.
fn write_message(reply: &mut Reply<'_>, keys: Option<&[ChangedKey<'_>]>) {
    match reply.protocol {
        Protocol::Resp3 => {
            reply.push(2);
            reply.bulk(b"invalidate");
        }
        Protocol::Resp2 => {
            reply.push(3);
            reply.bulk(b"message");
            reply.bulk(CHANNEL.as_bytes());
        }
    }

    let Some(keys) = keys else {
        reply.null();
        return;
    };
    reply.array(keys.len());
    for key in keys {
        reply.bulk(key.name);
    }
}

/// Whether a command reads keys that the request does not list: those that SORT finds through BY and GET.
fn reads_unnamed_keys(spec: &CommandInfo, args: &Args<'_>) -> bool {
    let is_pattern = |arg: &[u8]| is(arg, "by") || is(arg, "get");
    let mut keys = spec.keys.iter();
    keys.any(|keys| keys.find == Find::Unknown) && args.iter_from(2).any(is_pattern)
}

/// Shrinks the tracking table a little, after a limit was lowered or clients have gone.
pub(crate) fn on_cron(server: &mut ServerState) {
    const FORGOTTEN_PER_CYCLE: usize = 4096;
    const BUCKETS_PER_CYCLE: usize = 256;

    if !server.tracking.is_on() {
        return;
    }
    limit_read_keys(&mut server.ctx(), FORGOTTEN_PER_CYCLE);

    for (db, name) in server.tracking.find_abandoned_keys(BUCKETS_PER_CYCLE) {
        let key = server.keyspace.key(&name);
        server.tracking.read_keys.take(db, &key, None);
    }
}

/// Ends client-side caching for a connection, which may be closed already.
pub(crate) fn stop_tracking(ctx: &mut ServerCtx<'_>, conn: ConnId) {
    if ctx.server.tracking.get(conn).is_none() {
        return;
    }
    ctx.server.tracking.stop(conn);
    if let Some(session) = ctx.server.clients.session_mut(conn) {
        session.stop_tracking();
    }
    ctx.server.clients.update_memory(conn);
    update_tracking(ctx);
}

/// Makes the databases record changed keys if any client uses CLIENT TRACKING, and stops the recording if none does.
pub(super) fn update_tracking(ctx: &mut ServerCtx<'_>) {
    let has_cached_keys = ctx.server.tracking.is_on();
    ctx.keyspace.note_all_changes(has_cached_keys);
    ctx.keyspace.records_removed = has_cached_keys || ctx.propagation.is_recording();
}
