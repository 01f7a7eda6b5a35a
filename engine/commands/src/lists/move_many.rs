//! Lists: LMOVEM and BLMOVEM, which move several elements at once.

use super::push_pop::{end_of, pop_event, push_to};
use super::{is_emptied, limits, list_of};
use crate::rows::{GROW, MOVED};
use dovetail_base::number::{Digits, parse_i64};
use dovetail_context::collections::{has_elements, remove_emptied, wait_deadline};
use dovetail_context::ctx::{NullReply, WakeOn};
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Flags, Group, Options, Outcome, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::list::{self, End, ListRef};
use dovetail_dataset::value::{Kind, with_text};
use dovetail_resp::Args;
use std::ops::Range;

const COST: &str = "O(N) where N is the number of elements moved";

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("lmovem", -5, lmovem)
        .of(Group::List, "8.10.0", COST)
        .flags(GROW)
        .keys(MOVED)
        .doc(
            "source destination <LEFT|RIGHT> <LEFT|RIGHT> [<COUNT count|EXACTLY count> <OBO|BULK>]",
            "Moves several elements from one list to another.",
        ),
    Spec::new("blmovem", -6, blmovem)
        .of(Group::List, "8.10.0", COST)
        .flags(GROW.union(Flags::BLOCKING))
        .keys(MOVED)
        .doc(
            "source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout \
             [<COUNT count|EXACTLY count> <OBO|BULK>]",
            "Moves several elements from one list to another; blocks until there are enough.",
        ),
];

fn lmovem(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = BatchMove::read(args, 5)?;
    if !move_elements(ctx, args, request)? {
        ctx.reply.null_array();
    }
    Ok(())
}

fn blmovem(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = BatchMove::read(args, 6)?;
    let deadline = wait_deadline(ctx, args.get(5))?;
    if !move_elements(ctx, args, request)? {
        let wake = WakeOn::Elements(Kind::List, request.at_least);
        ctx.block_on_keys(1..2, wake, NullReply::NullArray, deadline);
    }
    Ok(())
}

/// The arguments of LMOVEM and BLMOVEM: how many elements move, and from which end to which end.
#[derive(Clone, Copy, Debug)]
struct BatchMove {
    from: End,
    to: End,
    /// How many elements move at most.
    count: usize,
    /// Nothing moves if the source has fewer elements than this. The option EXACTLY sets it to `count`.
    at_least: usize,
    /// OBO instead of BULK: the elements move one by one. That reverses their order if both ends are LEFT, or both
    /// RIGHT.
    one_by_one: bool,
}

impl BatchMove {
    /// Reads both ends, and the options from word `at` on.
    fn read(args: &Args<'_>, at: usize) -> Result<Self, CmdError> {
        let (from, to) = (end_of(args.get(3))?, end_of(args.get(4))?);
        let mut request = Self {
            from,
            to,
            count: 1,
            at_least: 0,
            one_by_one: true,
        };
        let mut options = Options::from(args, at);
        let Some(word) = options.next() else {
            return Ok(request);
        };
        let is_exact = is(word, "exactly");
        if !is_exact && !is(word, "count") {
            return Err(CmdError::Syntax);
        }
        let count = parse_i64(options.value()?).filter(|count| *count > 0);
        let count = count.ok_or(CmdError::fixed("ERR count should be greater than 0"))?;
        request.count = usize::try_from(count).unwrap_or(usize::MAX);
        request.at_least = if is_exact { request.count } else { 0 };
        request.one_by_one = match options.value()? {
            word if is(word, "obo") => true,
            word if is(word, "bulk") => false,
            _ => return Err(CmdError::Syntax),
        };
        match options.left() {
            0 => Ok(request),
            _ => Err(CmdError::Syntax),
        }
    }

    /// Whether the moved elements end up in reverse order: with OBO, if both ends are LEFT or both are RIGHT.
    fn reverses(self) -> bool {
        self.one_by_one && self.from == self.to
    }
}

/// Copies of the elements that move.
#[derive(Debug)]
struct Batch {
    text: Vec<u8>,
    /// Where each element ends in `text`.
    ends: Vec<usize>,
}

impl Batch {
    /// The elements of `list` with these indexes.
    fn copy_of(list: ListRef<'_>, range: Range<usize>) -> Self {
        let mut batch = Self {
            text: Vec::new(),
            ends: Vec::with_capacity(range.len()),
        };
        list.range(range, |item| {
            with_text(item, |text| batch.text.extend_from_slice(text));
            batch.ends.push(batch.text.len());
        });
        batch
    }

    /// The elements, last one first if `is_reversed`.
    fn elements(&self, is_reversed: bool) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        let count = self.ends.len();
        (0..count).map(move |step| {
            let index = if is_reversed { count - 1 - step } else { step };
            let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
            &self.text[start..self.ends[index]]
        })
    }
}

/// Moves elements from the list at word 1 to the list at word 2. Returns false if there are not enough.
///
/// Replies: the elements in the order of the destination. Errors: the types of both keys are checked before
/// anything changes.
fn move_elements(ctx: &mut Ctx<'_>, args: &Args<'_>, request: BatchMove) -> Result<bool, CmdError> {
    let (from, to) = (ctx.key(args.get(1)), ctx.key(args.get(2)));
    let db = ctx.keyspace.peek_db(ctx.db);
    let Some(source) = db.find(&from) else {
        return Ok(false);
    };
    let source = list_of(source)?;
    let target_len = db
        .find(&to)
        .map(list_of)
        .transpose()?
        .map_or(0, ListRef::len);
    let len = source.len();
    if len < request.at_least {
        return Ok(false);
    }
    let count = request.count.min(len);
    let range = match request.from {
        End::Head => 0..count,
        End::Tail => len - count..len,
    };
    let batch = Batch::copy_of(source, range.clone());
    if from.bytes != to.bytes {
        transfer(ctx, (&from, &to), request, range, pushed(&batch, request))?;
        propagate(ctx, args, request, &batch);
        debug_assert!(
            has_elements(ctx, &from, len - count) && has_elements(ctx, &to, target_len + count),
            "the source has not lost exactly the {count} elements that have arrived"
        );
    } else if moves_within(request, count, len) {
        // When elements move to the end they came from, leave the first one in the list and push the others past it.
        // So the list is never empty in between, and its key keeps its expire time.
        let kept = usize::from(request.from == request.to);
        let range = match request.from {
            End::Head => range.start + kept..range.end,
            End::Tail => range.start..range.end - kept,
        };
        let elements = pushed(&batch, request).skip(kept);
        transfer(ctx, (&from, &to), request, range, elements)?;
        match count == len {
            true => propagate_reversal(ctx, from.bytes, &batch),
            false => propagate(ctx, args, request, &batch),
        }
        debug_assert!(
            has_elements(ctx, &from, len),
            "a list has lost elements to itself"
        );
    }
    ctx.reply.bulks(batch.elements(request.reverses()));
    Ok(true)
}

/// For an LMOVEM whose source is also its destination: whether moving `count` of the `len` elements reorders the
/// list.
fn moves_within(request: BatchMove, count: usize, len: usize) -> bool {
    match request.from == request.to {
        true => request.one_by_one && count > 1,
        false => count < len,
    }
}

/// The elements of `batch` in the order in which they must be pushed to the destination.
fn pushed(batch: &Batch, request: BatchMove) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
    batch.elements(request.reverses() != (request.to == End::Head))
}

/// Removes the elements in `range` from the source list, and pushes `elements` to the destination list.
fn transfer<'w>(
    ctx: &mut Ctx<'_>,
    (from, to): (&Key<'_>, &Key<'_>),
    request: BatchMove,
    range: Range<usize>,
    elements: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
) -> Outcome {
    let limits = limits(ctx);
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(from) else {
        return Ok(());
    };
    list::remove(&mut entry, range, limits);
    let is_empty = is_emptied(&entry);
    db.changed(from.bytes);
    push_to(ctx, to, request.to, elements)?;
    ctx.notify(EventClasses::LIST, pop_event(request.from), from.bytes);
    if is_empty {
        remove_emptied(ctx, from);
    }
    Ok(())
}

/// Propagates the move of the elements, in commands that older servers know.
fn propagate(ctx: &mut Ctx<'_>, args: &Args<'_>, request: BatchMove, batch: &Batch) {
    let [from, to, from_end, to_end] = [1, 2, 3, 4].map(|word| args.get(word));
    if batch.ends.len() == 1 {
        return ctx.propagate_as(&[b"LMOVE", from, to, from_end, to_end]);
    }
    let count = Digits::of_u64(batch.ends.len() as u64);
    let pop: &[u8] = match request.from {
        End::Head => b"LPOP",
        End::Tail => b"RPOP",
    };
    ctx.propagate_as(&[pop, from, count.as_bytes()]);
    let push: &[u8] = match request.to {
        End::Head => b"LPUSH",
        End::Tail => b"RPUSH",
    };
    propagate_push(ctx, &[push, to], pushed(batch, request));
}

/// Propagates the reversal of a whole list. It must not remove all elements first, because a replica would then
/// remove the key.
fn propagate_reversal(ctx: &mut Ctx<'_>, key: &[u8], batch: &Batch) {
    propagate_push(ctx, &[b"RPUSH", key], batch.elements(true));
    let count = Digits::of_u64(batch.ends.len() as u64);
    ctx.propagate_as(&[b"LTRIM", key, count.as_bytes(), b"-1"]);
}

fn propagate_push<'w>(
    ctx: &mut Ctx<'_>,
    head: &[&'w [u8]],
    elements: impl Iterator<Item = &'w [u8]>,
) {
    if ctx.propagation.is_recording() {
        let words: Vec<&[u8]> = head.iter().copied().chain(elements).collect();
        ctx.propagate_as(&words);
    }
}
