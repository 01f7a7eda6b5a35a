//! Helpers for the commands of count-min, top-k and t-digest, which a client must create before it adds to them.

use dovetail_base::number::parse_i64;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_dataset::keyspace::{ExpireTime, Key};
use dovetail_dataset::value::module::{boxed, boxed_mut};
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::ModuleValue;

/// The maximum number of rows that a client can ask for. Each item is hashed once for each row, so with millions of
/// rows one short request would block the server for hours. CMS.INITBYPROB never needs more than 1,075.
const DEPTH_MAX: u64 = 2048;

/// A sketch whose commands fail if its key does not exist.
pub(crate) trait Reserved: ModuleValue {
    /// The error for a key that does not exist.
    const MISSING: CmdError;
}

/// Calls `answer` to reply from the sketch at argument 1.
pub(crate) fn read<T: Reserved>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    answer: &dyn Fn(&T, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
        notify_key_miss(ctx, &key);
        return Err(T::MISSING);
    };
    let sketch = boxed(entry).ok_or(CmdError::WrongType)?;
    answer(sketch, &mut ctx.reply)
}

/// Calls `change` to change the sketch at argument 1 and to reply. `change` returns whether the sketch has changed; if
/// so, clients get the keyspace notification `event`.
pub(crate) fn edit<T: Reserved>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    event: &'static str,
    change: impl FnOnce(&mut T, &mut Reply<'_>) -> Result<bool, CmdError>,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let mut entry = ctx.keyspace.db(ctx.db).edit(&key).ok_or(T::MISSING)?;
    let sketch = boxed_mut(&mut entry).ok_or(CmdError::WrongType)?;
    if change(sketch, &mut ctx.reply)? {
        module::changed(ctx, &key, event);
    }
    Ok(())
}

/// Returns the sketch at `key`, or `None` if the key does not exist. The lookup counts as neither hit nor miss.
pub(crate) fn peek<'c, T: Reserved>(
    ctx: &'c Ctx<'_>,
    key: &Key<'_>,
) -> Result<Option<&'c T>, CmdError> {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    entry
        .map(|entry| boxed(entry).ok_or(CmdError::WrongType))
        .transpose()
}

/// Returns the sketch at the key `name`, for a source of a MERGE command. The lookup counts as a hit or a miss.
pub(crate) fn source<'c, T: Reserved>(
    ctx: &'c mut Ctx<'_>,
    name: &[u8],
) -> Result<&'c T, CmdError> {
    let key = ctx.key(name);
    if ctx.keyspace.peek_db(ctx.db).read(&key).is_none() {
        notify_key_miss(ctx, &key);
    }
    peek(ctx, &key)?.ok_or(T::MISSING)
}

/// Returns the key at argument 1 for a new sketch, or the error `exists` if the key holds a value of any type.
pub(crate) fn free_key<'k>(
    ctx: &Ctx<'_>,
    args: &Args<'k>,
    exists: CmdError,
) -> Result<Key<'k>, CmdError> {
    let key = ctx.key(args.get(1));
    match ctx.keyspace.peek_db(ctx.db).peek(&key) {
        Some(_) => Err(exists),
        None => Ok(key),
    }
}

/// Stores `sketch` at `key`, without an expire time, adds the keyspace notification `event`, and replies OK.
pub(crate) fn store(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    sketch: Box<dyn ModuleValue>,
    event: &'static str,
) {
    crate::put(ctx, key, sketch, ExpireTime::Clear, event);
    ctx.reply.ok();
}

/// Parses `arg` as an integer above 0. Anything else gives the error text `invalid`.
pub(crate) fn positive(arg: &[u8], invalid: &'static str) -> Result<u64, CmdError> {
    let number = parse_i64(arg).filter(|number| *number > 0);
    Ok(number.ok_or(CmdError::fixed(invalid))?.cast_unsigned())
}

/// Parses `arg` as the number of rows of a table, like [`positive`]. Clients get at most [`DEPTH_MAX`] rows; the AOF
/// and the primary get any number.
pub(crate) fn depth(ctx: &Ctx<'_>, arg: &[u8], invalid: &'static str) -> Result<u64, CmdError> {
    let depth = positive(arg, invalid)?;
    if depth > DEPTH_MAX && !ctx.replays_records() {
        return Err(CmdError::text(format!(
            "{invalid}, the maximum is {DEPTH_MAX}"
        )));
    }
    Ok(depth)
}
