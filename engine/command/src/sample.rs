//! Random elements of a collection: shared code of SRANDMEMBER, ZRANDMEMBER and HRANDFIELD.

use super::collections::notify_key_miss;
use super::options::{integer_within, is};
use super::{CmdError, Ctx, Outcome};
use crate::module::may_suspend;
use crate::paged::{self, Replied};
use crate::refuse;
use dovetail_base::rng::Rng;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::keyspace::cold::{DistinctSample, FrozenElements, RepeatingSample};
use dovetail_dataset::value::draw::Draw;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::zset::Direction;
use dovetail_dataset::value::{Kind, Value, object_in_memory};
use dovetail_resp::{Args, Reply};

/// The minimum size of an element in a reply: that of an empty bulk string.
const ELEMENT_BYTES_MIN: u64 = 6;
/// The steps for drawing one element and writing it.
const DRAW_STEPS: u64 = 4;
/// Each drawn element can need a different page. So a reply is streamed if it has more than one element for this many bytes of
/// `maxmemory`, and more than [`PAGED_IN_DRAWS_MIN`].
const MAXMEMORY_PER_DRAW: u64 = 64 << 10;
const PAGED_IN_DRAWS_MIN: u64 = 1024;

/// The arguments of SRANDMEMBER, ZRANDMEMBER or HRANDFIELD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SampleRequest {
    /// How many elements; if negative, elements may repeat. `None`: reply with one element instead of
    /// an array.
    pub count: Option<i64>,
    /// Whether the reply includes the value or score of each element.
    pub is_paired: bool,
}

impl SampleRequest {
    /// Reads the optional count at argument 2.
    ///
    /// # Errors
    /// When the count is not an integer, or is `i64::MIN`.
    #[inline]
    pub fn read_count(args: &Args<'_>) -> Result<Self, CmdError> {
        let count = args.try_get(2);
        let count = count.map(|arg| integer_within(arg, -i64::MAX, i64::MAX));
        Ok(Self {
            count: count.transpose()?,
            is_paired: false,
        })
    }

    /// Reads the optional count and the optional `keyword`: WITHVALUES or WITHSCORES.
    ///
    /// # Errors
    /// When the count is invalid or too large for pairs, or there is another argument.
    pub fn read_with_pairs(args: &Args<'_>, keyword: &str) -> Result<Self, CmdError> {
        let mut wanted = Self::read_count(args)?;
        wanted.is_paired = match args.try_get(3) {
            Some(arg) if is(arg, keyword) && args.len() == 4 => true,
            Some(_) => return Err(CmdError::Syntax),
            None => false,
        };

        let count_max = i64::MAX / 2;
        let is_in_range = wanted
            .count
            .is_none_or(|count| (-count_max..=count_max).contains(&count));
        if wanted.is_paired && !is_in_range {
            return refuse("ERR value is out of range");
        }
        Ok(wanted)
    }

    /// Calls `found` with the value of the key at argument 1 and a [`Sampler`] that writes the reply.
    ///
    /// Replies: null or an empty array when the key does not exist.
    ///
    /// # Errors
    /// When the reply would be larger than the connection may get, and the errors of `found`.
    #[inline]
    pub fn sample<'r>(
        self,
        ctx: &mut Ctx<'r>,
        args: &Args<'_>,
        found: impl FnOnce(Entry<'_>, Sampler<'_, 'r>) -> Outcome,
    ) -> Outcome {
        let key = ctx.key(args.get(1));
        let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
            match self.count {
                Some(_) => ctx.reply.array(0),
                None => ctx.reply.null(),
            }
            notify_key_miss(ctx, &key);
            return Ok(());
        };

        self.check_repetitions(ctx, args)?;

        let sampler = Sampler {
            wanted: self,
            reply: &mut ctx.reply,
            rng: ctx.rng,
        };
        found(entry, sampler)
    }

    /// Like [`Self::sample`], but replies only if the key is of this `kind` and has cold pages.
    ///
    /// # Errors
    /// Those of [`paged::draw`].
    #[inline]
    pub fn sample_paged(
        self,
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        kind: Kind,
        write_element: &(impl Fn(&mut Reply<'_>, Element<'_>) + Clone + 'static),
    ) -> Result<Replied, CmdError> {
        if ctx.keyspace.tier().is_none() {
            return Ok(Replied::No);
        }
        match self.stream_sample(ctx, args, kind, write_element)? {
            Replied::Yes => Ok(Replied::Yes),
            Replied::No => self.sample_from_pages(ctx, args, kind, write_element),
        }
    }

    /// Streams the reply if it has too many elements to page them in.
    #[cold]
    fn stream_sample(
        self,
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        kind: Kind,
        write_element: &(impl Fn(&mut Reply<'_>, Element<'_>) + Clone + 'static),
    ) -> Result<Replied, CmdError> {
        let key = ctx.key(args.get(1));
        let (Some(signed_count), Some(value)) = (self.count, paged::value_of(ctx, &key)) else {
            return Ok(Replied::No);
        };
        let is_of_kind = matches!(
            (kind, value),
            (Kind::Hash, Value::Hash(_))
                | (Kind::Set, Value::Set(_))
                | (Kind::SortedSet, Value::Zset(_))
        );
        if !is_of_kind {
            return Ok(Replied::No);
        }

        let draws = signed_count.unsigned_abs();
        let count = usize::try_from(draws).unwrap_or(usize::MAX);
        let suits_draw = Draw::suits(value, count);
        if !may_suspend(ctx) {
            // The reply of a transaction or a script is in memory anyway.
            if !suits_draw {
                paged::await_pages(ctx, &key, &|value, from| value.page_in(from))?;
            }
            return Ok(Replied::No);
        }
        let maxmemory = ctx.config.memory.maxmemory.bytes;
        if suits_draw && draws <= (maxmemory / MAXMEMORY_PER_DRAW).max(PAGED_IN_DRAWS_MIN) {
            return Ok(Replied::No);
        }

        self.check_repetitions(ctx, args)?;
        paged::page_out_first(ctx, args, |_| !suits_draw)?;
        let Some(all) = paged::freeze(ctx, &key, &all_elements) else {
            return Ok(Replied::No);
        };
        let rng = Rng::new(ctx.rng.bits());
        let head = |reply: &mut Reply<'_>, len| self.write_header(reply, len);
        if signed_count < 0 {
            let sample = RepeatingSample::new(all, count, rng);
            paged::stream_elements(ctx, key.bytes, sample, &head, write_element)
        } else {
            let sample = DistinctSample::new(all, count, rng);
            paged::stream_elements(ctx, key.bytes, sample, &head, write_element)
        }
    }

    /// Pages in the drawn elements, and replies with them.
    #[cold]
    fn sample_from_pages(
        self,
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        kind: Kind,
        write_element: &dyn Fn(&mut Reply<'_>, Element<'_>),
    ) -> Result<Replied, CmdError> {
        let key = ctx.key(args.get(1));
        let Ok(count) = usize::try_from(self.count.map_or(1, i64::unsigned_abs)) else {
            return Ok(Replied::No);
        };
        let repetition = match self.count {
            Some(0..) => paged::Repetition::Forbidden,
            _ => paged::Repetition::Allowed,
        };
        let Some(draw) = paged::draw(ctx, &key, kind, count, repetition)? else {
            return Ok(Replied::No);
        };
        let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
        let Some(value) = entry.and_then(object_in_memory) else {
            return Ok(Replied::No);
        };

        if self.count.is_some() {
            self.write_header(&mut ctx.reply, count);
        }
        draw.visit(value, &mut |element| write_element(&mut ctx.reply, element));
        Ok(Replied::Yes)
    }

    /// Begins a reply with `len` elements.
    #[inline]
    fn write_header(self, reply: &mut Reply<'_>, len: usize) {
        let is_flat = self.is_paired && !reply.is_resp3();
        reply.array(if is_flat { 2 * len } else { len });
    }

    /// Refuses a negative count that is too large. With repetitions, the count alone decides the size of the reply.
    #[inline]
    fn check_repetitions(self, ctx: &Ctx<'_>, args: &Args<'_>) -> Outcome {
        if let Some(count) = self.count
            && count < 0
        {
            self.check_size(&ctx.reply)?;
            let draws = count.unsigned_abs();
            ctx.check_work_budget(args, draws.saturating_mul(DRAW_STEPS))?;
        }
        Ok(())
    }

    /// Refuses a count whose reply would be too large even if all elements were empty. A count that passes may still
    /// give too large a reply.
    fn check_size(self, reply: &Reply<'_>) -> Outcome {
        let texts = self.count.map_or(1, i64::unsigned_abs) << u32::from(self.is_paired);
        if texts.saturating_mul(ELEMENT_BYTES_MIN) > reply.buf.most() as u64 {
            Err(CmdError::RESULT_TOO_LARGE)
        } else {
            Ok(())
        }
    }
}

/// Freezes all elements of a hash, a set or a sorted set.
fn all_elements(value: &Value) -> Option<FrozenElements> {
    match value {
        Value::Hash(table) | Value::Set(table) => {
            Some(FrozenElements::new(table.pieces(0).map(|(piece, _)| piece)))
        }
        Value::Zset(zset) => {
            let pieces = zset.pieces(0..zset.len(), Direction::Ascending);
            Some(FrozenElements::new(pieces))
        }
        _ => None,
    }
}

/// Draws random elements and writes them to the reply.
#[derive(Debug)]
pub struct Sampler<'a, 'r> {
    wanted: SampleRequest,
    reply: &'a mut Reply<'r>,
    rng: &'a mut Rng,
}

impl<'r> Sampler<'_, 'r> {
    /// Writes the reply: random elements of a non-empty collection of `len()` elements. The callback `one` writes
    /// one random element; `several` writes a given number of distinct elements.
    #[inline]
    pub fn answer(
        self,
        len: impl FnOnce() -> usize,
        mut one: impl FnMut(&mut Reply<'r>, &mut Rng),
        several: impl FnOnce(usize, &mut Reply<'r>, &mut Rng),
    ) {
        let reply = self.reply;
        let rng = self.rng;
        debug_assert!(
            !self.wanted.is_paired || self.wanted.count.is_some(),
            "values are only returned with a count"
        );

        let Some(count) = self.wanted.count else {
            one(reply, rng);
            return;
        };

        let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        let drawn = if count < 0 {
            wanted
        } else {
            let len = len();
            debug_assert!(len > 0, "a key holds an empty collection");
            wanted.min(len)
        };

        self.wanted.write_header(reply, drawn);
        if count >= 0 {
            several(drawn, reply, rng);
            return;
        }
        for _ in 0..drawn {
            one(reply, rng);
            // The reply has exceeded the size limit of its buffer, and further output is dropped.
            if reply.buf.is_cut() {
                return;
            }
        }
    }
}
