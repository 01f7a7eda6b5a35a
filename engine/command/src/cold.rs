//! How a handler reads values that may be cold: those of keys that its key specification does not name.
//!
//! The dispatcher fetches the values of all named keys before the handler runs, so most handlers do not need this module.

use super::module::may_suspend;
use super::{CmdError, Ctx, Wait, Waiting};
use dovetail_dataset::keyspace::cold::{ReadBatch, Share, Spilled, TieredKeyspace};
use dovetail_dataset::keyspace::{Entry, Key, Keyspace};
use dovetail_seam::cold::{ColdError, Handle, Refusal};
use std::rc::Rc;

/// Messages show at most this many bytes of a key.
const KEY_SHOWN_MAX: usize = 128;
/// A request does not wait in [`await_values`] if it has waited for cold values this many times already.
const WAITS_MAX: u8 = 4;
/// One call of [`await_values`] fetches at most this many values.
const READS_MAX: usize = 16_384;

/// The error for a command that needs the value of `key`, which cannot be read.
#[must_use]
pub fn unreadable(key: &[u8], error: &ColdError) -> CmdError {
    let key = key[..key.len().min(KEY_SHOWN_MAX)].escape_ascii();
    CmdError::text(format!(
        "IOERR the value of the key '{key}' cannot be read from disk: {error}"
    ))
}

/// Calls `with` with the value of `entry`. A cold value is read while all clients wait, and stays cold: a command can
/// look at any number of values in this way without needing memory for them.
///
/// # Errors
/// When the value is cold and cannot be read.
pub fn with_value<R>(
    keyspace: &Keyspace,
    entry: Entry<'_>,
    with: impl FnOnce(Entry<'_>) -> R,
) -> Result<R, CmdError> {
    match keyspace.tier() {
        Some(tier) => tier
            .with_value(entry, with)
            .map_err(|error| unreadable(entry.key(), &error)),
        None => Ok(with(entry)),
    }
}

/// Like [`with_value`], for a handler that looks at no element but these `fields` of a hash. Only their pages are read.
///
/// # Errors
/// When the value is cold and cannot be read.
pub fn with_fields<R>(
    keyspace: &Keyspace,
    entry: Entry<'_>,
    fields: &[impl AsRef<[u8]>],
    with: impl FnOnce(Entry<'_>) -> R,
) -> Result<R, CmdError> {
    match keyspace.tier() {
        Some(tier) => tier
            .with_fields(entry, fields, with)
            .map_err(|error| unreadable(entry.key(), &error)),
        None => Ok(with(entry)),
    }
}

/// Makes the value of the key `name` hot if it is cold. All clients wait for the disk.
///
/// # Errors
/// When the value cannot be read.
pub fn make_hot(ctx: &mut Ctx<'_>, name: &[u8]) -> Result<(), CmdError> {
    let key = ctx.keyspace.key(name);
    let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace) else {
        return Ok(());
    };
    let fetched = tiering.fetch_now(ctx.db, &key);
    fetched.map_err(|error| unreadable(name, &error))
}

/// Fetches the cold values of the keys `names` in the background, so that other clients need not
/// wait for the disk.
///
/// After `Ok`, some values may still be cold, because the command cannot wait or there are too
/// many: read them with [`with_value`].
///
/// # Errors
/// [`Waiting`] while values are being read. The request then runs again from its start, so call
/// this before any change.
pub fn await_values(
    ctx: &mut Ctx<'_>,
    names: impl Iterator<Item = Vec<u8>>,
) -> Result<(), Waiting> {
    let Some(tier) = ctx.keyspace.tier().map(Rc::clone) else {
        return Ok(());
    };
    if !may_await(ctx) {
        return Ok(());
    }

    let db = ctx.keyspace.peek_db(ctx.db);
    let handles = names.filter_map(|name| db.cold_handle(&ctx.keyspace.key(&name)));
    // Start reads until `share`, a limit on how much one request may fetch, is used up. The request
    // then waits for the last of them.
    let mut share = Share::default();
    let mut last = None;
    let mut has_started = false;
    for handle in handles.take(READS_MAX) {
        if !share.try_add(&tier, handle) {
            break;
        }
        has_started |= tier.start_fetch(ctx.db, handle);
        last = Some(handle);
    }

    match last {
        Some(handle) => Err(await_read(ctx, handle, has_started)),
        None => Ok(()),
    }
}

/// Like [`await_values`], for the reads of `batch`.
///
/// # Errors
/// [`Waiting`] while one of the reads is running, unless the command cannot wait.
pub fn await_batch(ctx: &mut Ctx<'_>, batch: &ReadBatch) -> Result<(), Waiting> {
    match batch.awaited() {
        Some(handle) if may_suspend(ctx) => Err(await_read(ctx, handle, false)),
        _ => Ok(()),
    }
}

/// Whether the running request may wait for the store once more.
pub(crate) fn may_await(ctx: &mut Ctx<'_>) -> bool {
    !ctx.replays_records() && ctx.may_block() && ctx.server.cold_waits(ctx.conn) < WAITS_MAX
}

/// Makes the request run again when the running read of `handle` has ended. `counts` says whether the wait counts towards the limit.
pub(crate) fn await_read(ctx: &mut Ctx<'_>, handle: Handle, counts: bool) -> Waiting {
    if let Some(tier) = ctx.keyspace.tier() {
        tier.wait_for(handle, ctx.conn);
    }
    ctx.server.note_cold_wait(ctx.conn, counts, ctx.now);
    ctx.server.wait(Wait::Store)
}

/// Spills the value of `key` if memory is over `maxmemory`. For a command that creates any number of keys. If the disk is
/// behind, all clients wait for it.
pub fn spill_if_full(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    while let Some(tier) = ctx.keyspace.tier().map(Rc::clone)
        && ctx.excess_memory() > 0
        && let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace)
        && tiering.spill_key(ctx.db, key) == Spilled::Refused(Refusal::Busy)
        && tier.wait_until_ready()
    {}
}
