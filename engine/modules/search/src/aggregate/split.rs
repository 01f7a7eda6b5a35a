//! Divides the stages between the shards and the coordinator. Both make the same plan, and keep their half.
//!
//! The cut is at the first stage that needs the rows of all shards. A shard runs that stage too, as far as it saves
//! rows. It also does the later loads, into spare columns, from which the coordinator moves the values in their turn.

use super::load::Load;
use super::stage::Stage;

/// Divides `stages` into those of the shards and those of the coordinator. The first `local` stages always go to the
/// shards. The columns from `spare` on are unused.
pub(super) fn split(
    mut stages: Vec<Stage>,
    local: usize,
    mut spare: usize,
) -> (Vec<Stage>, Vec<Stage>) {
    let is_for_one_row =
        |it: &&Stage| matches!(it, Stage::Load(_) | Stage::Apply(..) | Stage::Filter(_));
    let cut = local + stages[local..].iter().take_while(is_for_one_row).count();
    let mut coordinator = stages.split_off(cut);
    stages.extend(coordinator.first_mut().and_then(share_of));
    let mut early: Option<Load> = None;
    for stage in &mut coordinator {
        let Stage::Load(load) = stage else {
            continue;
        };
        let early = early.get_or_insert(Load {
            columns: Vec::new(),
            ..*load
        });
        early.loads_all |= load.loads_all;
        let mut moves = Vec::new();
        for (column, origin) in load.columns.drain(..) {
            early.columns.push((spare, origin));
            moves.push((spare, column));
            spare += 1;
        }
        *stage = Stage::Move(moves);
    }
    stages.extend(early.map(Stage::Load));
    (stages, coordinator)
}

/// The part of the coordinator's first stage that a shard can do in advance, so that it sends fewer rows.
fn share_of(stage: &mut Stage) -> Option<Stage> {
    match stage {
        Stage::Limit { skip, left } => Some(Stage::Limit {
            skip: 0,
            left: skip.saturating_add(*left),
        }),
        Stage::Count => Some(Stage::Count),
        Stage::Sort(sort) => Some(Stage::Sort(sort.twin())),
        Stage::Group(group) => group.split_off_part().map(Stage::Group),
        Stage::Fuse(fusion) => Some(Stage::Fuse(fusion.split_off_part())),
        _ => None,
    }
}

/// Says how a coordinator gets the total that a single server would reply. With `is_needed`, such a server counts only
/// the documents that were needed for the first row. Returns the position of the stage at which the coordinator counts
/// rows, and the most hits of the shards that it adds.
pub(super) fn counting(stages: &[Stage], is_needed: bool, nearest: Option<usize>) -> (usize, u64) {
    match (is_needed, nearest, stages.first()) {
        (_, _, Some(Stage::Fuse(_))) => (usize::MAX, 0),
        (true, Some(_), _) => (1, 0),
        (true, None, None | Some(Stage::Limit { .. })) => (0, 0),
        _ => (usize::MAX, nearest.unwrap_or(usize::MAX) as u64),
    }
}
