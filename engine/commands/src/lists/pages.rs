//! Which pages of a list each command needs. A command with wrong arguments needs none: it fails before it looks at elements.
//!
//! A command that removes elements also needs the first one that stays: the list may become a single listpack.

use dovetail_base::number::parse_i64;
use dovetail_command::collections::range_of;
use dovetail_command::options::is;
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::list::End;
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;

/// Pages in `count` elements at `end`.
fn page_in_end(value: &mut Value, end: End, count: usize, from: &mut dyn PageReader) {
    if let Value::List(list) = value {
        let range = match end {
            End::Head => 0..count,
            End::Tail => list.len().saturating_sub(count)..list.len(),
        };
        list.page_in_range(range, from);
    }
}

/// The count in argument `at`, and one more.
fn popped(args: &Args<'_>, at: usize) -> usize {
    let count = args.try_get(at).map_or(Some(1), parse_i64);
    count.map_or(0, |count| {
        usize::try_from(count).unwrap_or(0).saturating_add(1)
    })
}

/// LPUSH and LPUSHX.
pub(super) fn head(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::List(list) = value {
        list.page_in_for_push(End::Head, from);
    }
}

/// RPUSH and RPUSHX.
pub(super) fn tail(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::List(list) = value {
        list.page_in_for_push(End::Tail, from);
    }
}

/// LPOP.
pub(super) fn lpop(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    page_in_end(value, End::Head, popped(args, 2), from);
}

/// RPOP.
pub(super) fn rpop(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    page_in_end(value, End::Tail, popped(args, 2), from);
}

/// The commands that take or put one element, at either end.
pub(super) fn ends(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    page_in_end(value, End::Head, 2, from);
    page_in_end(value, End::Tail, 2, from);
}

/// LMPOP, LMOVEM and their blocking forms. A key with the name of an option only makes it fetch too much.
pub(super) fn counted(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let is_option = |at: &usize| is(args.get(*at), "count") || is(args.get(*at), "exactly");
    let counts = (1..args.len())
        .filter(is_option)
        .map(|at| popped(args, at + 1));
    let count = counts.max().unwrap_or(0).max(2);
    for (name, end) in [("left", End::Head), ("right", End::Tail)] {
        if args.iter_from(1).any(|arg| is(arg, name)) {
            page_in_end(value, end, count, from);
        }
    }
}

/// The indexes from argument 2 to argument `stop`.
fn indexes(args: &Args<'_>, stop: usize, len: usize) -> std::ops::Range<usize> {
    let bounds = parse_i64(args.get(2)).zip(parse_i64(args.get(stop)));
    bounds.map_or(0..0, |(start, stop)| range_of(start, stop, len))
}

/// LINDEX and LSET.
pub(super) fn index(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::List(list) = value {
        list.page_in_range(indexes(args, 2, list.len()), from);
    }
}

/// LRANGE.
pub(super) fn range(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::List(list) = value {
        let range = indexes(args, 3, list.len());
        page_in_if_few(from, |from| list.page_in_range(range.clone(), from));
    }
}

/// LPOS, LREM and LINSERT, which search a longer list in slices.
pub(super) fn searched(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if matches!(value, Value::List(_)) {
        page_in_if_few(from, |from| value.page_in(from));
    }
}

/// LTRIM drops whole nodes without reading them.
pub(super) fn trim(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::List(list) = value
        && let kept = indexes(args, 3, list.len())
        && !kept.is_empty()
    {
        list.page_in_range(kept.start..kept.start + 1, from);
        list.page_in_range(kept.end - 1..kept.end, from);
    }
}
