//! How a handler works on a collection with cold pages, if the row of its command cannot name the pages (`Spec::pages`).
//!
//! | the handler | calls |
//! | --- | --- |
//! | replies with many elements | [`reply_elements`] |
//! | copies or freezes the whole value | [`page_out_first`] |
//! | needs random elements | [`draw`] |
//! | learns which pages it needs as it goes | [`await_pages`], [`await_pages_of`] |
//! | goes through the pages itself | [`pause`] |
//!
//! Each of them may end the handler with [`Waiting`]. The request then runs again from its start,
//! so call them before any change. A command that cannot wait, as in a transaction, reads its pages
//! while all clients wait. On a server without tiering, a call costs one inlined check.

use crate::cold::{await_read, may_await, unreadable};
use crate::module::{keep, may_suspend, resume, suspend};
use crate::{CmdError, Ctx, Outcome, Waiting};
use dovetail_base::Micros;
use dovetail_dataset::keyspace::cold::{
    FrozenElements, PageFetch, Pause, ReadMode, Slices, TieredKeyspace, paged_value,
};
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_dataset::value::draw::Draw;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::{Kind, Value, kind_of, object_in_memory};
use dovetail_resp::{Args, Reply, ReplyBuf};
use dovetail_seam::value_type::PageReader;
use std::any::Any;

/// The error for a reply that cannot be built in memory.
pub const REPLY_TOO_LARGE: CmdError = CmdError::fixed(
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
    /// The whole reply is written.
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
    until: Micros,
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
    is_wanted: fn(&Value) -> bool,
) -> Result<(), Waiting> {
    if ctx.keyspace.tier().is_none() {
        return Ok(());
    }
    page_out_slice(ctx, args, is_wanted)
}

/// The work of [`page_out_first`] on a server with tiering.
#[cold]
fn page_out_slice(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    is_wanted: fn(&Value) -> bool,
) -> Result<(), Waiting> {
    let key = ctx.key(args.get(1));
    let db = ctx.db;
    let now = ctx.now.monotonic;
    let resumed = resume::<PagingOut>(ctx);

    // Progress of another type means that the handler is past this step.
    let request = ctx.server.request_number(ctx.conn);
    if ctx.server.continuations_mut().has(ctx.conn, request) || !may_reply_later(ctx) {
        return Ok(());
    }

    let (Some(tier), Some(mut tiering)) = (
        ctx.keyspace.tier().cloned(),
        TieredKeyspace::of(ctx.keyspace),
    ) else {
        return Ok(());
    };
    let Some(value) = tiering
        .paged_value(db, &key)
        .filter(|value| is_wanted(value))
    else {
        return Ok(());
    };

    let progress = match resumed {
        Some(progress) => progress,
        None => {
            // Only measure the cold bytes. A value is paged out if it is mostly cold, and its hot
            // part is too large to copy at once.
            let hot_bytes = value.memory();
            let mut cold = PageFetch::new(&tier, ReadMode::Measure);
            value.page_in(&mut cold);
            if hot_bytes <= COPIED_BYTES_MAX || cold.missing_bytes < hot_bytes as u64 {
                return Ok(());
            }
            PagingOut {
                until: now.plus(PAGING_OUT_MAX),
            }
        }
    };

    // Page out one slice, and suspend the request while more can be freed and time is left.
    if now < progress.until && tiering.spill_slice(db, &key) {
        return Err(suspend(ctx, progress));
    }
    Ok(())
}

/// A reply that is written in slices.
struct PartialReply {
    elements: FrozenElements,
    /// The number of all elements.
    len: usize,
    buf: ReplyBuf,
    slices: Slices,
}

impl PartialReply {
    /// Freezes the elements that `select` chooses in the value at argument 1, and writes the header
    /// of the reply. `None` if the value has no cold pages, or `select` returns `None`.
    fn begin(
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        select: &dyn Fn(&Value) -> Option<FrozenElements>,
        write_header: &dyn Fn(&mut Reply<'_>, usize),
    ) -> Option<Self> {
        let key = ctx.key(args.get(1));
        let tier = ctx.keyspace.tier()?;
        let db = ctx.keyspace.peek_db(ctx.db);
        let value = value_of(ctx, &key)?;
        let mut elements = select(value)?;
        if let Value::Hash(table) | Value::Set(table) = value {
            elements.hide(table.due_elements(db.now_ms()));
        }

        // `value_of` has not counted the access.
        db.read(&key);

        let mut buf = ReplyBuf::new();
        let slices = Slices::new(tier);
        buf.limit(slices.reply_bytes_max().min(ctx.reply.buf.most()).max(1));
        let len = elements.left();
        let mut reply = Reply {
            buf: &mut buf,
            protocol: ctx.reply.protocol,
        };
        write_header(&mut reply, len);
        Some(Self {
            elements,
            len,
            buf,
            slices,
        })
    }

    /// Makes room for the whole reply, judging by its beginning. Growing a large buffer would copy
    /// it.
    fn reserve(&mut self) {
        const SAMPLE_BYTES: usize = 64 << 10;
        let (bytes, written) = (self.buf.len(), self.len - self.elements.left());
        if bytes >= SAMPLE_BYTES && written > 0 && self.buf.capacity() - bytes < 4 * SAMPLE_BYTES {
            let rest = (bytes / written + 1).saturating_mul(self.elements.left());
            let room = self.buf.most().saturating_sub(bytes);
            self.buf
                .tail()
                .reserve_exact(rest.saturating_add(rest / 8).min(room));
        }
    }
}

/// Replies with elements of the key at argument 1 if it has cold pages, as they are in the first
/// slice. The row of the command asks for its pages with `page_in_if_few`.
///
/// `select` returns the elements, or `None` for another type. `write_header` begins the reply for
/// their number, and `write_element` writes each.
///
/// # Errors
/// [`CmdError::Waits`] between the slices. Another error when a page cannot be read, or the reply
/// is too large.
#[inline]
pub fn reply_elements(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    select: &dyn Fn(&Value) -> Option<FrozenElements>,
    write_header: &dyn Fn(&mut Reply<'_>, usize),
    write_element: &dyn Fn(&mut Reply<'_>, Element<'_>),
) -> Result<Replied, CmdError> {
    if ctx.keyspace.tier().is_none() {
        return Ok(Replied::No);
    }
    reply_in_slices(ctx, args, select, write_header, write_element)
}

/// The work of [`reply_elements`] on a server with tiering: writes one slice of the reply to a
/// buffer of its own, and hands that to the client after the last slice.
#[cold]
fn reply_in_slices(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    select: &dyn Fn(&Value) -> Option<FrozenElements>,
    write_header: &dyn Fn(&mut Reply<'_>, usize),
    write_element: &dyn Fn(&mut Reply<'_>, Element<'_>),
) -> Result<Replied, CmdError> {
    let partial = resume(ctx).or_else(|| PartialReply::begin(ctx, args, select, write_header));
    let Some(mut partial) = partial else {
        return Ok(Replied::No);
    };

    partial.slices.begin(may_reply_later(ctx));
    while partial.elements.left() > 0 && !partial.buf.is_cut() {
        let reply = &mut Reply {
            buf: &mut partial.buf,
            protocol: ctx.reply.protocol,
        };
        let visited = partial
            .elements
            .visit_piece(&mut partial.slices, &mut |element| {
                write_element(reply, element)
            });
        if let Some(reason) = visited.map_err(|error| unreadable(args.get(1), &error))? {
            partial.reserve();
            let memory = partial.elements.memory() + partial.buf.memory();
            partial.slices.set_memory(memory);
            return Err(pause(ctx, reason, partial).into());
        }
    }
    if partial.buf.is_cut() {
        return Err(REPLY_TOO_LARGE);
    }

    // Otherwise the connection's buffer would get the lower limit.
    partial.buf.limit(usize::MAX);
    ctx.reply.buf.append(&mut partial.buf);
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
