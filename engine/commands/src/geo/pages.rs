//! Which pages of a sorted set the GEO commands need. A command with wrong arguments needs none: it fails before it looks at members.

use super::point_at;
use super::request::{AreaQuery, GeoCommand};
use super::search::{FEW_MEMBERS, for_each_range};
use dovetail_command::options::is;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::zset::{Zset, ZsetRef};
use dovetail_resp::Args;
use dovetail_seam::value_type::{PageReader, Pageable as _};
use std::ops::RangeInclusive;

/// GEOADD.
pub(super) fn added(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let Value::Zset(zset) = value else { return };
    let is_option = |arg: &&[u8]| ["nx", "xx", "ch"].iter().any(|name| is(arg, name));
    let first = 2 + args.iter_from(2).take_while(is_option).count();
    let count = (args.len() - first) / 3;
    for at in (first..).step_by(3).take(count) {
        if let Ok(point) = point_at(args.get(at), args.get(at + 1)) {
            zset.page_in_insertion(args.get(at + 2), point.score(), count, from);
        }
    }
}

/// The searches of this `command`.
pub(super) fn searched(
    args: &Args<'_>,
    command: GeoCommand,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    let Value::Zset(zset) = value else { return };
    if zset.len() <= FEW_MEMBERS {
        return zset.page_in(from);
    }
    let is_by_member = matches!(
        command,
        GeoCommand::RadiusByMember | GeoCommand::RadiusByMemberReadOnly
    );
    let is_center = |at: &usize| (is_by_member && *at == 2) || is(args.get(at - 1), "frommember");
    let mut centers = (2..args.len()).filter(is_center);
    if centers.all(|at| zset.page_in_member(args.get(at), from))
        && let Ok(query) = AreaQuery::read(args, command, Some(ZsetRef::Large(zset)))
        && let Some(shape) = &query.shape
    {
        for_each_range(shape, &query, &mut |scores, _| {
            page_in_scores(zset, &scores, from);
        });
    }
}

/// Pages in the members with these scores, and the one at which the search stops.
fn page_in_scores(zset: &mut Zset, scores: &RangeInclusive<f64>, from: &mut dyn PageReader) {
    let is_before = |score: f64, _: &[u8]| score < *scores.start();
    let is_not_after = |score: f64, _: &[u8]| score <= *scores.end();
    let has_start = zset.page_in_partition(&is_before, from);
    if zset.page_in_partition(&is_not_after, from) && has_start {
        let start = ZsetRef::Large(zset).partition_point(&is_before);
        let end = ZsetRef::Large(zset).partition_point(&is_not_after);
        zset.page_in_ranks(start..zset.len().min(end + 1), from);
    }
}
