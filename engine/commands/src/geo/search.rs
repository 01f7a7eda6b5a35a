//! GEOSEARCH, GEOSEARCHSTORE and the older GEORADIUS commands: they find the members in an area.

use super::geometry::Area;
use super::geometry::Shape;
use super::geometry::{Point, bits_of};
use super::request::{AreaQuery, Details, GeoCommand, Order, Target};
use super::{pages, reply_distance, reply_point, row};
use dovetail_base::double::DoubleText;
use dovetail_command::budget::{Budget, ELEMENT_BYTES, OverBudget};
use dovetail_command::collections::{notify_if_missing, reply_item};
use dovetail_command::propagation::RemovalCommand;
use dovetail_command::rows::{GROW, OVERWRITE, READ};
use dovetail_command::sorted_sets::{store_result, zset_of};
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{Ctx, Flags, Keys, Outcome, Propagation, Spec};
use dovetail_dataset::value::zset::{Zset, ZsetRef};
use dovetail_dataset::value::{Item, with_text};
use dovetail_resp::{Args, Reply};
use std::cmp::Ordering;
use std::ops::RangeInclusive;

const COST: &str = "O(N+log(M)) where N is the number of places in and around the area and M \
                    the size of the sorted set";
/// In a sorted set with at most this many members, checking all of them is faster than searching by score.
pub(super) const FEW_MEMBERS: usize = 64;
/// The maximum number of members in one propagated ZADD.
const RECORD_MEMBERS: usize = 10_000;

const fn reader(name: &'static str, arity: i16, since: &'static str, run: Handler) -> Spec {
    row(name, arity, since, Flags::READONLY, run)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost(COST)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    reader("geosearch", -7, "6.2.0", |ctx, args| {
        search(ctx, args, GeoCommand::Search)
    })
    .pages(|args, _, value, from| pages::searched(args, GeoCommand::Search, value, from))
    .doc(
        "key [FROMMEMBER member|FROMLONLAT longitude latitude] <BYRADIUS radius <M|KM|FT|MI>|\
         BYBOX width height <M|KM|FT|MI>|BYPOLYGON num-vertices longitude latitude \
         [longitude latitude ...]> [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] \
         [WITHHASH]",
        "Returns the members in a circle, a rectangle or a polygon.",
    ),
    row("geosearchstore", -8, "6.2.0", GROW, |ctx, args| {
        search(ctx, args, GeoCommand::SearchStore)
    })
    .pages(|args, _, value, from| pages::searched(args, GeoCommand::SearchStore, value, from))
    .cost(COST)
    .keys(&[Keys::first(OVERWRITE), Keys::at(2, READ)])
    .doc(
        "destination source [FROMMEMBER member|FROMLONLAT longitude latitude] \
         <BYRADIUS radius <M|KM|FT|MI>|BYBOX width height <M|KM|FT|MI>|\
         BYPOLYGON num-vertices longitude latitude [longitude latitude ...]> [ASC|DESC] \
         [COUNT count [ANY]] [STOREDIST]",
        "Stores the members in a circle, a rectangle or a polygon.",
    ),
    row("georadius", -6, "3.2.0", GROW, |ctx, args| {
        search(ctx, args, GeoCommand::Radius)
    })
    .pages(|args, _, value, from| pages::searched(args, GeoCommand::Radius, value, from))
    .traits(Traits::MAY_ONLY_READ)
    .cost(COST)
    .keys(&[
        Keys::first(READ),
        Keys::after("STORE", 6, OVERWRITE),
        Keys::after("STOREDIST", 6, OVERWRITE),
    ])
    .doc(
        "key longitude latitude radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
         [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]",
        "Returns or stores the members in a circle.",
    )
    .history(&[("6.2.0", "`ANY`.")])
    .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with `BYRADIUS`"),
    reader("georadius_ro", -6, "3.2.10", |ctx, args| {
        search(ctx, args, GeoCommand::RadiusReadOnly)
    })
    .pages(|args, _, value, from| pages::searched(args, GeoCommand::RadiusReadOnly, value, from))
    .doc(
        "key longitude latitude radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
         [COUNT count [ANY]] [ASC|DESC]",
        "Returns the members in a circle.",
    )
    .history(&[("6.2.0", "`ANY`.")])
    .deprecated("6.2.0", "`GEOSEARCH` with `BYRADIUS`"),
    row("georadiusbymember", -5, "3.2.0", GROW, |ctx, args| {
        search(ctx, args, GeoCommand::RadiusByMember)
    })
    .pages(|args, _, value, from| pages::searched(args, GeoCommand::RadiusByMember, value, from))
    .traits(Traits::MAY_ONLY_READ)
    .cost(COST)
    .keys(&[
        Keys::first(READ),
        Keys::after("STORE", 5, OVERWRITE),
        Keys::after("STOREDIST", 5, OVERWRITE),
    ])
    .doc(
        "key member radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
         [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]",
        "Returns or stores the members in a circle around a member.",
    )
    .history(&[("6.2.0", "`ANY`.")])
    .deprecated(
        "6.2.0",
        "`GEOSEARCH` and `GEOSEARCHSTORE` with `BYRADIUS` and `FROMMEMBER`",
    ),
    reader("georadiusbymember_ro", -5, "3.2.10", |ctx, args| {
        search(ctx, args, GeoCommand::RadiusByMemberReadOnly)
    })
    .pages(|args, _, value, from| {
        pages::searched(args, GeoCommand::RadiusByMemberReadOnly, value, from)
    })
    .doc(
        "key member radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
         [COUNT count [ANY]] [ASC|DESC]",
        "Returns the members in a circle around a member.",
    )
    .history(&[("6.2.0", "`ANY`.")])
    .deprecated("6.2.0", "`GEOSEARCH` with `BYRADIUS` and `FROMMEMBER`"),
];

/// Runs a GEO search command. Replies: the members in the area, or how many were stored.
fn search(ctx: &mut Ctx<'_>, args: &Args<'_>, command: GeoCommand) -> Outcome {
    let source = ctx.key(args.get(command.source()));
    notify_if_missing(ctx, &source);
    let zset = ctx.keyspace.peek_db(ctx.db).read(&source);
    let zset = zset.map(zset_of).transpose()?;
    let request = AreaQuery::read(args, command, zset)?;

    let hits = match (zset, &request.shape) {
        (Some(zset), Some(shape)) => find(zset, shape, &request, &ctx.budget(args))?,
        _ => Vec::new(),
    };

    let Some(target) = request.target else {
        reply_hits(&mut ctx.reply, &hits, &request);
        return Ok(());
    };

    if ctx.propagation.is_recording() {
        // Propagate the result: other servers may round differently, and older ones find fewer geo
        // points at the date line.
        propagate(ctx.propagation, target, &hits, request.unit);
    }

    // The hits borrow the keyspace, so the result is built first, and stored afterwards.
    let mut result = Zset::new(ctx.keyspace.hasher().clone());
    for hit in &hits {
        let score = hit.score_in(target, request.unit);
        with_text(hit.member, |member| result.insert(member, score));
    }

    let event = match command {
        GeoCommand::SearchStore => "geosearchstore",
        _ => "georadiusstore",
    };
    let target_key = ctx.key(target.key);
    store_result(ctx, &target_key, result, event);
    Ok(())
}

/// A member that the search has found in the area.
#[derive(Clone, Copy, Debug)]
struct Hit<'z> {
    member: Item<'z>,
    score: f64,
    /// The distance from the center, if the request needs it.
    meters: f64,
    /// How many geo points were found before this one. Geo points at the same distance stay in this order.
    index: usize,
}

impl Hit<'_> {
    /// The score for the member in the destination key: its position, or with STOREDIST its distance.
    fn score_in(&self, target: Target<'_>, unit: f64) -> f64 {
        if target.has_distances {
            self.meters / unit
        } else {
            self.score
        }
    }
}

/// The geo points of `zset` in the area, in the requested order.
fn find<'z>(
    zset: ZsetRef<'z>,
    shape: &Shape,
    request: &AreaQuery<'_>,
    budget: &Budget,
) -> Result<Vec<Hit<'z>>, OverBudget> {
    let mut hits = collect_hits(zset, shape, request, budget)?;

    let order = match request.order {
        // COUNT without ANY means the nearest hits, even if no order is given.
        None if request.count.is_some() && !request.is_any => Some(Order::NearestFirst),
        order => order,
    };
    let stores_distances = request.target.is_some_and(|target| target.has_distances);
    if order.is_some() || request.details.distance || stores_distances {
        for hit in &mut hits {
            hit.meters = shape.distance(Point::of_score(hit.score));
        }
    }

    if let Some(order) = order {
        sort(&mut hits, order, request.count);
    }
    Ok(hits)
}

/// Calls `visit` with each range of scores that the search must read in a large sorted set.
pub(super) fn for_each_range(
    shape: &Shape,
    request: &AreaQuery<'_>,
    visit: &mut dyn FnMut(RangeInclusive<f64>, &[Area]),
) {
    if request.depends_on_cell_order() {
        let areas: Vec<Area> = shape.areas().collect();
        for scores in shape.neighbours().score_ranges(&areas) {
            visit(scores, &areas);
        }
    } else {
        for area in shape.areas() {
            area.score_ranges()
                .for_each(|scores| visit(scores, &[area]));
        }
    }
}

/// A sorted set in which several ranges of scores are searched.
enum ByScore<'z> {
    Stored(ZsetRef<'z>),
    /// The members of a listpack, which would otherwise be decoded from its start for each range.
    Decoded(Vec<(Item<'z>, f64)>),
}

impl<'z> ByScore<'z> {
    fn new(zset: ZsetRef<'z>) -> Self {
        if zset.len() <= FEW_MEMBERS || matches!(zset, ZsetRef::Large(_)) {
            return Self::Stored(zset);
        }

        let mut members = Vec::with_capacity(zset.len());
        zset.visit(&mut |member, score| {
            members.push((member, score));
            true
        });
        Self::Decoded(members)
    }

    /// See [`ZsetRef::visit_from`].
    fn visit_from(&self, lowest: f64, mut visit: impl FnMut(Item<'z>, f64) -> bool) {
        match self {
            Self::Stored(zset) => zset.visit_from(lowest, visit),
            Self::Decoded(members) => {
                let first = members.partition_point(|(_, score)| *score < lowest);
                for &(member, score) in &members[first..] {
                    if !visit(member, score) {
                        break;
                    }
                }
            }
        }
    }
}

/// The geo points of `zset` that lie in `shape`; with ANY, only the first COUNT. Their distances are not computed yet.
fn collect_hits<'z>(
    zset: ZsetRef<'z>,
    shape: &Shape,
    request: &AreaQuery<'_>,
    budget: &Budget,
) -> Result<Vec<Hit<'z>>, OverBudget> {
    let wanted = match request.count {
        Some(count) if request.is_any => count,
        _ => usize::MAX,
    };
    let mut hits = Vec::new();
    let steps = shape.test_steps();
    budget.add_input(zset.len() as u64 * ELEMENT_BYTES);
    let mut within_budget = Ok(());

    let by_score = ByScore::new(zset);

    // Each area is a rectangle of grid cells around the shape: a cheap test before the exact one,
    // which is charged to the budget. The visitor returns false to end a range of scores.
    let mut visit_scores = |scores: RangeInclusive<f64>, areas: &[Area], hits_max: usize| {
        by_score.visit_from(*scores.start(), |member, score| {
            if score > *scores.end() || hits.len() >= hits_max {
                return false;
            }
            if !areas.iter().any(|area| area.has(score)) {
                return true;
            }
            within_budget = within_budget.and_then(|()| budget.spend(steps));
            if within_budget.is_ok() && shape.has(Point::of_score(score)) {
                hits.push(Hit {
                    member,
                    score,
                    meters: 0.0,
                    index: hits.len(),
                });
            }
            within_budget.is_ok()
        });
    };

    if zset.len() > FEW_MEMBERS {
        for_each_range(shape, request, &mut |scores, areas| {
            visit_scores(scores, areas, wanted);
        });
    } else {
        let areas: Vec<Area> = shape.areas().collect();
        visit_scores(Area::all_scores(), &areas, usize::MAX);
        if hits.len() > 1 && request.depends_on_cell_order() {
            let neighbours = shape.neighbours();
            hits.sort_by_key(|hit| neighbours.rank(hit.score));
            hits.truncate(wanted);
        }
    }

    within_budget?;
    Ok(hits)
}

/// Sorts the geo points by distance, and drops those beyond the limit.
fn sort(hits: &mut Vec<Hit<'_>>, order: Order, limit: Option<usize>) {
    let compare = |one: &Hit<'_>, other: &Hit<'_>| -> Ordering {
        let by_distance = one.meters.total_cmp(&other.meters);
        let by_distance = match order {
            Order::NearestFirst => by_distance,
            Order::FarthestFirst => by_distance.reverse(),
        };
        by_distance.then(one.index.cmp(&other.index))
    };
    if let Some(count) = limit
        && count < hits.len()
    {
        debug_assert!(count > 0, "COUNT 0 is refused");
        // This moves the `count` best geo points to the front, in any order.
        hits.select_nth_unstable_by(count - 1, compare);
        hits.truncate(count);
    }
    hits.sort_unstable_by(compare);
}

/// Writes the hits: only their names, or for each an array with the requested details.
fn reply_hits(reply: &mut Reply<'_>, hits: &[Hit<'_>], request: &AreaQuery<'_>) {
    let Details {
        distance,
        hash,
        position,
    } = request.details;
    let details = [distance, hash, position]
        .into_iter()
        .filter(|is_requested| *is_requested)
        .count();

    reply.array(hits.len());
    for hit in hits {
        if details > 0 {
            reply.array(1 + details);
        }
        reply_item(reply, hit.member);
        if distance {
            reply_distance(reply, hit.meters / request.unit);
        }
        if hash {
            reply.integer(bits_of(hit.score).cast_signed());
        }
        if position {
            reply_point(reply, Point::of_score(hit.score));
        }
    }
}

/// Propagates the result of a command that stores geo points.
fn propagate(records: &mut Propagation, target: Target<'_>, hits: &[Hit<'_>], unit: f64) {
    records.replace_with(&[RemovalCommand::Del.name(), target.key]);
    for hits in hits.chunks(RECORD_MEMBERS) {
        let pairs = hits.iter().map(|hit| {
            let score = DoubleText::of(hit.score_in(target, unit));
            (score, with_text(hit.member, <[u8]>::to_vec))
        });
        let pairs: Vec<(DoubleText, Vec<u8>)> = pairs.collect();
        let mut argv = vec![b"ZADD".as_slice(), target.key];
        for (score, member) in &pairs {
            argv.extend([score.as_bytes(), member.as_slice()]);
        }
        records.replace_with(&argv);
    }
}
