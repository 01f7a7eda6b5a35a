//! How a handler works on a collection with cold pages, if the row of its command cannot name the pages (`Spec::pages`).
//!
//! | the handler | calls |
//! | --- | --- |
//! | replies with many elements, or with a long string | [`reply_elements`], [`reply_bytes`] |
//! | has another reply that can be larger than memory | [`StreamedReply`] |
//! | copies or freezes the whole value | [`page_out_first`] |
//! | needs random elements | [`draw`] |
//! | learns which pages it needs as it goes | [`await_pages`], [`await_pages_of`] |
//! | goes through the pages itself | [`pause`] |
//!
//! Each of them may end the handler with [`Waiting`]. The request then runs again from its start,
//! so call them before any change. A command that cannot wait, as in a transaction, reads its pages
//! while all clients wait. On a server without tiering, a call costs one inlined check.
//!
//! Invariant: a handler can rely on the pages that its `Spec` declares, and panics if it touches any other cold page. A
//! handler that needs many pages, or cannot list them in advance, uses this module.

mod parts;
mod streamed;

pub use streamed::{ReplyPart, ReplyProgress, StreamedReply};

use crate::cold::{await_read, may_await, unreadable};
use crate::module::{keep, may_suspend, resume, suspend};
use crate::{CmdError, Ctx, Outcome, Waiting};
use dovetail_base::Micros;
use dovetail_dataset::keyspace::cold::{
    ElementSource, FrozenBytes, FrozenElements, PageFetch, Pause, ReadMode, TieredKeyspace,
    paged_value,
};
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_dataset::value::draw::Draw;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::string::as_paged;
use dovetail_dataset::value::{Kind, Value, kind_of, object_in_memory};
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use std::any::Any;
use std::ops::Range;

/// The error for a reply that cannot be built in memory.
const REPLY_TOO_LARGE: CmdError = CmdError::fixed(
    "OOM the reply needs more than 'maxmemory' or the client's output buffer. Use a range, a count or a cursor",
);

/// The error for a command whose cold pages have so many `bytes` that they do not fit into memory.
#[must_use]
pub fn too_many_pages(bytes: u64) -> CmdError {
    CmdError::text(format!(
        "OOM this command needs {} MB of cold pages at once, which is more than 'maxmemory'. Use a range, a count or a cursor",
        bytes >> 20
    ))
}

/// Whether a function has answered the request, or has left that to the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "after `Yes`, the handler would write a second reply"]
pub enum Replied {
    /// The whole reply is written, or will be streamed.
    Yes,
    /// The key has another type, or the reply needs no cold pages.
    No,
}

/// The value of `key` if it has cold pages. That does not count as an access.
#[must_use]
pub fn value_of<'c>(ctx: &'c Ctx<'_>, key: &Key<'_>) -> Option<&'c Value> {
    paged_value(ctx.keyspace.peek_db(ctx.db).peek(key)?)
}

/// Ends a slice. In its next run, the handler gets `progress` from [`resume`].
pub fn pause<T: Any>(ctx: &mut Ctx<'_>, pause: Pause, progress: T) -> Waiting {
    match pause {
        Pause::Turn => suspend(ctx, progress),
        Pause::Read(handle) => {
            let waiting = await_read(ctx, handle, false);
            keep(ctx, progress);
            waiting
        }
    }
}

/// Whether the running command may show a value as it was in an earlier slice. A client that caches keys would get the
/// invalidation first, and then keep the old value.
pub fn may_reply_later(ctx: &mut Ctx<'_>) -> bool {
    may_suspend(ctx) && !ctx.server.is_tracking(ctx.conn)
}

/// Pages in what `plan` asks for in the value of `key`.
///
/// # Errors
/// [`CmdError::Waits`] while the pages are being read. Another error when a page cannot be read, or
/// the pages do not fit into memory.
pub fn await_pages(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    plan: &dyn Fn(&mut Value, &mut dyn PageReader),
) -> Outcome {
    await_pages_of(ctx, &[*key], &|_, value, from| plan(value, from))
}

/// Like [`await_pages`] for several `keys`, whose reads overlap. `plan` also gets the index of the key.
///
/// # Errors
/// Those of [`await_pages`]. The pages of all keys must fit into memory together.
pub fn await_pages_of(
    ctx: &mut Ctx<'_>,
    keys: &[Key<'_>],
    plan: &dyn Fn(usize, &mut Value, &mut dyn PageReader),
) -> Outcome {
    let Some(tier) = ctx.keyspace.tier().cloned() else {
        return Ok(());
    };

    // Also returns the name of the key at which a failure or a limit has ended the attempt.
    let run_plan = |ctx: &mut Ctx<'_>, mode| {
        let mut fetch = PageFetch::new(&tier, mode);
        for (index, key) in keys.iter().enumerate() {
            if let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace)
                && let Some(value) = tiering.paged_value(ctx.db, key)
            {
                plan(index, value, &mut fetch);
            }
            if fetch.is_full() {
                return (fetch, key.bytes);
            }
        }
        (fetch, &[][..])
    };

    // A replayed change was accepted once already, so it cannot be refused here.
    let (measured, _) = run_plan(ctx, ReadMode::Measure);
    let bytes = measured.missing_bytes;
    if tier.ensure_fits(bytes).is_err() && !ctx.replays_records() {
        return Err(too_many_pages(bytes));
    }

    // Read in the background if the request may wait; it then runs again. Otherwise (a replayed
    // change, a client that cannot block, or too many waits) read the pages now, blocking the
    // server.
    if may_await(ctx) {
        let (fetch, _) = run_plan(ctx, ReadMode::Background);
        return match fetch.reads.last() {
            Some(&handle) => Err(await_read(ctx, handle, fetch.has_started).into()),
            None => Ok(()),
        };
    }

    let (fetch, name) = run_plan(ctx, ReadMode::Blocking);
    match fetch.failure {
        Some(error) => Err(unreadable(name, &error)),
        None => Ok(()),
    }
}

/// A value with less memory is copied in about a millisecond.
const COPIED_BYTES_MAX: usize = 512 << 10;
/// Other clients may bring pages back, and the disk may be behind. So paging out ends after this time.
const PAGING_OUT_MAX: Micros = Micros::from_secs(1);

/// The progress of [`page_out_first`].
struct PagingOut {
    /// The index of the key among the arguments.
    key_index: usize,
    until: Micros,
}

/// The progress of a request that is past [`page_out_first`].
struct PagedOut;

/// Whether the running command can end a slice with [`pause`].
pub fn may_pause(ctx: &mut Ctx<'_>) -> bool {
    may_suspend(ctx) && !ctx.server.is_blocked(ctx.conn)
}

/// Whether `selected` of `len` elements are so many that freezing them is worth [`page_out_first`].
#[must_use]
pub const fn is_most_of(selected: usize, len: usize) -> bool {
    selected >= len / 2
}

/// Prepares a copy of the value at argument 1: pages it out if it is large, mostly cold, and
/// `is_wanted` returns true for it. A copy shares the cold pages, but all clients wait while the
/// elements in memory are copied.
///
/// # Errors
/// [`Waiting`] after each slice that was paged out.
#[inline]
pub fn page_out_first(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    is_wanted: impl Fn(&Value) -> bool,
) -> Result<(), Waiting> {
    if ctx.keyspace.tier().is_none() {
        return Ok(());
    }
    page_out_keys(ctx, args, 1..2, &|_, value| is_wanted(value))
}

/// Like [`page_out_first`], for the keys at the indexes `keys`. `is_wanted` also gets the index.
///
/// # Errors
/// [`Waiting`] after each slice that was paged out.
#[cold]
pub fn page_out_keys(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    keys: Range<usize>,
    is_wanted: &dyn Fn(usize, &Value) -> bool,
) -> Result<(), Waiting> {
    let now = ctx.now.monotonic;
    let resumed = resume::<PagingOut>(ctx);

    // Progress of another type means that the handler is past this step.
    let request = ctx.server.request_number(ctx.conn);
    if ctx.server.continuations_mut().has(ctx.conn, request) || !may_pause(ctx) {
        return Ok(());
    }

    let next_key = |ctx: &mut Ctx<'_>, first: usize| {
        (first..keys.end).find(|index| {
            let key = ctx.key(args.get(*index));
            is_worth_paging_out(ctx, &key, &|value| is_wanted(*index, value))
        })
    };
    let progress = match resumed {
        Some(progress) => progress,
        None => match next_key(ctx, keys.start) {
            Some(key_index) => PagingOut {
                key_index,
                until: now.plus(PAGING_OUT_MAX),
            },
            None => return Ok(()),
        },
    };

    if now < progress.until {
        let key = ctx.key(args.get(progress.key_index));
        let tiering = TieredKeyspace::of(ctx.keyspace);
        if tiering.is_some_and(|mut tiering| tiering.spill_slice(ctx.db, &key)) {
            return Err(suspend(ctx, progress));
        }
        if let Some(key_index) = next_key(ctx, progress.key_index + 1) {
            let until = progress.until;
            return Err(suspend(ctx, PagingOut { key_index, until }));
        }
    }

    // The pages that the row of the command has asked for can be cold again, so the request must run once more.
    Err(suspend(ctx, PagedOut))
}

/// Whether the value of `key` is wanted and mostly cold, and its hot part is too large to copy at once.
fn is_worth_paging_out(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    is_wanted: &dyn Fn(&Value) -> bool,
) -> bool {
    let (Some(tier), Some(mut tiering)) = (
        ctx.keyspace.tier().cloned(),
        TieredKeyspace::of(ctx.keyspace),
    ) else {
        return false;
    };
    let value = tiering.paged_value(ctx.db, key);
    let Some(value) = value.filter(|value| is_wanted(value)) else {
        return false;
    };

    let hot_bytes = value.memory();
    let mut cold = PageFetch::new(&tier, ReadMode::Measure);
    value.page_in(&mut cold);
    hot_bytes > COPIED_BYTES_MAX && cold.missing_bytes >= hot_bytes as u64
}

/// Freezes the elements that `select` chooses in the value of `key`, without those that have expired, and counts the access.
/// `None` if the value has no cold pages, or `select` returns `None`.
pub(crate) fn freeze(
    ctx: &Ctx<'_>,
    key: &Key<'_>,
    select: &dyn Fn(&Value) -> Option<FrozenElements>,
) -> Option<FrozenElements> {
    let db = ctx.keyspace.peek_db(ctx.db);
    let value = value_of(ctx, key)?;
    let mut elements = select(value)?;
    if let Value::Hash(table) | Value::Set(table) = value {
        elements.hide(table.due_elements(db.now_ms()));
    }
    db.read(key);
    Some(elements)
}

/// Replies with elements of the key at argument 1 if it has cold pages. The row of the command
/// asks for its pages with `page_in_if_few`.
///
/// `select` returns the elements, or `None` for another type. `write_header` begins the reply for
/// their number, and `write_element` writes each.
///
/// # Errors
/// Those of [`StreamedReply::send`].
#[inline]
pub fn reply_elements(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    select: &dyn Fn(&Value) -> Option<FrozenElements>,
    write_header: &dyn Fn(&mut Reply<'_>, usize),
    write_element: &(impl Fn(&mut Reply<'_>, Element<'_>) + Clone + 'static),
) -> Result<Replied, CmdError> {
    if ctx.keyspace.tier().is_none() {
        return Ok(Replied::No);
    }
    let name = args.get(1);
    match freeze(ctx, &ctx.key(name), select) {
        Some(elements) => stream_elements(ctx, name, elements, write_header, write_element),
        None => Ok(Replied::No),
    }
}

/// Like [`reply_elements`], for elements that are frozen already. Errors name the key `name`.
///
/// # Errors
/// Those of [`StreamedReply::send`].
#[cold]
pub fn stream_elements(
    ctx: &mut Ctx<'_>,
    name: &[u8],
    source: impl ElementSource + 'static,
    write_header: &dyn Fn(&mut Reply<'_>, usize),
    write_element: &(impl Fn(&mut Reply<'_>, Element<'_>) + Clone + 'static),
) -> Result<Replied, CmdError> {
    let Some(tier) = ctx.keyspace.tier() else {
        return Ok(Replied::No);
    };
    let mut reply = StreamedReply::new(tier, ctx.reply.protocol);
    reply.push_text(|reply| write_header(reply, source.left()));
    let elements = parts::Elements {
        source,
        write_element: write_element.clone(),
    };
    reply.push_part(name, elements);
    reply.send(ctx)?;
    Ok(Replied::Yes)
}

/// A longer part of a paged string is streamed even if none of it is cold, because its zeros take no memory.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// Replies with bytes of the string at argument 1, if the string has pages and these bytes are cold or many. `range_of` returns
/// their offsets, given the length of the string. The row of the command asks for their pages with `page_in_if_few`.
///
/// After [`Replied::No`], the bytes are in memory. In neither case has it counted an access.
///
/// # Errors
/// Those of [`page_out_first`] and [`await_pages`].
#[cold]
pub fn reply_bytes(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    range_of: &dyn Fn(usize) -> Range<usize>,
) -> Result<Replied, CmdError> {
    let key = ctx.key(args.get(1));
    if !may_suspend(ctx) {
        // A sparse bitmap can be too long for memory although it has few pages.
        let text = ctx.keyspace.peek_db(ctx.db).peek(&key).and_then(as_paged);
        let bytes = text.map_or(0, |text| range_of(text.len()).len() as u64);
        let tier = ctx.keyspace.tier();
        if tier.is_some_and(|tier| tier.ensure_fits(bytes).is_err()) && !ctx.replays_records() {
            return Err(too_many_pages(bytes));
        }

        // A contiguous copy takes less memory than a reply that is written at once: the kernel does not allocate its zeros.
        await_pages(ctx, &key, &|value, from| {
            if let Value::PagedString(text) = value {
                text.page_in_range(range_of(text.len()), from);
            }
        })?;
        return Ok(Replied::No);
    }

    page_out_first(ctx, args, |value| match value {
        Value::PagedString(text) => {
            let range = range_of(text.len());
            is_most_of(range.len(), text.len()) && text.has_cold_bytes(range)
        }
        _ => false,
    })?;

    let text = ctx.keyspace.peek_db(ctx.db).peek(&key).and_then(as_paged);
    let (Some(tier), Some(text)) = (ctx.keyspace.tier(), text) else {
        return Ok(Replied::No);
    };
    let range = range_of(text.len());
    let is_cheap_to_join = range.len() <= JOINED_BYTES_MAX || text.in_one_piece().is_some();
    if is_cheap_to_join && !text.has_cold_bytes(range.clone()) {
        return Ok(Replied::No);
    }

    let mut reply = StreamedReply::new(tier, ctx.reply.protocol);
    reply.push_bulk(key.bytes, range.len(), FrozenBytes::new(text, range));
    reply.send(ctx)?;
    Ok(Replied::Yes)
}

/// Whether [`draw`] may choose an element more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repetition {
    /// Each element is drawn on its own, as in SRANDMEMBER with a negative count.
    Allowed,
    /// The elements are distinct, as in SPOP.
    Forbidden,
}

/// Draws `count` random elements of `key` and pages them in. `None` if the key is of another
/// `kind`, or has no cold pages (any longer). The row of the command asks for all pages unless the
/// count [suits](Draw::suits) the value.
///
/// # Errors
/// Those of [`await_pages`].
#[inline]
pub fn draw(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    kind: Kind,
    count: usize,
    repetition: Repetition,
) -> Result<Option<Draw>, CmdError> {
    if ctx.keyspace.tier().is_none() {
        return Ok(None);
    }
    draw_from_pages(ctx, key, kind, count, repetition)
}

/// The work of [`draw`] on a server with tiering. It draws again until it has `count` elements that
/// are still in the collection and have not expired.
#[cold]
fn draw_from_pages(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    kind: Kind,
    count: usize,
    repetition: Repetition,
) -> Result<Option<Draw>, CmdError> {
    let has_kind = |entry: &Entry<'_>| kind_of(*entry) == kind;
    let is_distinct = repetition == Repetition::Forbidden;

    // Drawing again after a wait would favour the elements that are in memory.
    let mut resumed = resume::<Draw>(ctx);
    let mut candidates = resumed.as_ref().map_or(count, Draw::count);
    loop {
        let Some(entry) = ctx.keyspace.peek_db(ctx.db).peek(key).filter(has_kind) else {
            return Ok(None);
        };
        let new_draw = || {
            let random = &mut || ctx.rng.bits();
            Draw::new(paged_value(entry)?, count, candidates, is_distinct, random)
        };
        let Some(mut draw) = resumed.take().or_else(new_draw) else {
            if candidates > count {
                // The row of the command cannot know that so many elements have expired.
                await_pages(ctx, key, &|value, from| value.page_in(from))?;
            }
            return Ok(None);
        };

        if let Err(error) = await_pages(ctx, key, &|value, from| draw.page_in(value, from)) {
            if error.is_waiting() {
                keep(ctx, draw);
            }
            return Err(error);
        }

        let db = ctx.keyspace.peek_db(ctx.db);
        let Some(value) = db.peek(key).and_then(object_in_memory) else {
            return Ok(None);
        };
        if draw.is_valid(value) {
            if draw.skip_expired(value, db.now_ms()) {
                return Ok(Some(draw));
            }
            // Too many of the candidates have expired.
            candidates *= 2;
        }
    }
}
