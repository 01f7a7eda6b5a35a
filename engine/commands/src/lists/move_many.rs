//! Lists: LMOVEM and BLMOVEM, which move several elements at once.

use super::pages;
use super::push_pop::finish_move;
use super::{limits, list_of, row};
use crate::common::{PopEnd as _, pop_count};
use dovetail_base::number::Digits;
use dovetail_command::collections::{has_elements, propagate_list, wait_deadline};
use dovetail_command::ctx::{NullReply, WakeOn};
use dovetail_command::options::{choice, is};
use dovetail_command::rows::{BLOCKING_GROW, GROW, MOVED};
use dovetail_command::{CmdError, Ctx, Options, Outcome, Spec};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::keyspace::journal::Edits;
use dovetail_dataset::value::list::{self, End, ListRef};
use dovetail_dataset::value::{Kind, with_text};
use dovetail_resp::Args;
use std::ops::Range;

const COST: &str = "O(N) where N is the number of elements moved";

pub(crate) const SPECS: &[Spec] = &[
    row("lmovem", -5, "8.10.0", GROW, lmovem)
        .pages(pages::counted)
        .cost(COST)
        .keys(MOVED)
        .doc(
            "source destination <LEFT|RIGHT> <LEFT|RIGHT> [<COUNT count|EXACTLY count> <OBO|BULK>]",
            "Moves several elements from one list to another.",
        ),
    row("blmovem", -6, "8.10.0", BLOCKING_GROW, blmovem)
        .pages(pages::counted)
        .cost(COST)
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
        return ctx.block_on_keys(1..2, wake, NullReply::NullArray, deadline);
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
    /// Reads both ends, and the options from argument `first_option` on.
    fn read(args: &Args<'_>, first_option: usize) -> Result<Self, CmdError> {
        let from = End::named(args.get(3))?;
        let to = End::named(args.get(4))?;
        let mut request = Self {
            from,
            to,
            count: 1,
            at_least: 0,
            one_by_one: true,
        };

        let mut options = Options::from(args, first_option);
        let Some(arg) = options.next() else {
            return Ok(request);
        };

        let is_exact = is(arg, "exactly");
        if !is_exact && !is(arg, "count") {
            return Err(CmdError::Syntax);
        }
        request.count = pop_count(options.value()?)?;
        request.at_least = if is_exact { request.count } else { 0 };
        let orders = [("obo", true), ("bulk", false)];
        request.one_by_one = choice(options.value()?, &orders).ok_or(CmdError::Syntax)?;
        options.end()?;
        Ok(request)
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

/// Moves elements from the list at argument 1 to the list at argument 2. Returns false if there are not enough.
///
/// Replies: the elements in the order of the destination. Errors: the types of both keys are checked before
/// anything changes.
fn move_elements(ctx: &mut Ctx<'_>, args: &Args<'_>, request: BatchMove) -> Result<bool, CmdError> {
    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    let db = ctx.keyspace.peek_db(ctx.db);
    let Some(source) = db.find(&from) else {
        return Ok(false);
    };
    let source = list_of(source)?;
    let target = db.find(&to).map(list_of).transpose()?;
    let target_len = target.map_or(0, ListRef::len);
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

    // A move within one list that leaves its order as it is changes nothing.
    let is_same_list = from.bytes == to.bytes;
    let reorders = if request.from == request.to {
        request.one_by_one && count > 1
    } else {
        count < len
    };
    if !is_same_list || reorders {
        transfer(ctx, &from, &to, request, &batch, range, len)?;
        // The whole list was reversed. A replica must not pop all elements first: that would
        // remove its key.
        if is_same_list && count == len {
            propagate_reversal(ctx, from.bytes, &batch)
        } else {
            propagate(ctx, args, request, &batch)
        }

        let moved = if is_same_list { 0 } else { count };
        debug_assert!(
            has_elements(ctx, &from, len - moved) && has_elements(ctx, &to, target_len + moved),
            "the source has not lost exactly the {moved} elements that have arrived"
        );
    }

    ctx.reply.bulks(batch.elements(request.reverses()));
    Ok(true)
}

/// Removes the elements in `range`, of which `batch` is a copy, from the list at `from`, and pushes
/// them to the list at `to`. `source_len` is the length of the source before that.
fn transfer(
    ctx: &mut Ctx<'_>,
    from: &Key<'_>,
    to: &Key<'_>,
    request: BatchMove,
    batch: &Batch,
    range: Range<usize>,
    source_len: usize,
) -> Outcome {
    // When elements move to the end that they came from, leave the first one in the list and push
    // the others past it. So the list is never empty in between, and its key keeps its expire time.
    let is_same_end = from.bytes == to.bytes && request.from == request.to;
    let kept = usize::from(is_same_end);
    let removed = match request.from {
        End::Head => range.start + kept..range.end,
        End::Tail => range.start..range.end - kept,
    };

    let limits = limits(ctx);
    let is_emptied = removed.len() == source_len;
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(from) {
        list::remove(&mut entry, removed, limits);
    }

    // `finish_move` tells change data capture of a pop, but the removed elements were not at the end.
    if is_same_end && let Some(journal) = ctx.keyspace.journal() {
        journal
            .borrow_mut()
            .edit(ctx.db, from.bytes, Edits::give_up);
    }

    let elements = pushed(batch, request).skip(kept);
    finish_move(
        ctx,
        from,
        request.from,
        to,
        request.to,
        elements,
        is_emptied,
    )
}

/// The elements of `batch` in the order in which they must be pushed to the destination.
fn pushed(batch: &Batch, request: BatchMove) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
    batch.elements(request.reverses() != (request.to == End::Head))
}

/// Propagates the move of the elements, in commands that older servers know.
fn propagate(ctx: &mut Ctx<'_>, args: &Args<'_>, request: BatchMove, batch: &Batch) {
    let [from, to, from_end, to_end] = [1, 2, 3, 4].map(|index| args.get(index));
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
    propagate_list(ctx, &[push, to], pushed(batch, request));
}

/// Propagates the reversal of a whole list. It must not remove all elements first, because a replica would then
/// remove the key.
fn propagate_reversal(ctx: &mut Ctx<'_>, key: &[u8], batch: &Batch) {
    propagate_list(ctx, &[b"RPUSH", key], batch.elements(true));
    let count = Digits::of_u64(batch.ends.len() as u64);
    ctx.propagate_as(&[b"LTRIM", key, count.as_bytes(), b"-1"]);
}
