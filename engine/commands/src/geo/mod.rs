//! GEO commands, which use sorted sets whose scores encode positions. Here: GEOADD, and reading single members.
//!
//! Not here: searching (`search`) with its arguments (`request`), and the geometry.

mod geometry;
mod pages;
mod request;
pub(crate) mod search;

use crate::common::pages::all_elements;
use crate::common::propagate_zadd;
use dovetail_base::number::Digits;
use dovetail_command::collections::read;
use dovetail_command::ctx::NullReply;
use dovetail_command::options::{choice, double, is};
use dovetail_command::rows::{GROW, READ, UPDATE};
use dovetail_command::sorted_sets::{AddOptions, add_members, zset_of};
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_resp::{Args, Reply};
use geometry::Point;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Geo, since, "O(1)")
}

pub(crate) const SPECS: &[Spec] = &[
    row("geoadd", -5, "3.2.0", GROW, geoadd)
        .pages(pages::added)
        .cost("O(log(N)) for each place, where N is the size of the sorted set")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key [NX|XX] [CH] longitude latitude member [longitude latitude member ...]",
            "Adds geo points to a sorted set, or moves them.",
        )
        .history(&[("6.2.0", "`CH`, `NX` and `XX`.")]),
    row("geopos", -2, "3.2.0", Flags::READONLY, |ctx, args| {
        reply_each(ctx, args, NullReply::NullArray, reply_point)
    })
    .pages(all_elements)
    .cost("O(1) for each member")
    .keys(&[Keys::first(READ)])
    .doc(
        "key [member [member ...]]",
        "Returns the longitude and the latitude of members.",
    ),
    row("geodist", -4, "3.2.0", Flags::READONLY, geodist)
        .pages(all_elements)
        .keys(&[Keys::first(READ)])
        .doc(
            "key member1 member2 [M|KM|FT|MI]",
            "Returns the distance between two members.",
        ),
    row("geohash", -2, "3.2.0", Flags::READONLY, geohash)
        .pages(all_elements)
        .cost("O(1) for each member")
        .keys(&[Keys::first(READ)])
        .doc(
            "key [member [member ...]]",
            "Returns the positions of members as Geohash strings.",
        ),
];

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]`.
/// Replies: how many members are new; with CH how many are new or were moved.
/// Effects: propagated as ZADD, so that rounding on other machines does not matter.
fn geoadd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut add_options = AddOptions::default();
    let mut counts_changed = false;
    let mut first = 2;
    while let Some(arg) = args.try_get(first) {
        let option = match arg {
            _ if is(arg, "nx") => &mut add_options.only_new,
            _ if is(arg, "xx") => &mut add_options.only_existing,
            _ if is(arg, "ch") => &mut counts_changed,
            _ => break,
        };
        *option = true;
        first += 1;
    }

    let count = args.len() - first;
    let is_contradiction = add_options.only_new && add_options.only_existing;
    if count == 0 || !count.is_multiple_of(3) || is_contradiction {
        return Err(CmdError::Syntax);
    }

    let mut points = Vec::with_capacity(count / 3);
    for index in (first..args.len()).step_by(3) {
        let point = point_at(args.get(index), args.get(index + 1))?;
        points.push((args.get(index + 2), point.score()));
    }

    let key = ctx.key(args.get(1));
    let tally = add_members(ctx, &key, points.len(), |index| points[index], add_options)?;
    if tally.added + tally.changed > 0 {
        let condition = if add_options.only_new {
            Some("NX")
        } else if add_options.only_existing {
            Some("XX")
        } else {
            None
        };
        propagate_zadd(ctx, key.bytes, condition, &points);
    }

    ctx.reply.count(if counts_changed {
        tally.added + tally.changed
    } else {
        tally.added
    });
    Ok(())
}

fn geohash(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let hash = |reply: &mut Reply<'_>, point: Point| reply.bulk(&point.geohash());
    reply_each(ctx, args, NullReply::Null, hash)
}

/// Replies for GEOPOS and GEOHASH: an array with an element for each requested member. `found` writes the element
/// for a member that exists, `missing` for one that does not.
fn reply_each(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    missing: NullReply,
    found: impl Fn(&mut Reply<'_>, Point),
) -> Outcome {
    let members = args.len() - 2;
    let all_missing = |reply: &mut Reply<'_>| {
        reply.array(members);
        (0..members).for_each(|_| missing.write(reply));
    };

    read(ctx, args, all_missing, |entry, reply| {
        let zset = zset_of(entry)?;
        reply.array(members);
        for member in args.iter_from(2) {
            match zset.score(member) {
                Some(score) => found(reply, Point::of_score(score)),
                None => missing.write(reply),
            }
        }
        Ok(())
    })
}

fn geodist(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let unit = match args.len() {
        4 => 1.0,
        5 => meters_per_unit(args.get(4))?,
        _ => return Err(CmdError::Syntax),
    };
    read(ctx, args, Reply::null, |entry, reply| {
        let zset = zset_of(entry)?;
        let [from, to] = [2, 3].map(|index| zset.score(args.get(index)).map(Point::of_score));
        match from.zip(to) {
            Some((from, to)) => reply_distance(reply, from.distance(to) / unit),
            None => reply.null(),
        }
        Ok(())
    })
}

/// Parses a unit of length.
fn meters_per_unit(arg: &[u8]) -> Result<f64, CmdError> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    Ok(choice(arg, &units).ok_or("ERR unsupported unit provided. please use M, KM, FT, MI")?)
}

fn point_at(longitude: &[u8], latitude: &[u8]) -> Result<Point, CmdError> {
    let longitude = double(longitude)?;
    let latitude = double(latitude)?;
    let point = Point {
        longitude,
        latitude,
    };
    if !point.is_on_map() {
        let text = format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
        return Err(CmdError::text(text));
    }
    Ok(point)
}

fn reply_point(reply: &mut Reply<'_>, point: Point) {
    reply.array(2);
    reply.double(point.longitude);
    reply.double(point.latitude);
}

/// Writes a distance with four decimals.
fn reply_distance(reply: &mut Reply<'_>, distance: f64) {
    const DECIMALS: i64 = 10_000;
    /// Up to this value, an `f64` holds every whole number exactly.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    debug_assert!(distance >= 0.0, "a distance of {distance}");

    let units = distance * DECIMALS as f64;
    // The product has a rounding error, so a fraction near 0.5 could be rounded the wrong way.
    let rounds_safely = (units.fract() - 0.5).abs() > 0.001;
    if !rounds_safely || units >= EXACT_MAX {
        reply.bulk(format!("{distance:.4}").as_bytes());
        return;
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "a whole number within the limit"
    )]
    let units = units.round() as i64;
    let whole = units / DECIMALS;
    let decimals = units % DECIMALS;
    let whole = Digits::of(whole);
    // Adding `DECIMALS` keeps the leading zeros. Its digit 1 is cut off below.
    let decimals = Digits::of(DECIMALS + decimals);
    let whole = whole.as_bytes();
    let decimals = &decimals.as_bytes()[1..];

    let mut text = [b'.'; 24];
    text[..whole.len()].copy_from_slice(whole);
    let len = whole.len() + 1 + decimals.len();
    text[whole.len() + 1..len].copy_from_slice(decimals);
    reply.bulk(&text[..len]);
}
