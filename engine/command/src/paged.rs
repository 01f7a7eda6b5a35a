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
//! The request may wait, and then runs again from its start. Commands that cannot wait read while all clients wait.

use crate::cold::{await_read, may_await, unreadable};
use crate::module::{keep, may_suspend, resume, suspend};
use crate::{CmdError, Ctx, Outcome};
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

/// Whether any value may have cold pages. If not, a handler needs nothing of this module.
#[inline]
#[must_use]
pub fn is_possible(ctx: &Ctx<'_>) -> bool {
    ctx.keyspace.tier().is_some()
}

/// The value of `key` if it has cold pages. That does not count as an access.
#[must_use]
pub fn value_of<'c>(ctx: &'c Ctx<'_>, key: &Key<'_>) -> Option<&'c Value> {
    paged_value(ctx.keyspace.peek_db(ctx.db).peek(key)?)
}

/// Ends a slice. The handler must return `Ok` without a reply and without any change. In its next run it gets `progress` from
/// [`resume`].
pub fn pause<T: Any>(ctx: &mut Ctx<'_>, pause: Pause, progress: T) {
    match pause {
        Pause::Turn => suspend(ctx, progress),
        Pause::Read(handle) => {
            await_read(ctx, handle, false);
            keep(ctx, progress);
        }
    }
}

/// Whether the running command may show a value as it was in an earlier slice. A client that caches keys would get the
/// invalidation first, and then keep the old value.
pub fn may_reply_later(ctx: &mut Ctx<'_>) -> bool {
    may_suspend(ctx) && !ctx.server.is_tracking(ctx.conn)
}

/// Pages in what `plan` asks for in the value of `key`. If it returns true, the handler must return without a reply and without any
/// change, and the request runs again when the pages have arrived.
///
/// # Errors
/// When a page cannot be read, or the pages do not fit into memory.
pub fn await_pages(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    plan: &dyn Fn(&mut Value, &mut dyn PageReader),
) -> Result<bool, CmdError> {
    await_pages_of(ctx, &[*key], &|_, value, from| plan(value, from))
}

/// Like [`await_pages`] for several `keys`, whose reads overlap. `plan` also gets the index of the key.
///
/// # Errors
/// When a page cannot be read, or the pages do not fit into memory together.
pub fn await_pages_of(
    ctx: &mut Ctx<'_>,
    keys: &[Key<'_>],
    plan: &dyn Fn(usize, &mut Value, &mut dyn PageReader),
) -> Result<bool, CmdError> {
    let Some(tier) = ctx.keyspace.tier().cloned() else {
        return Ok(false);
    };

    // Also returns the name of the key at which a failure or a limit has ended the attempt.
    let ask = |ctx: &mut Ctx<'_>, mode| {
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

    let bytes = ask(ctx, ReadMode::Measure).0.missing_bytes;
    if tier.ensure_fits(bytes).is_err() && !ctx.replays_records() {
        return Err(too_many_pages(bytes));
    }
    if may_await(ctx) {
        let (fetch, _) = ask(ctx, ReadMode::Background);
        let last = fetch.reads.last();
        return Ok(last
            .map(|it| await_read(ctx, *it, fetch.has_started))
            .is_some());
    }

    let (fetch, name) = ask(ctx, ReadMode::Blocking);
    match fetch.failure {
        Some(error) => Err(unreadable(name, &error)),
        None => Ok(false),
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

/// Pages out a slice of the key at argument 1, if that is mostly cold and `is_wanted` returns true for it. A copy shares cold pages,
/// but all clients wait while the elements in memory are copied. If it returns true, the handler must return `Ok` without a reply.
#[cold]
pub fn page_out_first(ctx: &mut Ctx<'_>, args: &Args<'_>, is_wanted: fn(&Value) -> bool) -> bool {
    let (key, db, now) = (ctx.key(args.get(1)), ctx.db, ctx.now.monotonic);
    let kept = resume::<PagingOut>(ctx);
    let request = ctx.server.request_number(ctx.conn);
    if ctx.server.continuations_mut().has(ctx.conn, request) || !may_reply_later(ctx) {
        return false;
    }
    let (Some(tier), Some(mut tiering)) = (
        ctx.keyspace.tier().cloned(),
        TieredKeyspace::of(ctx.keyspace),
    ) else {
        return false;
    };
    let Some(value) = tiering.paged_value(db, &key).filter(|it| is_wanted(it)) else {
        return false;
    };
    let begin = || {
        let (memory, mut cold) = (value.memory(), PageFetch::new(&tier, ReadMode::Measure));
        value.page_in(&mut cold);
        let until = now.plus(PAGING_OUT_MAX);
        (memory > COPIED_BYTES_MAX && cold.missing_bytes >= memory as u64)
            .then_some(PagingOut { until })
    };
    let progress = kept.or_else(begin);
    let progress = progress.filter(|it| now < it.until && tiering.spill_slice(db, &key));
    progress.map(|it| suspend(ctx, it)).is_some()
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
    /// Makes room for the whole reply, judging by its beginning. Growing a large buffer would copy it.
    fn reserve(&mut self) {
        const SAMPLE_BYTES: usize = 64 << 10;
        let (bytes, shown) = (self.buf.len(), self.len - self.elements.left());
        if bytes >= SAMPLE_BYTES && shown > 0 && self.buf.capacity() - bytes < 4 * SAMPLE_BYTES {
            let rest = (bytes / shown + 1).saturating_mul(self.elements.left());
            let room = self.buf.most().saturating_sub(bytes);
            self.buf
                .tail()
                .reserve_exact(rest.saturating_add(rest / 8).min(room));
        }
    }
}

/// Replies with elements of the key at argument 1 if that has cold pages, as they are in the first slice. Otherwise it returns
/// `None`, and the handler goes on as usual. The row of the command asks for its pages with `page_in_if_few`.
///
/// `select` returns the elements, or `None` for another type. `head` begins the reply for their number, and `show` writes each.
#[cold]
pub fn reply_elements(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    select: &dyn Fn(&Value) -> Option<FrozenElements>,
    head: &dyn Fn(&mut Reply<'_>, usize),
    show: &dyn Fn(&mut Reply<'_>, Element<'_>),
) -> Option<Outcome> {
    let protocol = ctx.reply.protocol;
    let mut partial = resume::<PartialReply>(ctx).or_else(|| {
        let (key, tier) = (ctx.key(args.get(1)), ctx.keyspace.tier()?);
        let (db, value) = (ctx.keyspace.peek_db(ctx.db), value_of(ctx, &key)?);
        let mut elements = select(value)?;
        if let Value::Hash(table) | Value::Set(table) = value {
            elements.hide(table.due_elements(db.now_ms()));
        }
        db.read(&key);
        let mut buf = ReplyBuf::new();
        let slices = Slices::new(tier);
        buf.limit(slices.reply_bytes_max().min(ctx.reply.buf.most()).max(1));
        let len = elements.left();
        head(
            &mut Reply {
                buf: &mut buf,
                protocol,
            },
            len,
        );
        Some(PartialReply {
            elements,
            len,
            buf,
            slices,
        })
    })?;
    partial.slices.begin(may_reply_later(ctx));
    while partial.elements.left() > 0 && !partial.buf.is_cut() {
        let reply = &mut Reply {
            buf: &mut partial.buf,
            protocol,
        };
        match partial
            .elements
            .visit_piece(&mut partial.slices, &mut |it| show(reply, it))
        {
            Ok(None) => {}
            Ok(Some(reason)) => {
                partial.reserve();
                partial
                    .slices
                    .set_memory(partial.elements.memory() + partial.buf.memory());
                pause(ctx, reason, partial);
                return Some(Ok(()));
            }
            Err(error) => return Some(Err(unreadable(args.get(1), &error))),
        }
    }
    if partial.buf.is_cut() {
        return Some(Err(REPLY_TOO_LARGE));
    }
    // The connection's buffer would get the lower limit.
    partial.buf.limit(usize::MAX);
    ctx.reply.buf.append(&mut partial.buf);
    Some(Ok(()))
}

/// The result of [`draw`].
#[derive(Debug)]
pub enum Drawing {
    /// The key has no cold pages (any longer), or another type. The handler goes on as usual.
    NotPaged,
    /// The handler must return `Ok` without a reply.
    Waits,
    /// The elements are in memory.
    Done(Draw),
}

/// Draws `count` random elements of `key`, if that is of this `kind` and has cold pages. The row of the command asks for all
/// pages unless the count [suits](Draw::suits) the value.
///
/// # Errors
/// When a page cannot be read.
#[cold]
pub fn draw(
    ctx: &mut Ctx<'_>,
    (key, kind): (&Key<'_>, Kind),
    count: usize,
    is_distinct: bool,
) -> Result<Drawing, CmdError> {
    let fits = |entry: &Entry<'_>| kind_of(*entry) == kind;
    // Drawing again after a wait would favour the elements that are in memory.
    let mut kept = resume::<Draw>(ctx);
    let mut drawn = kept.as_ref().map_or(count, Draw::count);
    loop {
        let Some(entry) = ctx.keyspace.peek_db(ctx.db).peek(key).filter(fits) else {
            return Ok(Drawing::NotPaged);
        };
        let new = || {
            let random = &mut || ctx.rng.bits();
            Draw::new(paged_value(entry)?, count, drawn, is_distinct, random)
        };
        let Some(mut draw) = kept.take().or_else(new) else {
            // The row of the command cannot know that so many elements have expired.
            let waits = drawn > count && await_pages(ctx, key, &|value, from| value.page_in(from))?;
            return Ok(if waits {
                Drawing::Waits
            } else {
                Drawing::NotPaged
            });
        };
        if await_pages(ctx, key, &|value, from| draw.page_in(value, from))? {
            keep(ctx, draw);
            return Ok(Drawing::Waits);
        }

        let db = ctx.keyspace.peek_db(ctx.db);
        let Some(value) = db.peek(key).and_then(object_in_memory) else {
            return Ok(Drawing::NotPaged);
        };
        if draw.is_valid(value) {
            if draw.skip_expired(value, db.now_ms()) {
                return Ok(Drawing::Done(draw));
            }
            drawn *= 2;
        }
    }
}
