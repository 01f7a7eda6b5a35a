//! Divides the stages between the shards and the coordinator. Both make the same plan, and keep their half.
//!
//! The cut is at the first stage that needs the rows of all shards. A shard runs that stage too, as far as it saves rows.
//! It also does the later loads, into spare columns, from which the coordinator moves the values in their turn.

use super::load::Load;
use super::stage::Stage;

/// The two halves of a plan.
pub(super) struct Halves {
    pub(super) shard: Vec<Stage>,
    pub(super) coordinator: Vec<Stage>,
}

/// Divides `stages`. The first `local` of them stay on the shards in any case. The columns from `spare` on have no name.
pub(super) fn split(mut stages: Vec<Stage>, local: usize, mut spare: usize) -> Halves {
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
    Halves {
        shard: stages,
        coordinator,
    }
}

/// What a shard can do of the coordinator's first stage.
fn share_of(stage: &mut Stage) -> Option<Stage> {
    match stage {
        Stage::Limit { skip, left } => Some(Stage::Limit {
            skip: 0,
            left: skip.saturating_add(*left),
        }),
        Stage::Count => Some(Stage::Count),
        Stage::Sort(sort) => Some(Stage::Sort(sort.twin())),
        Stage::Group(group) => group.split_off_part().map(Stage::Group),
        _ => None,
    }
}

/// How a coordinator with these `stages` gets the total of one server, which may count only the `needed` documents.
/// Returns the stage at which it counts rows, and how many hits of the shards it counts.
pub(super) fn counting(stages: &[Stage], is_needed: bool, nearest: Option<usize>) -> (usize, u64) {
    match (is_needed, nearest, stages.first()) {
        (true, Some(_), _) => (1, 0),
        (true, None, None | Some(Stage::Limit { .. })) => (0, 0),
        _ => (usize::MAX, nearest.unwrap_or(usize::MAX) as u64),
    }
}
