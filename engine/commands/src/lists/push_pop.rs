//! Lists: pushing, popping and moving elements at both ends, including the blocking commands.

use super::pages;
use super::{has_len, limits, list_of, row};
use crate::common::{PairLayout, PopEnd, multi_pop, multi_pop_or_wait, pop_or_wait};
use dovetail_base::Micros;
use dovetail_command::collections::{
    finish_removal, has_elements, non_negative, notify_write, remove_emptied, reply_item,
    wait_deadline,
};
use dovetail_command::ctx::{NullReply, WakeOn};
use dovetail_command::options::choice;
use dovetail_command::rows::{
    BLOCKING_GROW, BLOCKING_WRITE, FAST_GROW, FAST_WRITE, GROW, INSERT, MOVED, PER_KEY, TAKE,
};
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{Entry, EventClasses, Key, Stored};
use dovetail_dataset::value::list::{self, End, ListRef};
use dovetail_dataset::value::{Kind, with_text};
use dovetail_memory::Lookup;
use dovetail_resp::Args;

const MPOP_COST: &str = "O(N+M) where N is the number of keys and M the number of elements taken";
const POP_COST: &str = "O(N) where N is the number of elements taken";

const fn pusher(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, -3, since, FAST_GROW, run)
        .cost("O(1) for each element")
        .keys(const { &[Keys::first(INSERT)] })
}

const fn mover(name: &'static str, arity: i16, since: &'static str, run: Handler) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::List, since, "O(1)")
        .keys(MOVED)
}

pub(crate) const SPECS: &[Spec] = &[
    pusher("lpush", "1.0.0", |ctx, args| {
        push_args(ctx, args, End::Head, Missing::Create)
    })
    .pages(pages::head)
    .doc(
        "key element [element ...]",
        "Adds elements to the head of a list.",
    )
    .history(&[("2.4.0", "Several elements.")]),
    pusher("rpush", "1.0.0", |ctx, args| {
        push_args(ctx, args, End::Tail, Missing::Create)
    })
    .pages(pages::tail)
    .doc(
        "key element [element ...]",
        "Adds elements to the tail of a list.",
    )
    .history(&[("2.4.0", "Several elements.")]),
    pusher("lpushx", "2.2.0", |ctx, args| {
        push_args(ctx, args, End::Head, Missing::Ignore)
    })
    .pages(pages::head)
    .doc(
        "key element [element ...]",
        "Adds elements to the head of a list if it exists.",
    )
    .history(&[("4.0.0", "Several elements.")]),
    pusher("rpushx", "2.2.0", |ctx, args| {
        push_args(ctx, args, End::Tail, Missing::Ignore)
    })
    .pages(pages::tail)
    .doc(
        "key element [element ...]",
        "Adds elements to the tail of a list if it exists.",
    )
    .history(&[("4.0.0", "Several elements.")]),
    row("lpop", -2, "1.0.0", FAST_WRITE, |ctx, args| {
        pop(ctx, args, End::Head)
    })
    .pages(pages::lpop)
    .cost(POP_COST)
    .keys(&[Keys::first(TAKE)])
    .doc("key [count]", "Pops elements from the head of a list.")
    .history(&[("6.2.0", "`count`.")]),
    row("rpop", -2, "1.0.0", FAST_WRITE, |ctx, args| {
        pop(ctx, args, End::Tail)
    })
    .pages(pages::rpop)
    .cost(POP_COST)
    .keys(&[Keys::first(TAKE)])
    .doc("key [count]", "Pops elements from the tail of a list.")
    .history(&[("6.2.0", "`count`.")]),
    mover("lmove", 5, "6.2.0", lmove)
        .pages(pages::ends)
        .flags(GROW)
        .doc(
            "source destination <LEFT|RIGHT> <LEFT|RIGHT>",
            "Moves an element from one list to another.",
        ),
    mover("rpoplpush", 3, "1.2.0", |ctx, args| {
        move_or_reply_null(ctx, args, End::Tail, End::Head)
    })
    .pages(pages::ends)
    .flags(GROW)
    .doc(
        "source destination",
        "Moves the last element of a list to the head of another.",
    )
    .deprecated("6.2.0", "`LMOVE` with `RIGHT` and `LEFT`"),
    mover("blmove", 6, "6.2.0", blmove)
        .pages(pages::ends)
        .flags(BLOCKING_GROW)
        .doc(
            "source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout",
            "Moves an element from one list to another; blocks until there is one.",
        ),
    mover("brpoplpush", 4, "2.2.0", brpoplpush)
        .pages(pages::ends)
        .flags(BLOCKING_GROW)
        .doc(
            "source destination timeout",
            "Moves the last element of a list to the head of another; blocks until there is one.",
        )
        .history(&[("6.0.0", "The timeout may be a fraction.")])
        .deprecated("6.2.0", "`BLMOVE` with `RIGHT` and `LEFT`"),
    row("lmpop", -4, "7.0.0", Flags::WRITE, |ctx, args| {
        multi_pop::<End>(ctx, args)
    })
    .pages(pages::counted)
    .cost(MPOP_COST)
    .keys(&[Keys::counted(1, TAKE)])
    .doc(
        "numkeys key [key ...] <LEFT|RIGHT> [COUNT count]",
        "Pops elements from the first list that is not empty.",
    ),
    row("blmpop", -5, "7.0.0", BLOCKING_WRITE, |ctx, args| {
        multi_pop_or_wait::<End>(ctx, args)
    })
    .pages(pages::counted)
    .cost(MPOP_COST)
    .keys(&[Keys::counted(2, TAKE)])
    .doc(
        "timeout numkeys key [key ...] <LEFT|RIGHT> [COUNT count]",
        "Pops elements from the first list that is not empty; blocks until there is one.",
    ),
    row("blpop", -3, "2.0.0", BLOCKING_WRITE, |ctx, args| {
        pop_or_wait(ctx, args, End::Head)
    })
    .pages(pages::ends)
    .cost(PER_KEY)
    .keys(&[Keys::range(1, -2, 1, TAKE)])
    .doc(
        "key [key ...] timeout",
        "Pops the first element of the first list that is not empty; blocks until there is one.",
    )
    .history(&[("6.0.0", "The timeout may be a fraction.")]),
    row("brpop", -3, "2.0.0", BLOCKING_WRITE, |ctx, args| {
        pop_or_wait(ctx, args, End::Tail)
    })
    .pages(pages::ends)
    .cost(PER_KEY)
    .keys(&[Keys::range(1, -2, 1, TAKE)])
    .doc(
        "key [key ...] timeout",
        "Pops the last element of the first list that is not empty; blocks until there is one.",
    )
    .history(&[("6.0.0", "The timeout may be a fraction.")]),
];

/// The behaviour of a push when the key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Missing {
    Create,
    Ignore,
}

/// Replies: the length of the list; 0 if the list does not exist and is not created.
/// Effects: notifies `lpush` or `rpush`.
#[inline]
fn push_args(ctx: &mut Ctx<'_>, args: &Args<'_>, end: End, missing: Missing) -> Outcome {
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

/// Pushes arguments one after the other; creates the list if necessary. Returns its new length.
#[inline]
fn push_to<'w>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    end: End,
    argv: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
) -> Result<usize, CmdError> {
    let pushed = argv.len();
    debug_assert!(pushed > 0, "a new list would be empty");

    let limits = limits(ctx);
    let db = ctx.keyspace.db(ctx.db);
    let (len, stored) = match db.entry(key) {
        Lookup::Occupied(mut entry) => {
            let len = list_of(entry.as_ref())?.len() + argv.len();
            list::push(&mut entry, end, argv.clone(), limits);
            debug_assert!(has_len(&entry, len), "an element was not pushed");
            (len, Stored::Replaced)
        }
        Lookup::Vacant(vacant) => {
            let len = argv.len();
            list::create(vacant, end, argv.clone(), limits);
            (len, Stored::Created)
        }
    };

    db.changed_elements(key.bytes, pushed);
    db.describe_change(key, |edits, entry| edits.pushed(entry, end, argv));
    notify_write(ctx, key, stored, EventClasses::LIST, push_event(end));
    Ok(len)
}

/// Runs LPOP or RPOP: `key [count]`.
/// Replies: an element; with a count an array of at most that many; null when the key does not exist.
fn pop(ctx: &mut Ctx<'_>, args: &Args<'_>, end: End) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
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
    let taken = len.min(count.unwrap_or(1));
    if count.is_some() {
        ctx.reply.array(taken);
    }
    if taken > 0 {
        // This also writes the elements to the reply.
        end.pop(ctx, &key, taken, PairLayout::Flat);
    }
    Ok(())
}

impl PopEnd for End {
    const KIND: Kind = Kind::List;
    const WIDTH: usize = 1;

    fn named(arg: &[u8]) -> Result<Self, CmdError> {
        choice(arg, &[("left", Self::Head), ("right", Self::Tail)]).ok_or(CmdError::Syntax)
    }

    fn pop_event(self) -> &'static str {
        match self {
            Self::Head => "lpop",
            Self::Tail => "rpop",
        }
    }

    fn len_of(entry: Entry<'_>) -> Result<usize, CmdError> {
        Ok(list_of(entry)?.len())
    }

    fn pop(self, ctx: &mut Ctx<'_>, key: &Key<'_>, count: usize, _: PairLayout) {
        let limits = limits(ctx);
        let edited = ctx.keyspace.db(ctx.db).edit(key);
        debug_assert!(edited.is_some(), "the reply announces elements of no list");
        let Some(mut entry) = edited else { return };
        let len = ListRef::of(entry.as_ref()).map_or(0, ListRef::len);
        let reply = &mut ctx.reply;
        let mut written = 0;
        list::pop(&mut entry, self, count, limits, |item| {
            reply_item(reply, item);
            written += 1;
        });
        debug_assert_eq!(written, count, "the elements in the reply");
        finish_removal(ctx, key, EventClasses::LIST, self.pop_event(), count, len);
        let db = ctx.keyspace.peek_db(ctx.db);
        db.describe_change(key, |edits, entry| edits.popped(entry, self, count));
    }
}

fn lmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let from = End::named(args.get(3))?;
    let to = End::named(args.get(4))?;
    move_or_reply_null(ctx, args, from, to)
}

fn blmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let from = End::named(args.get(3))?;
    let to = End::named(args.get(4))?;
    let deadline = wait_deadline(ctx, args.get(5))?;
    let [a, b, c, d] = [1, 2, 3, 4].map(|index| args.get(index));
    ctx.propagate_as(&[b"LMOVE", a, b, c, d]);
    move_or_wait(ctx, args, from, to, deadline)
}

fn brpoplpush(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let deadline = wait_deadline(ctx, args.get(3))?;
    ctx.propagate_as(&[b"RPOPLPUSH", args.get(1), args.get(2)]);
    move_or_wait(ctx, args, End::Tail, End::Head, deadline)
}

/// Moves an element, or replies null if the source does not exist.
fn move_or_reply_null(ctx: &mut Ctx<'_>, args: &Args<'_>, from: End, to: End) -> Outcome {
    if !move_element(ctx, args, from, to)? {
        ctx.reply.null();
    }
    Ok(())
}

/// Moves an element, or blocks the client if the source does not exist: forever without a `deadline`.
fn move_or_wait(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    from: End,
    to: End,
    deadline: Option<Micros>,
) -> Outcome {
    if move_element(ctx, args, from, to)? {
        return Ok(());
    }
    ctx.block_on_keys(1..2, WakeOn::Value(Kind::List), NullReply::Null, deadline)
}

/// Moves an element from the list at argument 1 to the list at argument 2. Returns false, without a
/// reply, if the source does not exist.
///
/// Replies: the element. Errors: the types of both keys are checked before anything changes.
fn move_element(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    from_end: End,
    to_end: End,
) -> Result<bool, CmdError> {
    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    let db = ctx.keyspace.peek_db(ctx.db);
    let Some(source) = db.find(&from) else {
        return Ok(false);
    };

    let source = list_of(source)?;
    let is_same_list = from.bytes == to.bytes;
    let mut target_len = 0;
    if !is_same_list {
        let target = db.find(&to).map(list_of).transpose()?;
        target_len = target.map_or(0, ListRef::len);
    }

    let len = source.len();
    let mut element = Vec::new();
    // Copy the element at that end; `false` ends the visit after it.
    source.visit_from(from_end, &mut |item| {
        with_text(item, |text| element.extend_from_slice(text));
        false
    });

    let is_last_element = len == 1;
    if is_same_list && is_last_element {
        // Only notify, and do not pop: that would remove the key.
        ctx.keyspace.db(ctx.db).changed(from.bytes);
        ctx.notify(EventClasses::LIST, push_event(to_end), to.bytes);
        ctx.notify(EventClasses::LIST, from_end.pop_event(), from.bytes);
    } else {
        let limits = limits(ctx);
        if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&from) {
            list::pop(&mut entry, from_end, 1, limits, |_| {});
        }
        let moved = std::iter::once(&element[..]);
        finish_move(ctx, &from, from_end, &to, to_end, moved, is_last_element)?;
    }

    debug_assert!(
        has_elements(ctx, &from, if is_same_list { len } else { len - 1 }),
        "the source has not lost exactly the element that has moved"
    );
    debug_assert!(
        is_same_list || has_elements(ctx, &to, target_len + 1),
        "the element has not arrived"
    );
    ctx.reply.bulk(&element);
    Ok(true)
}

fn push_event(end: End) -> &'static str {
    match end {
        End::Head => "lpush",
        End::Tail => "rpush",
    }
}

/// Pushes `elements`, which the caller has just removed from the list at `from`, to the list at `to`. Adds the
/// notifications for both lists, and removes the source if it `is_emptied`.
pub(super) fn finish_move<'w>(
    ctx: &mut Ctx<'_>,
    from: &Key<'_>,
    from_end: End,
    to: &Key<'_>,
    to_end: End,
    elements: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    is_emptied: bool,
) -> Outcome {
    // The push counts the elements: a move is one change.
    let db = ctx.keyspace.db(ctx.db);
    db.changed_elements(from.bytes, 0);
    db.describe_change(from, |edits, entry| {
        edits.popped(entry, from_end, elements.len())
    });
    push_to(ctx, to, to_end, elements)?;
    ctx.notify(EventClasses::LIST, from_end.pop_event(), from.bytes);
    if is_emptied {
        remove_emptied(ctx, from);
    }
    Ok(())
}
