//! The rows that a coordinator has got from the shards, one batch from each in turn.

use super::row::{Costs, Row};
use super::wire::unpack;
use dovetail_command::module::shards::NodeId;
use dovetail_command::{CmdError, Outcome};
use std::collections::VecDeque;

/// An answer of a shard.
pub(crate) struct Batch {
    pub(crate) from: NodeId,
    /// The number of hits that the shard has found since its last answer.
    pub(crate) hits: u64,
    pub(crate) has_more: bool,
    /// Whether `search-max-prefix-expansions` has left out words.
    pub(crate) is_capped: bool,
    pub(crate) rows: Vec<u8>,
}

/// The source of the rows of a coordinator.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The shards that have answered, each with whether it has more rows.
    shards: Vec<(NodeId, bool)>,
    /// Batches of packed rows, each with the position of its shard in `shards`.
    batches: VecDeque<(usize, Vec<u8>)>,
    /// The bytes of the first batch that were taken.
    taken: usize,
    /// How many more hits of the shards may be added to the total of the reply.
    countable: u64,
    /// Whether any batch [was capped](Batch::is_capped).
    pub(super) is_capped: bool,
}

impl Feed {
    /// An empty feed. At most `countable` hits of the shards count for the total of the reply.
    pub(super) fn new(countable: u64) -> Self {
        Self {
            countable,
            ..Self::default()
        }
    }

    /// The shards that have more rows.
    pub(super) fn open_shards(&self) -> impl Iterator<Item = NodeId> {
        let open = self.shards.iter().filter(|(_, has_more)| *has_more);
        open.map(|(node, _)| *node)
    }

    /// Stores a batch. Returns the number that must be added to the total of the reply.
    pub(super) fn receive(&mut self, batch: Batch, costs: &mut Costs) -> Result<u64, CmdError> {
        let position = match self.shards.iter().position(|(node, _)| *node == batch.from) {
            Some(position) => {
                self.shards[position].1 = batch.has_more;
                position
            }
            None => {
                self.shards.push((batch.from, batch.has_more));
                self.shards.len() - 1
            }
        };

        if !batch.rows.is_empty() {
            costs.charge_memory(batch.rows.len())?;
            self.batches.push_back((position, batch.rows));
        }

        self.is_capped |= batch.is_capped;
        let hits = batch.hits.min(self.countable);
        self.countable -= hits;
        Ok(hits)
    }

    pub(super) fn has_row(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Unpacks the next row of the oldest batch into `row`, and frees the batch after its last row.
    pub(super) fn next_row(&mut self, row: &mut Row, costs: &mut Costs) -> Outcome {
        let damaged = || CmdError::fixed("ERR a shard has sent damaged rows");
        let (position, batch) = self.batches.front().ok_or_else(damaged)?;
        let mut rest = &batch[self.taken..];
        unpack(&mut rest, row).ok_or_else(damaged)?;

        // Interleave the sequences of the shards: each shard keeps its order, and no two rows get the same sequence.
        let sequence = row.sequence.wrapping_mul(self.shards.len() as u64);
        row.sequence = sequence.wrapping_add(*position as u64);
        row.position = row.sequence;
        costs.copy(2 * row.bytes());

        self.taken = batch.len() - rest.len();
        if rest.is_empty() {
            costs.release(batch.len());
            self.batches.pop_front();
            self.taken = 0;
        }
        Ok(())
    }
}
