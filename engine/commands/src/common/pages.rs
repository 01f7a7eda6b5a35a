//! Which pages of a hash, a set or a sorted set the commands need.

use dovetail_base::number::{parse_i64, parse_u64};
use dovetail_command::cursor::Cursor;
use dovetail_command::options::{is, parse_positive};
use dovetail_dataset::keyspace::cold::{FrozenElements, page_in_if_few};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::draw::Draw;
use dovetail_dataset::value::table::Table;
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;

/// The `COUNT` of a scan that has none.
const SCAN_COUNT: u64 = 10;

fn page_in<'a>(
    value: &mut Value,
    fields: impl Iterator<Item = &'a [u8]>,
    from: &mut dyn PageReader,
) {
    for field in fields {
        match value {
            Value::Hash(table) | Value::Set(table) => table.page_in_field(field, from),
            Value::Zset(zset) => drop(zset.page_in_member(field, from)),
            _ => return,
        }
    }
}

/// The field or member after the key, as in HGET.
pub(crate) fn first_element(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    page_in(value, args.iter_from(2).take(1), from);
}

/// The last argument, as in SMOVE.
pub(crate) fn last_element(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    page_in(value, args.iter_from(args.len() - 1), from);
}

/// All arguments after the key, as in SADD.
pub(crate) fn all_elements(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    page_in(value, args.iter_from(2), from);
}

/// The elements after `FIELDS numfields` or `MEMBERS nummembers`, as in HEXPIRE.
pub(crate) fn counted_elements(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    page_in(value, counted(args, 1), from);
}

/// The fields of the pairs after `FIELDS numfields`, as in HSETEX.
pub(crate) fn counted_pairs(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    page_in(value, counted(args, 2), from);
}

/// The names in a counted list whose elements have `width` arguments. In a valid request, no option has the keyword as
/// its value.
fn counted<'a>(args: &Args<'a>, width: usize) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let is_keyword = |arg: &[u8]| is(arg, "fields") || is(arg, "members");
    let mut list = args.iter_from(2).skip_while(move |arg| !is_keyword(arg));
    let count = list.nth(1).and_then(parse_positive).unwrap_or(0);
    list.step_by(width).take(count)
}

/// The fields of pairs, as in HSET.
pub(crate) fn paired_fields(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    page_in(value, args.iter_from(2).step_by(2), from);
}

/// HSCAN, SSCAN and ZSCAN. Their step ends at the first cold page.
pub(crate) fn scanned(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let options = args.iter_from(3).zip(args.iter_from(3).skip(1));
    let counts = options.filter(|(name, _)| is(name, "count"));
    let count = counts.filter_map(|(_, count)| parse_u64(count)).max();
    let count = count.unwrap_or(SCAN_COUNT);
    match (value, Cursor::read(args.get(2)).map(Cursor::position)) {
        (Value::Hash(table) | Value::Set(table), Ok(position)) => {
            table.page_in_scan(position, count, from)
        }
        (Value::Zset(zset), Ok(position)) => zset.page_in_scan(position, count, from),
        _ => {}
    }
}

/// HGETALL, SMEMBERS and similar commands, which stream a long reply.
pub(crate) fn listed(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if matches!(value, Value::Hash(_) | Value::Set(_)) {
        page_in_if_few(from, |from| value.page_in(from));
    }
}

/// SRANDMEMBER and similar commands. With a large count, they stream their reply.
pub(crate) fn sampled(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let count = args.try_get(2).map_or(Some(1), parse_i64);
    let count = count.map(|count| usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX));
    let is_collection = matches!(value, Value::Hash(_) | Value::Set(_) | Value::Zset(_));
    if !is_collection || count.is_none_or(|count| Draw::suits(value, count)) {
        return;
    }

    if args.len() > 2 {
        page_in_if_few(from, |from| value.page_in(from));
    } else {
        value.page_in(from);
    }
}

/// All elements of `table`, for such a reply.
pub(crate) fn frozen(table: &Table) -> FrozenElements {
    FrozenElements::new(table.pieces(0).map(|(piece, _)| piece))
}

/// SPOP. For a small count, the handler draws first and then asks for the pages.
pub(crate) fn drawn(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let count = args.try_get(2).map_or(Some(1), parse_i64);
    let count = count.map(|count| usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX));
    if matches!(value, Value::Hash(_) | Value::Set(_) | Value::Zset(_))
        && count.is_some_and(|count| !Draw::suits(value, count))
    {
        value.page_in(from);
    }
}
