//! Lists: reading and changing elements by index or value.

use super::paged::{self, Purpose};
use super::pages;
use super::{has_len, limits, list_of, row};
use crate::common::reserve_for_all;
use dovetail_command::collections::{
    finish_removal, has_elements, notify_key_miss, range_of, read, read_number, reply_item,
};
use dovetail_command::options::{choice, integer, integer_within, is, parse_as};
use dovetail_command::paged::Replied;
use dovetail_command::rows::{DELETE, FAST_READ, GROW, INSERT, READ, UPDATE};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Ctx, Flags, KeyFlags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_dataset::keyspace::cold::ListQuery;
use dovetail_dataset::keyspace::journal::GAPS_MAX;
use dovetail_dataset::value::item_of;
use dovetail_dataset::value::list::{self, End, ListRef};
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[
    row("llen", 2, "1.0.0", FAST_READ, llen)
        .pages(NO_PAGES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns how many elements a list has."),
    row("lindex", 3, "1.0.0", Flags::READONLY, lindex)
        .pages(pages::index)
        .cost("O(N) where N is the number of elements passed over; O(1) at both ends")
        .keys(&[Keys::first(READ)])
        .doc("key index", "Returns the element at an index of a list."),
    row("lrange", 4, "1.0.0", Flags::READONLY, lrange)
        .pages(pages::range)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost(
            "O(S+N) where S is the distance to the nearer end and N the number of elements \
             returned",
        )
        .keys(&[Keys::first(READ)])
        .doc(
            "key start stop",
            "Returns the elements between two indexes of a list.",
        ),
    row("lset", 4, "1.0.0", GROW, lset)
        .pages(pages::index)
        .cost("O(N) where N is the length of the list; O(1) at both ends")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key index element",
            "Replaces the element at an index of a list.",
        ),
    row("ltrim", 4, "1.0.0", Flags::WRITE, ltrim)
        .pages(pages::trim)
        .cost("O(N) where N is the number of elements removed")
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key start stop",
            "Removes all elements of a list outside a range of indexes.",
        ),
    row("lrem", 4, "1.0.0", Flags::WRITE, lrem)
        .pages(pages::searched)
        .cost("O(N+M) where N is the length of the list and M the number of elements removed")
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key count element",
            "Removes the elements of a list that equal a value.",
        ),
    row("linsert", 5, "2.2.0", GROW, linsert)
        .pages(pages::searched)
        .cost("O(N) where N is the number of elements passed over to find the pivot")
        .keys(&[Keys::first(INSERT)])
        .doc(
            "key <BEFORE|AFTER> pivot element",
            "Inserts an element before or after another element of a list.",
        ),
    row("lpos", -3, "6.0.6", Flags::READONLY, lpos)
        .pages(pages::searched)
        .cost("O(N) where N is the number of elements compared")
        .keys(&[Keys::first(READ)])
        .doc(
            "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
            "Returns the indexes of the elements of a list that equal a value.",
        ),
];

fn llen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| Ok(list_of(entry)?.len()))
}

/// Replies: the element, or null. Errors: an invalid index is only an error if the key exists.
fn lindex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, Reply::null, |entry, reply| {
        let list = list_of(entry)?;
        match resolve_index(integer(args.get(2))?, list.len()) {
            Some(index) => {
                let mut written = 0;
                list.range(index..index + 1, |item| {
                    reply_item(reply, item);
                    written += 1;
                });
                debug_assert_eq!(written, 1, "the elements in the reply");
            }
            None => reply.null(),
        }
        Ok(())
    })
}

fn lrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let start = integer(args.get(2))?;
    let stop = integer(args.get(3))?;
    if paged::reply_range(ctx, args, start, stop)? == Replied::Yes {
        return Ok(());
    }

    let missing = |reply: &mut Reply<'_>| reply.array(0);
    read(ctx, args, missing, |entry, reply| {
        let list = list_of(entry)?;
        let range = range_of(start, stop, list.len());
        let len = range.len();
        if len == list.len() {
            reserve_for_all(reply, entry, len);
        }

        let mut written = 0;
        reply.array(len);
        list.range(range, |item| {
            reply_item(reply, item);
            written += 1;
        });
        debug_assert_eq!(written, len, "the elements in the reply");
        Ok(())
    })
}

/// Errors: checked in this order: no such key, wrong type, invalid index.
fn lset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let limits = limits(ctx);
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);
    let mut entry = db.edit(&key).ok_or(CmdError::NoSuchKey)?;
    let len = list_of(entry.as_ref())?.len();
    let index = resolve_index(integer(args.get(2))?, len).ok_or(CmdError::IndexOutOfRange)?;
    list::set(&mut entry, index, args.get(3), limits);
    debug_assert!(has_len(&entry, len), "LSET changes no other element");
    db.changed(key.bytes);
    db.describe_change(&key, |edits, _| edits.list_set(index, args.get(3)));
    ctx.notify(EventClasses::LIST, "lset", key.bytes);
    ctx.reply.ok();
    Ok(())
}

fn ltrim(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let start = integer(args.get(2))?;
    let stop = integer(args.get(3))?;
    let limits = limits(ctx);
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(&key) else {
        ctx.reply.ok();
        return Ok(());
    };
    let len = list_of(entry.as_ref())?.len();
    let kept = range_of(start, stop, len);

    // As in Redis, the key counts as modified for WATCH even if all elements stay.
    if kept.is_empty() {
        db.changed_elements(key.bytes, len);
        db.remove_emptied(&key);
        ctx.notify(EventClasses::LIST, "ltrim", key.bytes);
        ctx.notify(EventClasses::GENERIC, "del", key.bytes);
    } else {
        if kept.end < len {
            list::remove(&mut entry, kept.end..len, limits);
        }
        if kept.start > 0 {
            list::remove(&mut entry, 0..kept.start, limits);
        }
        db.changed_elements(key.bytes, len - kept.len());
        db.describe_change(&key, |edits, entry| {
            edits.popped(entry, End::Head, kept.start);
            edits.popped(entry, End::Tail, len - kept.end);
        });
        ctx.notify(EventClasses::LIST, "ltrim", key.bytes);
    }
    debug_assert!(
        has_elements(ctx, &key, kept.len()),
        "of {len} elements, those in {kept:?} must stay"
    );
    ctx.reply.ok();
    Ok(())
}

/// `LREM key count element`.
/// Replies: how many elements were removed. A negative count searches from the tail, 0 removes all
/// matches.
fn lrem(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // Redis 7.0 also accepts and propagates the one count that cannot be negated.
    let count_min = if ctx.replays_records() {
        i64::MIN
    } else {
        -i64::MAX
    };
    let count = integer_within(args.get(2), count_min, i64::MAX)?;
    let end = if count < 0 { End::Tail } else { End::Head };
    let matches_max = match count {
        0 => usize::MAX,
        _ => usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX),
    };

    let limits = limits(ctx);
    let key = ctx.key(args.get(1));
    let query = ListQuery {
        element: args.get(3),
        end,
        matches_max,
        elements_max: usize::MAX,
    };
    // Only pages in the nodes that have matches. The removal finds them again.
    let paged_matches = paged::search(ctx, &key, &query, Purpose::Change)?;

    let wants_indexes = ctx.keyspace.peek_db(ctx.db).wants_description(&key);
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };
    let list = list_of(entry.as_ref())?;
    let len = list.len();
    // Change data capture can use at most `GAPS_MAX` indexes. One more shows it that there are too many.
    let find = || list.indexes_of(args.get(3), end, matches_max.min(GAPS_MAX + 1));
    let indexes = wants_indexes.then(|| paged_matches.unwrap_or_else(find));
    let removed = list::remove_equal(&mut entry, args.get(3), end, matches_max, limits);
    debug_assert!(
        removed <= matches_max,
        "LREM has removed {removed} of {matches_max}"
    );

    finish_removal(ctx, &key, EventClasses::LIST, "lrem", removed, len);
    if let Some(indexes) = indexes
        && removed > 0
    {
        let db = ctx.keyspace.peek_db(ctx.db);
        db.describe_change(&key, |edits, entry| edits.list_removed(entry, indexes));
    }
    ctx.reply.count(removed);
    Ok(())
}

/// `LINSERT key <BEFORE | AFTER> pivot element`.
/// Replies: the length of the list; 0 if the key does not exist, -1 if the pivot is not found.
fn linsert(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // The distance from the pivot's index to that of the new element.
    let offset = choice(args.get(2), &[("before", 0), ("after", 1)]).ok_or(CmdError::Syntax)?;
    let limits = limits(ctx);
    let key = ctx.key(args.get(1));
    let query = ListQuery {
        element: args.get(3),
        end: End::Head,
        matches_max: 1,
        elements_max: usize::MAX,
    };
    // With tiering, this searches a list that has cold pages, and pages in the node of the pivot.
    // For any other list it returns `None`, and the search happens below.
    let paged_matches = paged::search(ctx, &key, &query, Purpose::Change)?;

    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };
    let list = list_of(entry.as_ref())?;
    let len = list.len();
    let pivot_index = match paged_matches {
        Some(indexes) => indexes.first().copied(),
        None => first_index(list, args.get(3)),
    };
    let Some(pivot_index) = pivot_index else {
        ctx.reply.integer(-1);
        return Ok(());
    };

    debug_assert!(pivot_index < len, "the pivot is no element of the list");
    list::insert(&mut entry, pivot_index + offset, args.get(4), limits);
    debug_assert!(has_len(&entry, len + 1), "LINSERT adds one element");
    db.changed(key.bytes);
    ctx.notify(EventClasses::LIST, "linsert", key.bytes);
    ctx.reply.count(len + 1);
    Ok(())
}

fn first_index(list: ListRef<'_>, wanted: &[u8]) -> Option<usize> {
    let wanted = item_of(wanted);
    let mut at = 0;
    let mut found = false;
    list.visit_from(End::Head, &mut |item| {
        found = item == wanted;
        at += usize::from(!found);
        !found
    });
    found.then_some(at)
}

struct Search {
    /// How many matches to skip, from the option RANK. The sign of RANK sets `end`, where the search starts.
    skip: u64,
    end: End,
    /// COUNT: how many indexes to return, 0 for all. `None`: return one index, not an array.
    count: Option<usize>,
    /// MAXLEN: how many elements to compare at most.
    max_len: Option<usize>,
}

impl Search {
    /// Reads the options of LPOS: RANK, COUNT and MAXLEN.
    fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut search = Self {
            skip: 0,
            end: End::Head,
            count: None,
            max_len: None,
        };

        let mut options = Options::from(args, 3);
        while let Some(arg) = options.next() {
            if is(arg, "rank") {
                let rank = integer_within(options.value()?, -i64::MAX, i64::MAX)?;
                if rank == 0 {
                    return refuse(
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the \
                         second ... or use negative to start from the end of the list",
                    );
                }
                search.end = if rank > 0 { End::Head } else { End::Tail };
                search.skip = rank.unsigned_abs() - 1;
            } else if is(arg, "count") {
                let count = parse_as(options.value()?).ok_or("ERR COUNT can't be negative")?;
                search.count = Some(count);
            } else if is(arg, "maxlen") {
                let max_len = parse_as(options.value()?).ok_or("ERR MAXLEN can't be negative")?;
                // MAXLEN 0 means no limit.
                search.max_len = if max_len == 0 { None } else { Some(max_len) };
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(search)
    }

    /// How many indexes to return at most.
    const fn positions(&self) -> usize {
        match self.count {
            None => 1,
            Some(0) => usize::MAX,
            Some(count) => count,
        }
    }

    /// Finds the indexes of the matches, in search order.
    fn run(&self, list: ListRef<'_>, wanted: &[u8]) -> Vec<usize> {
        let wanted = item_of(wanted);
        let mut found = Vec::new();
        let mut matches = 0;
        let mut compared = 0;
        let positions = self.positions();
        let compared_max = self.max_len.unwrap_or(usize::MAX);

        list.visit_from(self.end, &mut |item| {
            if item == wanted {
                if matches >= self.skip {
                    found.push(match self.end {
                        End::Head => compared,
                        End::Tail => list.len() - 1 - compared,
                    });
                }
                matches += 1;
            }
            compared += 1;
            // Returning false ends the visit.
            found.len() < positions && compared < compared_max
        });

        debug_assert!(
            found.len() <= positions && found.iter().all(|position| *position < list.len()),
            "LPOS finds at most {positions} elements, all of them in the list"
        );
        found
    }
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN len]`. Replies: an index or null; with COUNT
/// an array of indexes.
fn lpos(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let search = Search::read(args)?;
    let key = ctx.key(args.get(1));
    let skip = usize::try_from(search.skip).unwrap_or(usize::MAX);
    let query = ListQuery {
        element: args.get(2),
        end: search.end,
        matches_max: search.positions().saturating_add(skip),
        elements_max: search.max_len.unwrap_or(usize::MAX),
    };

    // With tiering, this searches a list that has cold pages. For any other it returns `None`.
    let paged_matches = paged::search(ctx, &key, &query, Purpose::Count)?;
    let positions = match (ctx.keyspace.peek_db(ctx.db).read(&key), paged_matches) {
        (Some(_), Some(indexes)) => indexes.into_iter().skip(skip).collect(),
        (Some(entry), None) => search.run(list_of(entry)?, args.get(2)),
        (None, _) => {
            notify_key_miss(ctx, &key);
            Vec::new()
        }
    };

    match (search.count, positions.first()) {
        (Some(_), _) => {
            ctx.reply.array(positions.len());
            for position in positions {
                ctx.reply.count(position);
            }
        }
        (None, Some(position)) => ctx.reply.count(*position),
        (None, None) => ctx.reply.null(),
    }
    Ok(())
}

/// Converts `index`, which may count from the end, to a position in a list of `len` elements.
fn resolve_index(index: i64, len: usize) -> Option<usize> {
    let from_end = || len.checked_sub(usize::try_from(index.unsigned_abs()).ok()?);
    let position = usize::try_from(index).ok().or_else(from_end)?;
    (position < len).then_some(position)
}
