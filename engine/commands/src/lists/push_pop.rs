//! Lists: pushing, popping and moving elements at both ends, including the blocking commands.

use super::{has_len, is_emptied, limits, list_of};
use crate::rows::{FAST_GROW, FAST_WRITE, GROW, INSERT, MOVED, PER_KEY, TAKE};
use dovetail_base::Micros;
use dovetail_base::number::Digits;
use dovetail_context::collections::{
    MultiPop, first_existing, has_elements, non_negative, notify_write, remove_emptied, reply_item,
    wait_deadline,
};
use dovetail_context::ctx::{NullReply, WakeOn};
use dovetail_context::options::is;
use dovetail_context::spec::Handler;
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key, Stored};
use dovetail_dataset::value::list::{self, End, ListRef};
use dovetail_dataset::value::{Kind, with_text};
use dovetail_memory::Lookup;
use dovetail_resp::Args;

const MPOP_COST: &str = "O(N+M) where N is the number of keys and M the number of elements taken";
const POP_COST: &str = "O(N) where N is the number of elements taken";

const fn pusher(name: &'static str, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, -3, run)
        .of(Group::List, since, "O(1) for each element")
        .flags(FAST_GROW)
        .keys(const { &[Keys::first(INSERT)] })
}

const fn mover(name: &'static str, arity: i16, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::List, since, "O(1)")
        .keys(MOVED)
}

pub(crate) const SPECS: &[Spec] = &[
    pusher("lpush", lpush, "1.0.0")
        .doc(
            "key element [element ...]",
            "Adds elements to the head of a list.",
        )
        .history(&[("2.4.0", "Several elements.")]),
    pusher("rpush", rpush, "1.0.0")
        .doc(
            "key element [element ...]",
            "Adds elements to the tail of a list.",
        )
        .history(&[("2.4.0", "Several elements.")]),
    pusher("lpushx", lpushx, "2.2.0")
        .doc(
            "key element [element ...]",
            "Adds elements to the head of a list if it exists.",
        )
        .history(&[("4.0.0", "Several elements.")]),
    pusher("rpushx", rpushx, "2.2.0")
        .doc(
            "key element [element ...]",
            "Adds elements to the tail of a list if it exists.",
        )
        .history(&[("4.0.0", "Several elements.")]),
    Spec::new("lpop", -2, lpop)
        .of(Group::List, "1.0.0", POP_COST)
        .flags(FAST_WRITE)
        .keys(&[Keys::first(TAKE)])
        .doc("key [count]", "Pops elements from the head of a list.")
        .history(&[("6.2.0", "`count`.")]),
    Spec::new("rpop", -2, rpop)
        .of(Group::List, "1.0.0", POP_COST)
        .flags(FAST_WRITE)
        .keys(&[Keys::first(TAKE)])
        .doc("key [count]", "Pops elements from the tail of a list.")
        .history(&[("6.2.0", "`count`.")]),
    mover("lmove", 5, lmove, "6.2.0").flags(GROW).doc(
        "source destination <LEFT|RIGHT> <LEFT|RIGHT>",
        "Moves an element from one list to another.",
    ),
    mover("rpoplpush", 3, rpoplpush, "1.2.0")
        .flags(GROW)
        .doc(
            "source destination",
            "Moves the last element of a list to the head of another.",
        )
        .deprecated("6.2.0", "`LMOVE` with `RIGHT` and `LEFT`"),
    mover("blmove", 6, blmove, "6.2.0")
        .flags(GROW.union(Flags::BLOCKING))
        .doc(
            "source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout",
            "Moves an element from one list to another; blocks until there is one.",
        ),
    mover("brpoplpush", 4, brpoplpush, "2.2.0")
        .flags(GROW.union(Flags::BLOCKING))
        .doc(
            "source destination timeout",
            "Moves the last element of a list to the head of another; blocks until there is one.",
        )
        .history(&[("6.0.0", "The timeout may be a fraction.")])
        .deprecated("6.2.0", "`BLMOVE` with `RIGHT` and `LEFT`"),
    Spec::new("lmpop", -4, lmpop)
        .of(Group::List, "7.0.0", MPOP_COST)
        .flags(Flags::WRITE)
        .keys(&[Keys::counted(1, TAKE)])
        .doc(
            "numkeys key [key ...] <LEFT|RIGHT> [COUNT count]",
            "Pops elements from the first list that is not empty.",
        ),
    Spec::new("blmpop", -5, blmpop)
        .of(Group::List, "7.0.0", MPOP_COST)
        .flags(Flags::WRITE.union(Flags::BLOCKING))
        .keys(&[Keys::counted(2, TAKE)])
        .doc(
            "timeout numkeys key [key ...] <LEFT|RIGHT> [COUNT count]",
            "Pops elements from the first list that is not empty; blocks until there is one.",
        ),
    Spec::new("blpop", -3, blpop)
        .of(Group::List, "2.0.0", PER_KEY)
        .flags(Flags::WRITE.union(Flags::BLOCKING))
        .keys(&[Keys::range(1, -2, 1, TAKE)])
        .doc(
            "key [key ...] timeout",
            "Pops the first element of the first list that is not empty; blocks until there is one.",
        )
        .history(&[("6.0.0", "The timeout may be a fraction.")]),
    Spec::new("brpop", -3, brpop)
        .of(Group::List, "2.0.0", PER_KEY)
        .flags(Flags::WRITE.union(Flags::BLOCKING))
        .keys(&[Keys::range(1, -2, 1, TAKE)])
        .doc(
            "key [key ...] timeout",
            "Pops the last element of the first list that is not empty; blocks until there is one.",
        )
        .history(&[("6.0.0", "The timeout may be a fraction.")]),
];

fn lpush(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    push_words(ctx, args, End::Head, Missing::Create)
}

fn rpush(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    push_words(ctx, args, End::Tail, Missing::Create)
}

fn lpushx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    push_words(ctx, args, End::Head, Missing::Ignore)
}

fn rpushx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    push_words(ctx, args, End::Tail, Missing::Ignore)
}

/// The behaviour of a push when the key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Missing {
    Create,
    Ignore,
}

/// Replies: the length of the list; 0 if the list does not exist and is not created.
/// Effects: notifies `lpush` or `rpush`.
#[inline]
fn push_words(ctx: &mut Ctx<'_>, args: &Args<'_>, end: End, missing: Missing) -> Outcome {
    let key = ctx.key(args.get(1));
    if missing == Missing::Ignore {
        let found = ctx.keyspace.peek_db(ctx.db).find(&key);
        if found.map(list_of).transpose()?.is_none() {
            ctx.reply.integer(0);
            return Ok(());
        }
    }
    let len = push_to(ctx, &key, end, args.iter_from(2))?;
    debug_assert!(
        missing == Missing::Create || len > args.len() - 2,
        "LPUSHX and RPUSHX create no list"
    );
    ctx.reply.count(len);
    Ok(())
}

/// Pushes words one after the other; creates the list if necessary. Returns its new length.
#[inline]
pub(super) fn push_to<'w>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    end: End,
    words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
) -> Result<usize, CmdError> {
    debug_assert!(words.len() > 0, "a new list would be empty");
    let limits = limits(ctx);
    let db = ctx.keyspace.db(ctx.db);
    let (len, stored) = match db.entry(key) {
        Lookup::Occupied(mut entry) => {
            let len = list_of(entry.as_ref())?.len() + words.len();
            list::push(&mut entry, end, words, limits);
            debug_assert!(has_len(&entry, len), "an element was not pushed");
            (len, Stored::Replaced)
        }
        Lookup::Vacant(place) => {
            let len = words.len();
            list::create(place, end, words, limits);
            (len, Stored::Created)
        }
    };
    db.changed(key.bytes);
    if !ctx.keyspace.notifies().is_empty() {
        notify_write(ctx, key, stored, EventClasses::LIST, push_event(end));
    }
    Ok(len)
}

fn lpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop(ctx, args, End::Head)
}

fn rpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop(ctx, args, End::Tail)
}

/// Replies: an element; with a count an array of at most that many; null when the key does not exist.
fn pop(ctx: &mut Ctx<'_>, args: &Args<'_>, end: End) -> Outcome {
    if args.len() > 3 {
        return Err(CmdError::Arity(ctx.command_name().into()));
    }
    let count = args.try_get(2).map(non_negative).transpose()?;
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).find(&key) else {
        match count {
            Some(_) => ctx.reply.null_array(),
            None => ctx.reply.null(),
        }
        return Ok(());
    };
    let len = list_of(entry)?.len();
    let taken = match count {
        Some(count) => {
            let taken = len.min(usize::try_from(count).unwrap_or(usize::MAX));
            ctx.reply.array(taken);
            taken
        }
        None => 1,
    };
    if taken > 0 {
        pop_elements(ctx, &key, end, taken);
    }
    Ok(())
}

/// Pops `count` elements and writes them to the reply. The list must have that many.
fn pop_elements(ctx: &mut Ctx<'_>, key: &Key<'_>, end: End, count: usize) {
    let limits = limits(ctx);
    let db = ctx.keyspace.db(ctx.db);
    let edited = db.edit(key);
    debug_assert!(
        edited.is_some(),
        "the reply announces {count} elements of no list"
    );
    let Some(mut entry) = edited else {
        return;
    };
    let len = ListRef::of(entry.as_ref()).map_or(0, ListRef::len);
    debug_assert!(
        count <= len,
        "the reply announces {count} of {len} elements"
    );
    let (reply, mut shown) = (&mut ctx.reply, 0);
    list::pop(&mut entry, end, count, limits, |item| {
        reply_item(reply, item);
        shown += 1;
    });
    debug_assert_eq!(shown, count, "the elements in the reply");
    let is_empty = is_emptied(&entry);
    db.changed(key.bytes);
    ctx.notify(EventClasses::LIST, pop_event(end), key.bytes);
    if is_empty {
        remove_emptied(ctx, key);
    }
    debug_assert!(
        has_elements(ctx, key, len - count),
        "a list of {len} elements has lost another number than {count}"
    );
}

fn lmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = (end_of(args.get(3))?, end_of(args.get(4))?);
    move_element_or(ctx, args, (from, to), |ctx| ctx.reply.null())
}

fn rpoplpush(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    move_element_or(ctx, args, (End::Tail, End::Head), |ctx| ctx.reply.null())
}

fn blmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = (end_of(args.get(3))?, end_of(args.get(4))?);
    let deadline = wait_deadline(ctx, args.get(5))?;
    let [a, b, c, d] = [1, 2, 3, 4].map(|word| args.get(word));
    ctx.propagate_as(&[b"LMOVE", a, b, c, d]);
    move_element_or(ctx, args, (from, to), |ctx| wait_to_move(ctx, deadline))
}

fn brpoplpush(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let deadline = wait_deadline(ctx, args.get(3))?;
    ctx.propagate_as(&[b"RPOPLPUSH", args.get(1), args.get(2)]);
    move_element_or(ctx, args, (End::Tail, End::Head), |ctx| {
        wait_to_move(ctx, deadline)
    })
}

fn wait_to_move(ctx: &mut Ctx<'_>, deadline: Option<Micros>) {
    ctx.block_on_keys(1..2, WakeOn::Value(Kind::List), NullReply::Null, deadline);
}

/// Moves an element from the list at word 1 to the list at word 2. Calls `otherwise` if the source does
/// not exist.
///
/// Replies: the element. Errors: the types of both keys are checked before anything changes.
fn move_element_or(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    (from_end, to_end): (End, End),
    otherwise: impl FnOnce(&mut Ctx<'_>),
) -> Outcome {
    let (from, to) = (ctx.key(args.get(1)), ctx.key(args.get(2)));
    let db = ctx.keyspace.peek_db(ctx.db);
    let Some(source) = db.find(&from) else {
        otherwise(ctx);
        return Ok(());
    };
    let source = list_of(source)?;
    let mut len_of_target = 0;
    if from.bytes != to.bytes {
        let target = db.find(&to).map(list_of).transpose()?;
        len_of_target = target.map_or(0, ListRef::len);
    }
    let len = source.len();
    let mut element = Vec::new();
    source.visit_from(from_end, &mut |item| {
        with_text(item, |text| element.extend_from_slice(text));
        false
    });
    if from.bytes == to.bytes && len == 1 {
        // Source and destination are the same one-element list. Only notify, and do not pop: that would remove the
        // key.
        ctx.keyspace.db(ctx.db).changed(from.bytes);
        ctx.notify(EventClasses::LIST, push_event(to_end), to.bytes);
        ctx.notify(EventClasses::LIST, pop_event(from_end), from.bytes);
    } else {
        move_element(ctx, &from, &to, (from_end, to_end), &element)?;
    }
    debug_assert!(
        has_elements(ctx, &from, len - usize::from(from.bytes != to.bytes)),
        "the source has not lost exactly the element that has moved"
    );
    debug_assert!(
        from.bytes == to.bytes || has_elements(ctx, &to, len_of_target + 1),
        "the element has not arrived"
    );
    ctx.reply.bulk(&element);
    Ok(())
}

fn move_element(
    ctx: &mut Ctx<'_>,
    from: &Key<'_>,
    to: &Key<'_>,
    (from_end, to_end): (End, End),
    element: &[u8],
) -> Outcome {
    let limits = limits(ctx);
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(from) else {
        return Ok(());
    };
    list::pop(&mut entry, from_end, 1, limits, |_| {});
    let is_empty = is_emptied(&entry);
    db.changed(from.bytes);
    push_to(ctx, to, to_end, std::iter::once(element))?;
    ctx.notify(EventClasses::LIST, pop_event(from_end), from.bytes);
    if is_empty {
        remove_emptied(ctx, from);
    }
    Ok(())
}

fn lmpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = MultiPop::read(args, 1, end_of)?;
    if !pop_first_existing(ctx, args, &request)? {
        ctx.reply.null_array();
    }
    Ok(())
}

fn blmpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = MultiPop::read(args, 2, end_of)?;
    let deadline = wait_deadline(ctx, args.get(1))?;
    if !pop_first_existing(ctx, args, &request)? {
        ctx.block_on_keys(
            request.keys,
            WakeOn::Value(Kind::List),
            NullReply::NullArray,
            deadline,
        );
    }
    Ok(())
}

/// Pops from the first existing list. Returns whether there was one.
///
/// Replies: its key and an array of the elements.
fn pop_first_existing(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: &MultiPop<End>,
) -> Result<bool, CmdError> {
    let Some((key, entry)) = first_existing(ctx, args, request.keys.clone()) else {
        return Ok(false);
    };
    let count = list_of(entry)?.len().min(request.count);
    debug_assert!(count > 0, "a list that exists has an element to pop");
    ctx.reply.array(2);
    ctx.reply.bulk(key.bytes);
    ctx.reply.array(count);
    pop_elements(ctx, &key, request.end, count);
    let taken = Digits::of_u64(count as u64);
    ctx.propagate_as(&[
        pop_event(request.end).as_bytes(),
        key.bytes,
        taken.as_bytes(),
    ]);
    Ok(true)
}

fn blpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop_or_wait(ctx, args, End::Head)
}

fn brpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop_or_wait(ctx, args, End::Tail)
}

/// Replies: key and element; null after the timeout.
fn pop_or_wait(ctx: &mut Ctx<'_>, args: &Args<'_>, end: End) -> Outcome {
    let last = args.len() - 1;
    debug_assert!(last > 1, "the words have no key to wait for");
    let deadline = wait_deadline(ctx, args.get(last))?;
    let Some((key, entry)) = first_existing(ctx, args, 1..last) else {
        ctx.block_on_keys(
            1..last,
            WakeOn::Value(Kind::List),
            NullReply::NullArray,
            deadline,
        );
        return Ok(());
    };
    list_of(entry)?;
    ctx.reply.array(2);
    ctx.reply.bulk(key.bytes);
    pop_elements(ctx, &key, end, 1);
    ctx.propagate_as(&[pop_event(end).as_bytes(), key.bytes]);
    Ok(())
}

/// Parses LEFT or RIGHT.
pub(super) fn end_of(word: &[u8]) -> Result<End, CmdError> {
    if is(word, "left") {
        Ok(End::Head)
    } else if is(word, "right") {
        Ok(End::Tail)
    } else {
        Err(CmdError::Syntax)
    }
}

fn push_event(end: End) -> &'static str {
    match end {
        End::Head => "lpush",
        End::Tail => "rpush",
    }
}

pub(super) fn pop_event(end: End) -> &'static str {
    match end {
        End::Head => "lpop",
        End::Tail => "rpop",
    }
}
