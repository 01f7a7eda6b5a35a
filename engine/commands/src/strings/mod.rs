//! Strings: GET, GETDEL and GETEX, and code that all string commands share.
//!
//! Not here: SET and its variants (`set`); several keys at once (`many`); counters (`counters`), and those with
//! bounds (`increx`); APPEND and ranges (`edit`); LCS (`lcs`); digests and conditions on the old string (`compare`).

pub(crate) mod compare;
pub(crate) mod counters;
pub(crate) mod edit;
pub(crate) mod increx;
pub(crate) mod lcs;
pub(crate) mod many;
mod options;
pub(crate) mod set;

use dovetail_base::number::Digits;
use dovetail_command::collections::{notify_key_miss, notify_write, remove_key};
use dovetail_command::expire::{add_jitter, expire_time};
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{CHANGE, FAST_READ, FAST_WRITE, READ, TAKE};
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::keyspace::{Db, Entry, EventClasses, ExpireTime, Key, Stored};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::string::{
    StringRef, TAG_STRING, TAG_STRING_EDITED, body_of, body_of_shared, short_body_of,
};
use dovetail_memory::Body;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use options::{Accepts, SetOptions, Timing};

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::String, since, "O(1)")
}

pub(crate) const SPECS: &[Spec] = &[
    row("get", 2, "1.0.0", FAST_READ, get)
        .pages(pages_of_get)
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns the string at a key."),
    row("getdel", 2, "6.2.0", FAST_WRITE, getdel)
        .pages(pages_of_get)
        .keys(&[Keys::first(TAKE)])
        .doc("key", "Returns the string at a key and removes the key."),
    row("getex", -2, "6.2.0", FAST_WRITE, getex)
        .traits(Traits::MAY_ONLY_READ)
        .keys(&[Keys::first(CHANGE).note("RW and UPDATE because the deadline may change")])
        .doc(
            "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | PERSIST]",
            "Returns the string at a key, and sets or removes its expire time.",
        ),
];

fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    reply_read(ctx, args, &key)?;
    Ok(())
}

/// Effects: the key is removed; notifies `del`.
fn getdel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    if reply_read(ctx, args, &key)? {
        let is_lazy = ctx.config.memory.lazyfree_lazy_user_del;
        delete(ctx, &key, is_lazy);
    }
    Ok(())
}

/// `GETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time | PERSIST]`. Replies: the
/// value.
/// Effects: the expire time changes; one in the past removes the key. Notifies `expire`, `persist` or
/// `del`. Errors: an invalid expire time is only an error if the key exists.
fn getex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = SetOptions::read(ctx, args, 2, Accepts::Persist)?;
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
        reply_missing(ctx, &key);
        return Ok(());
    };

    let text = text_of(entry)?;
    let had_ttl = entry.expire_time().is_some();
    let wanted = match options.timing {
        Timing::Set(unit, arg) => Some(expire_time(ctx, arg, unit)?),
        _ => None,
    };

    reply_text(&mut ctx.reply, entry, &text);
    match (wanted, options.timing) {
        (Some(unix_ms), _) if ctx.keyspace.is_past(unix_ms) => {
            let is_lazy = ctx.config.memory.lazyfree_lazy_expire;
            delete(ctx, &key, is_lazy);
        }
        (Some(unix_ms), Timing::Set(unit, _)) => {
            let unix_ms = add_jitter(ctx, unix_ms, unit);
            let is_set = ctx.keyspace.db(ctx.db).set_expire_time(&key, Some(unix_ms));
            debug_assert!(
                is_set,
                "replicas would set an expire time that is not set here"
            );
            ctx.notify(EventClasses::GENERIC, "expire", key.bytes);
            ctx.propagate_as(&[b"PEXPIREAT", key.bytes, Digits::of_u64(unix_ms).as_bytes()]);
        }
        (None, Timing::Persist) if had_ttl => {
            let is_removed = ctx.keyspace.db(ctx.db).set_expire_time(&key, None);
            debug_assert!(is_removed, "replicas would keep a key that expires here");
            ctx.notify(EventClasses::GENERIC, "persist", key.bytes);
            ctx.propagate_as(&[b"PERSIST", key.bytes]);
        }
        _ => {}
    }
    Ok(())
}

/// Replies with the string at `key`, or null. Returns whether the key exists.
#[inline(always)]
fn reply_read(ctx: &mut Ctx<'_>, args: &Args<'_>, key: &Key<'_>) -> Result<bool, CmdError> {
    match ctx.keyspace.peek_db(ctx.db).read_inline(key) {
        None => {
            reply_missing(ctx, key);
            Ok(false)
        }
        Some(entry) => {
            // An ordinary string skips `StringRef`, whose destructor would cost each GET a few instructions.
            match entry.body() {
                Body::Bytes(text) if entry.tag() <= TAG_STRING_EDITED => ctx.reply.bulk(text),
                Body::Int(number) => ctx.reply.bulk(Digits::of(number).as_bytes()),
                Body::Object(Value::String(text)) => {
                    ctx.reply
                        .bulk_shared_with_capacity(text, text.shared_capacity());
                }
                Body::Object(Value::PagedString(_)) => reply_paged(ctx, args)?,
                Body::Bytes(_) | Body::Object(_) => reply_compressed(&mut ctx.reply, entry)?,
            }
            Ok(true)
        }
    }
}

/// The plan of GET, GETDEL and GETSET, which stream a string with many cold pages.
fn pages_of_get(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if matches!(value, Value::PagedString(_)) {
        page_in_if_few(from, |from| value.page_in(from));
    }
}

/// Replies with the paged string at argument 1.
#[cold]
#[inline(never)]
fn reply_paged(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if paged::reply_bytes(ctx, args, &|len| 0..len)? == Replied::Yes {
        return Ok(());
    }
    let key = ctx.key(args.get(1));
    match ctx.keyspace.peek_db(ctx.db).peek(&key) {
        Some(entry) => reply_text(&mut ctx.reply, entry, &text_of(entry)?),
        None => ctx.reply.null(),
    }
    Ok(())
}

/// Replies with the compressed string in `entry`. Fails if it holds another type.
#[cold]
#[inline(never)]
fn reply_compressed(reply: &mut Reply<'_>, entry: Entry<'_>) -> Outcome {
    reply_text(reply, entry, &text_of(entry)?);
    Ok(())
}

/// Replies null for a key that does not exist.
#[inline]
fn reply_missing(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    ctx.reply.null();
    notify_key_miss(ctx, key);
}

/// Writes `text`, the string in `entry`, to the reply. A large one is shared, not copied, unless it is compressed.
#[inline]
fn reply_text(reply: &mut Reply<'_>, entry: Entry<'_>, text: &StringRef<'_>) {
    match text {
        StringRef::Shared(_) if let Body::Object(Value::String(text)) = entry.body() => {
            reply.bulk_shared_with_capacity(text, text.shared_capacity());
        }
        StringRef::Shared(bytes) => reply.bulk_shared(bytes),
        _ => reply.bulk(text.as_bytes()),
    }
}

/// Removes an existing key, and propagates that as UNLINK if `is_lazy`, else as DEL.
fn delete(ctx: &mut Ctx<'_>, key: &Key<'_>, is_lazy: bool) {
    remove_key(ctx, key);
    ctx.propagate_removal(key.bytes, is_lazy);
}

/// Replaces a write whose expire time has already passed: nothing is stored, and the old value is removed.
#[cold]
fn expire_at_once(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    ctx.keyspace.stats.expired += 1;
    if ctx.keyspace.peek_db(ctx.db).peek(key).is_some() {
        let is_lazy = ctx.config.memory.lazyfree_lazy_expire;
        delete(ctx, key, is_lazy);
    }
}

/// Stores argument `index` of the request as the string at `key`.
#[inline(always)]
fn put_arg(
    db: &mut Db,
    key: &Key<'_>,
    args: &Args<'_>,
    index: usize,
    expire_time: ExpireTime,
) -> Stored {
    let text = args.get(index);
    if db.is_short_string(text.len()) {
        db.put(key, TAG_STRING, short_body_of(text), expire_time)
    } else {
        put_long_arg(db, key, args, index, expire_time)
    }
}

/// Like [`put_arg`], for a string that may be compressed or get an allocation of its own.
#[inline(never)]
fn put_long_arg(
    db: &mut Db,
    key: &Key<'_>,
    args: &Args<'_>,
    index: usize,
    expire_time: ExpireTime,
) -> Stored {
    let body = if args.is_large(index) {
        body_of_shared(args.keep(index))
    } else {
        body_of(args.get(index))
    };
    db.import(key, TAG_STRING, body, expire_time)
}

/// Stores argument `index` as the string at `key`, and adds the notifications.
#[inline]
fn store(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    args: &Args<'_>,
    index: usize,
    expire_time: ExpireTime,
) -> Stored {
    let stored = put_arg(ctx.keyspace.db(ctx.db), key, args, index, expire_time);

    if !ctx.keyspace.notifies().is_empty() {
        notify_write(ctx, key, stored, EventClasses::STRING, "set");
        if matches!(expire_time, ExpireTime::At(_)) {
            ctx.notify(EventClasses::GENERIC, "expire", key.bytes);
        }
    }
    stored
}

/// Propagates a plain SET with the result: replicas must not check the conditions again.
fn propagate_set(ctx: &mut Ctx<'_>, key: &[u8], value: &[u8], expire_time: ExpireTime) {
    if ctx.propagation.is_recording() {
        with_plain_set(key, value, expire_time, |argv| {
            ctx.propagation.replace_with(argv)
        });
    }
}

/// Like [`propagate_set`], for the first key of the running command, and its argument with the index `value`.
fn propagate_set_of(ctx: &mut Ctx<'_>, args: &Args<'_>, value: usize, expire_time: ExpireTime) {
    if ctx.propagation.is_recording() {
        with_plain_set(args.get(1), args.get(value), expire_time, |argv| {
            ctx.propagation.replace_keeping(argv, 2, value);
        });
    }
}

fn with_plain_set(key: &[u8], value: &[u8], expire_time: ExpireTime, take: impl FnOnce(&[&[u8]])) {
    match expire_time {
        ExpireTime::Clear => take(&[b"SET", key, value]),
        ExpireTime::Keep => take(&[b"SET", key, value, b"KEEPTTL"]),
        ExpireTime::At(at) => take(&[b"SET", key, value, b"PXAT", Digits::of_u64(at).as_bytes()]),
    }
}
