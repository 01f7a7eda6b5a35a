//! A row, and what the stages need to work on it.

use crate::budget::RowBudget;
use crate::catalog::{Claim, Index, View};
use crate::expression::{HIDDEN, Value};
use crate::matching::Search;
use dovetail_base::rng::Rng;
use dovetail_command::budget::Limits;
use dovetail_command::{CmdError, Outcome};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::Reply;
use dovetail_seam::index::DocId;

/// A document or a group on its way through the stages.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    /// The document; it means nothing in a group.
    pub(super) doc: DocId,
    /// The position in document order, or among the groups. It decides ties in sorting.
    pub(super) sequence: u64,
    /// As `sequence`, until a sorting gives the row a new position. It decides which row of a group is the first.
    pub(super) position: u64,
    /// The value of each column. Missing values at the end may be left out.
    pub(super) values: Vec<Option<Value>>,
    /// The names and values that `LOAD *` has found.
    pub(super) fields: Vec<(Box<[u8]>, Value)>,
}

impl Row {
    /// Makes it an empty row, but keeps its memory.
    pub(super) fn reset(&mut self, doc: DocId, sequence: u64) {
        self.doc = doc;
        self.sequence = sequence;
        self.position = sequence;
        self.values.clear();
        self.fields.clear();
    }

    pub(super) fn get(&self, column: usize) -> Option<&Value> {
        self.values.get(column)?.as_ref()
    }

    pub(super) fn set(&mut self, column: usize, value: Option<Value>) {
        while self.values.len() <= column {
            self.values.push(None);
        }
        self.values[column] = value;
    }

    /// About how much memory it takes.
    pub(super) fn bytes(&self) -> usize {
        let values = self.values.iter().flatten();
        let values = values.chain(self.fields.iter().map(|field| &field.1));
        size_of::<Self>() + values.map(Value::bytes).sum::<usize>()
    }

    /// Writes the map of its values. A column hides a field of the same name.
    pub(super) fn reply(&self, names: &[Vec<u8>], is_expanded: bool, reply: &mut Reply<'_>) {
        let columns = names.iter().zip(&self.values);
        let columns = columns.filter(|(name, _)| !name.starts_with(HIDDEN));
        let columns = columns.filter_map(|(name, value)| Some((&name[..], value.as_ref()?)));
        let fields = self.fields.iter().map(|(name, value)| (&name[..], value));
        let fields = fields.filter(|field| columns.clone().all(|column| column.0 != field.0));

        let first_field = columns.clone().count();
        reply.map(first_field + fields.clone().count());
        for (position, (name, value)) in columns.clone().chain(fields).enumerate() {
            reply.bulk(name);
            if !is_expanded {
                value.reply(reply);
            } else if position < first_field {
                value.reply_expanded(reply);
            } else {
                value.reply_json(reply);
            }
        }
    }
}

/// The time and memory that an aggregation has used, and their limits.
#[derive(Debug)]
pub(super) struct Costs {
    /// Steps of work that are done, but not yet subtracted from the time slice.
    pub(super) steps: u64,
    /// The bytes that sortings and groups may take.
    pub(super) room: usize,
    /// The bytes that sortings and groups hold now.
    pub(super) claim: Claim,
    /// The limits of each row, and the budget of the row that passes the stages now.
    pub(super) limits: Limits,
    pub(super) row: RowBudget,
}

impl Costs {
    /// Takes steps from the budget of the row, before they are done.
    pub(super) fn spend(&self, steps: usize) -> Outcome {
        self.row.spend(steps).map_err(CmdError::text)
    }

    /// Counts the steps for copying `bytes` bytes.
    pub(super) const fn copy(&mut self, bytes: usize) {
        self.steps += bytes as u64 / 16;
    }

    /// Counts bytes that a stage keeps. Fails if the stages then hold more than `room`.
    pub(super) fn charge_memory(&mut self, bytes: usize) -> Outcome {
        self.copy(bytes);
        self.claim.resize(self.claim.bytes() + footprint(bytes))?;
        if self.claim.bytes() > self.room {
            return Err(CmdError::RESULT_TOO_LARGE);
        }
        Ok(())
    }

    /// Undoes one call of [`Self::charge_memory`].
    pub(super) fn release(&mut self, bytes: usize) {
        self.claim.release(footprint(bytes));
    }
}

/// The real memory of an item of `bytes` bytes. A small item needs more than twice its size, because nodes of trees are
/// half full.
fn footprint(bytes: usize) -> usize {
    bytes + bytes.min(1024) + 32
}

/// The context that all stages may use besides the row.
pub(super) struct StageContext<'a> {
    pub(super) view: &'a View,
    pub(super) index: &'a Index,
    pub(super) keyspace: &'a Keyspace,
    pub(super) rng: &'a mut Rng,
    pub(super) costs: &'a mut Costs,
    /// The search, when it is done.
    pub(super) search: Option<&'a mut Search>,
}

/// The result of asking a stage that holds rows for the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The stage has written the next row.
    Row,
    /// The stage has done some work, and must be asked again.
    Later,
    /// The stage has no more rows.
    End,
}
