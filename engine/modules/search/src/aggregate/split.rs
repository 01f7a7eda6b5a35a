//! Divides the stages between the shards and the coordinator. Both make the same plan, and keep their half.
//!
//! The cut is at the first stage that needs the rows of all shards. A shard runs that stage too,
//! if it can then send fewer rows. Only shards have documents, so they also do all later loads,
//! into spare columns. The coordinator moves those values to their columns in place of each load.

use super::load::Load;
use super::stage::Stage;

/// The stages of an aggregation in a cluster.
pub(super) struct DistributedPlan {
    pub(super) shard: Vec<Stage>,
    pub(super) coordinator: Vec<Stage>,
}

/// Divides `stages` into those of the shards and those of the coordinator. The first `local` stages
/// always go to the shards. The columns from `spare` on are unused.
pub(super) fn split(mut stages: Vec<Stage>, local: usize, mut spare: usize) -> DistributedPlan {
    let is_for_one_row =
        |stage: &&Stage| matches!(stage, Stage::Load(_) | Stage::Apply(..) | Stage::Filter(_));
    let cut = local + stages[local..].iter().take_while(is_for_one_row).count();
    let mut coordinator = stages.split_off(cut);
    // The shards may also do a part of the coordinator's first stage, to send fewer rows.
    stages.extend(coordinator.first_mut().and_then(share_of));

    // Collect the coordinator's loads into one last stage of the shards.
    let mut shard_load: Option<Load> = None;
    for stage in &mut coordinator {
        let Stage::Load(load) = stage else {
            continue;
        };
        let shard_load = shard_load.get_or_insert(Load {
            columns: Vec::new(),
            ..*load
        });
        shard_load.loads_all |= load.loads_all;
        // The shards load each value into a spare column, and the coordinator moves it into place.
        let mut moves = Vec::new();
        for (column, origin) in load.columns.drain(..) {
            shard_load.columns.push((spare, origin));
            moves.push((spare, column));
            spare += 1;
        }
        *stage = Stage::Move(moves);
    }
    stages.extend(shard_load.map(Stage::Load));
    DistributedPlan {
        shard: stages,
        coordinator,
    }
}

/// The part of the coordinator's first stage that a shard can do in advance, so that it sends fewer rows.
fn share_of(stage: &mut Stage) -> Option<Stage> {
    match stage {
        Stage::Limit { skip, left } => Some(Stage::Limit {
            skip: 0,
            left: skip.saturating_add(*left),
        }),
        Stage::Count => Some(Stage::Count),
        Stage::Sort(sort) => Some(Stage::Sort(sort.empty_copy())),
        Stage::Group(group) => group.split_off_part().map(Stage::Group),
        Stage::Fuse(fusion) => Some(Stage::Fuse(fusion.split_off_part())),
        _ => None,
    }
}

/// Where a coordinator gets the total of its reply from.
pub(super) enum Counting {
    /// It counts the rows that are pushed in at this position of its stages.
    Rows { position: usize },
    /// It adds up the hits that the shards report, up to `max`.
    ShardHits { max: u64 },
    /// The fusion of FT.HYBRID knows the total.
    Fusion,
}

/// Chooses how a coordinator with these `stages` gets the total that a single server would reply.
/// With `counts_needed_only`, such a server counts only the documents that were needed for the
/// reply. `nearest` is the K of a KNN query.
pub(super) fn counting(
    stages: &[Stage],
    counts_needed_only: bool,
    nearest: Option<usize>,
) -> Counting {
    match (counts_needed_only, nearest, stages.first()) {
        (_, _, Some(Stage::Fuse(_))) => Counting::Fusion,
        // The first stage selects the nearest K of all shards, so count the rows that leave it.
        (true, Some(_), _) => Counting::Rows { position: 1 },
        (true, None, None | Some(Stage::Limit { .. })) => Counting::Rows { position: 0 },
        _ => Counting::ShardHits {
            max: nearest.unwrap_or(usize::MAX) as u64,
        },
    }
}
