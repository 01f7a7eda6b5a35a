//! Code that several families of commands share: parsing arguments, propagating changes, and pops from several keys.

pub(crate) mod overwrites;
pub(crate) mod pages;

use dovetail_base::double::DoubleText;
use dovetail_base::number::Digits;
use dovetail_command::budget::value_input;
use dovetail_command::collections::{key_count, notify_key_miss, wait_deadline};
use dovetail_command::ctx::{NullReply, WakeOn};
use dovetail_command::options::parse_positive;
use dovetail_command::paged::Replied;
use dovetail_command::{CmdError, Ctx, Options, Outcome};
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_dataset::value::Kind;
use dovetail_resp::{Args, Reply};
use std::ops::Range;

/// Propagates a ZADD that gives `members` their scores in the sorted set at `key`. `condition` is NX or XX.
pub(crate) fn propagate_zadd(
    ctx: &mut Ctx<'_>,
    key: &[u8],
    condition: Option<&str>,
    members: &[(&[u8], f64)],
) {
    debug_assert!(!members.is_empty(), "replicas refuse a ZADD of nothing");
    if !ctx.propagation.is_recording() {
        return;
    }

    let scores: Vec<DoubleText> = members
        .iter()
        .map(|(_, score)| DoubleText::of(*score))
        .collect();
    let mut argv: Vec<&[u8]> = vec![b"ZADD", key];
    argv.extend(condition.map(str::as_bytes));
    for ((member, _), score) in members.iter().zip(&scores) {
        argv.extend([score.as_bytes(), member]);
    }
    ctx.propagate_as(&argv);
}

/// Counts a hit or a miss for `key`, and notifies `keymiss`. For commands that look the key up as writes do.
pub(crate) fn count_read(ctx: &mut Ctx<'_>, key: &[u8]) {
    let key = ctx.key(key);
    if ctx.keyspace.peek_db(ctx.db).inspect(&key).is_none() {
        notify_key_miss(ctx, &key);
    }
}

/// Parses the value of the option COUNT of LMPOP and similar commands.
pub(crate) fn pop_count(arg: &[u8]) -> Result<usize, CmdError> {
    Ok(parse_positive(arg).ok_or("ERR count should be greater than 0")?)
}

/// How a reply lists the members of a sorted set with their scores. Lists ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PairLayout {
    /// Member, score, member, score and so on.
    Flat,
    /// Each member and its score form an array of two.
    Nested,
}

/// An end of a list (LEFT or RIGHT) or of a sorted set (MIN or MAX), from which commands pop elements.
pub(crate) trait PopEnd: Copy {
    /// The type of the collection.
    const KIND: Kind;
    /// How many replies an element has: 2 for a member and its score.
    const WIDTH: usize;

    /// Parses the keyword for an end.
    fn named(arg: &[u8]) -> Result<Self, CmdError>;

    /// The name of the command that pops from this end without blocking, which is also that of its notification.
    fn pop_event(self) -> &'static str;

    /// The number of elements in `entry`, or WRONGTYPE for another type.
    fn len_of(entry: Entry<'_>) -> Result<usize, CmdError>;

    /// Pops `count` elements, which must exist, and writes them to the reply.
    fn pop(self, ctx: &mut Ctx<'_>, key: &Key<'_>, count: usize, layout: PairLayout);

    /// Like [`Self::pop`], if the row of the command has left some of these elements cold. It writes the whole reply, which
    /// `write_header` begins for their number. After an error, nothing has changed.
    fn pop_cold(
        self,
        _ctx: &mut Ctx<'_>,
        _key: &Key<'_>,
        _count: usize,
        _layout: PairLayout,
        _write_header: &dyn Fn(&mut Reply<'_>, usize),
    ) -> Result<Replied, CmdError> {
        Ok(Replied::No)
    }
}

/// The first key that exists among the arguments at the indexes `keys`, and the number of its elements.
#[inline]
fn first_existing<'k, E: PopEnd>(
    ctx: &Ctx<'_>,
    args: &Args<'k>,
    keys: Range<usize>,
) -> Result<Option<(Key<'k>, usize)>, CmdError> {
    for index in keys {
        let key = ctx.key(args.get(index));
        if let Some(entry) = ctx.keyspace.peek_db(ctx.db).find(&key) {
            return Ok(Some((key, E::len_of(entry)?)));
        }
    }
    Ok(None)
}

/// Runs BLPOP, BRPOP, BZPOPMIN or BZPOPMAX. Replies: the key and the element; null after the timeout.
pub(crate) fn pop_or_wait<E: PopEnd>(ctx: &mut Ctx<'_>, args: &Args<'_>, end: E) -> Outcome {
    let last = args.len() - 1;
    debug_assert!(last > 1, "the words have no key to wait for");
    let deadline = wait_deadline(ctx, args.get(last))?;
    let Some((key, _)) = first_existing::<E>(ctx, args, 1..last)? else {
        let wake = WakeOn::Value(E::KIND);
        return ctx.block_on_keys(1..last, wake, NullReply::NullArray, deadline);
    };
    ctx.reply.array(1 + E::WIDTH);
    ctx.reply.bulk(key.bytes);
    end.pop(ctx, &key, 1, PairLayout::Flat);
    ctx.propagate_as(&[end.pop_event().as_bytes(), key.bytes]);
    Ok(())
}

/// Runs LMPOP or ZMPOP. Replies: the first key that exists, and an array of the elements that were
/// popped from it; null if there is no such key.
pub(crate) fn multi_pop<E: PopEnd>(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = MultiPop::<E>::read(args, 1)?;
    if !request.try_pop(ctx, args)? {
        ctx.reply.null_array();
    }
    Ok(())
}

/// Runs BLMPOP or BZMPOP: like [`multi_pop`], but waits for a key. The timeout is the first argument.
pub(crate) fn multi_pop_or_wait<E: PopEnd>(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = MultiPop::<E>::read(args, 2)?;
    let deadline = wait_deadline(ctx, args.get(1))?;
    if request.try_pop(ctx, args)? {
        return Ok(());
    }
    let wake = WakeOn::Value(E::KIND);
    ctx.block_on_keys(request.keys, wake, NullReply::NullArray, deadline)
}

/// The arguments `numkeys key [key ...] end [COUNT count]` of LMPOP and similar commands.
struct MultiPop<E> {
    /// The indexes of the keys in the request.
    keys: Range<usize>,
    end: E,
    count_max: usize,
}

impl<E: PopEnd> MultiPop<E> {
    fn read(args: &Args<'_>, numkeys_index: usize) -> Result<Self, CmdError> {
        let first_key = numkeys_index + 1;
        let keys = first_key..first_key.saturating_add(key_count(args, numkeys_index)?);

        let mut options = Options::from(args, keys.end);
        let end = E::named(options.value()?)?;
        let count_max = if options.take("count") {
            pop_count(options.value()?)?
        } else {
            1
        };
        options.end()?;
        Ok(Self {
            keys,
            end,
            count_max,
        })
    }

    /// Pops from the first key that exists, and replies. Returns false, without a reply, if none does.
    fn try_pop(&self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<bool, CmdError> {
        let Some((key, len)) = first_existing::<E>(ctx, args, self.keys.clone())? else {
            return Ok(false);
        };

        let count = len.min(self.count_max);
        debug_assert!(count > 0, "a collection that exists has an element to pop");
        let head = |reply: &mut Reply<'_>, count| {
            reply.array(2);
            reply.bulk(key.bytes);
            reply.array(count);
        };
        if self
            .end
            .pop_cold(ctx, &key, count, PairLayout::Nested, &head)?
            == Replied::No
        {
            head(&mut ctx.reply, count);
            self.end.pop(ctx, &key, count, PairLayout::Nested);
        }

        // Propagate a plain pop with a count, such as `LPOP key 2`: the event has the command's name.
        let count = Digits::of_u64(count as u64);
        ctx.propagate_as(&[self.end.pop_event().as_bytes(), key.bytes, count.as_bytes()]);
        Ok(true)
    }
}

/// Makes room in `reply` for all `len` elements of the collection in `entry`, if they are many, and so long that its memory is
/// a close bound for their reply.
#[inline]
pub(crate) fn reserve_for_all(reply: &mut Reply<'_>, entry: Entry<'_>, len: usize) {
    const MANY_ELEMENTS: usize = 1024;
    const LONG_ELEMENT_BYTES: usize = 128;

    if len < MANY_ELEMENTS {
        return;
    }
    let bytes = usize::try_from(value_input(entry)).unwrap_or(0);
    if bytes / len >= LONG_ELEMENT_BYTES {
        reply.buf.reserve(bytes);
    }
}
