//! External operations: set algebra, sorts and copies of ranges whose inputs and result do not fit into memory.
//!
//! Shape: a [`Plan`] describes a pipeline, and an [`ExternalOp`] runs it in slices. Each stage keeps a bounded amount of
//! memory, and writes the rest to the store as temporary pages.
//!
//! | stage | module | work |
//! | --- | --- | --- |
//! | read | `reader` | goes through the inputs page by page, and leaves them cold |
//! | combine, optional | `combiner` | sorts the members by hash, and keeps those of the union, intersection or difference |
//! | order, optional | `orderer` | sorts by score or by bytes, and applies a window |
//! | collect | `collector` | counts the elements, or writes them straight into the pages of a new value |
//!
//! Both sorts are external merge sorts (`sorter`; Knuth, The Art of Computer Programming, volume 3, section 5.4).
//! Invariants: 1. an operation changes nothing in the keyspace, so dropping it at any point cancels it. 2. A stage that
//! returns a [`Stop`] has lost no element, and goes on from there in the next call.
//! Not here: the protection of the inputs between slices (`keyspace::input_locks`).

mod collector;
mod combiner;
mod orderer;
mod reader;
mod scratch;
mod sorter;

pub use collector::{Members, Output, PagedResult, Target};
pub use combiner::{Combination, Membership};
pub use orderer::{Order, SortKey};
pub use reader::Input;
pub use scratch::Stop;

use super::Tier;
use crate::keyspace::Keyspace;
use collector::Collector;
use combiner::Combiner;
use dovetail_base::DbIndex;
use orderer::Orderer;
use reader::Reader;
use scratch::{Scratch, Stoppable};
use std::rc::Rc;

/// Describes an external operation.
#[derive(Debug)]
pub struct Plan {
    /// The lists, sets or sorted sets to read. A missing key has no elements.
    pub inputs: Vec<Input>,
    /// How equal members of the inputs become one. With `None`, all elements pass.
    pub combination: Option<Combination>,
    /// With `None`, the elements keep the order of the stage before.
    pub order: Option<Order>,
    /// The form of the result.
    pub target: Target,
}

/// An external operation and its progress.
#[derive(Debug)]
pub struct ExternalOp {
    scratch: Scratch,
    reader: Reader,
    combiner: Option<Combiner>,
    back: BackStages,
}

/// The stages after the combiner.
#[derive(Debug)]
struct BackStages {
    orderer: Option<Orderer>,
    collector: Collector,
}

impl BackStages {
    fn push(&mut self, name: &[u8], score: f64) {
        match &mut self.orderer {
            Some(orderer) => orderer.push(name, score),
            None => self.collector.push(name, score),
        }
    }

    fn make_room(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        match &mut self.orderer {
            Some(orderer) => orderer.make_room(scratch),
            None => self.collector.make_room(scratch),
        }
    }

    fn finish(&mut self, scratch: &mut Scratch) -> Stoppable<Output> {
        let collector = &mut self.collector;
        if let Some(orderer) = &mut self.orderer {
            while orderer.pop(scratch, &mut |name, score| collector.push(name, score))? {
                collector.make_room(scratch)?;
            }
        }
        collector.finish(scratch)
    }
}

impl ExternalOp {
    /// Prepares `plan` for the keys of `db`. None of its inputs may be cold as a whole, now or in a later call.
    #[must_use]
    pub fn new(tier: &Rc<Tier>, keyspace: &Keyspace, db: DbIndex, plan: Plan) -> Self {
        let scratch = Scratch::new(tier);
        let hasher = keyspace.hasher();
        let inputs = plan.inputs.len();
        let combiner = |combination| Combiner::new(combination, inputs, hasher, &scratch);
        Self {
            reader: Reader::new(keyspace, db, plan.inputs),
            combiner: plan.combination.map(combiner),
            back: BackStages {
                orderer: plan.order.map(Orderer::new),
                collector: Collector::new(plan.target),
            },
            scratch,
        }
    }

    /// The inputs, each with the number of elements that it had at the start.
    pub fn inputs(&self) -> impl Iterator<Item = (&Input, usize)> {
        self.reader.inputs()
    }

    /// Whether the rest of the work no longer looks at the inputs.
    #[must_use]
    pub fn has_read_inputs(&self) -> bool {
        self.reader.is_done()
    }

    /// False if the operation must start again for a reason that no input lock notices: a key or a member has expired, or an
    /// input has been spilled as a whole.
    #[must_use]
    pub fn is_current(&self, keyspace: &Keyspace) -> bool {
        self.reader.is_current(keyspace)
    }

    /// Works for one slice if it `may_pause`. Otherwise it runs to the end, and all clients wait for the disk.
    ///
    /// # Errors
    /// Why there is no result. After [`Stop::Pause`] and [`Stop::StoreIsBusy`], the next call goes on.
    pub fn advance(&mut self, keyspace: &Keyspace, may_pause: bool) -> Result<Output, Stop> {
        self.scratch.begin_slice(may_pause);
        let result = self.run_stages(keyspace);

        let memory = self.reader.memory()
            + self.combiner.as_ref().map_or(0, Combiner::memory)
            + self.back.orderer.as_ref().map_or(0, Orderer::memory)
            + self.back.collector.memory();
        self.scratch.set_memory(memory);
        result
    }

    /// Runs each stage to its end. Those that have ended in an earlier slice return at once.
    fn run_stages(&mut self, keyspace: &Keyspace) -> Stoppable<Output> {
        let Self {
            scratch,
            reader,
            combiner,
            back,
        } = self;

        while !reader.is_done() {
            if let Some(combiner) = combiner {
                combiner.make_room(scratch)?;
                reader.read(keyspace, scratch, &mut |input, name, score| {
                    combiner.push(input, name, score);
                })?;
            } else {
                back.make_room(scratch)?;
                reader.read(keyspace, scratch, &mut |_, name, score| {
                    back.push(name, score);
                })?;
            }
        }

        if let Some(combiner) = combiner {
            while !back.collector.is_complete()
                && combiner.pop(scratch, &mut |name, score| back.push(name, score))?
            {
                back.make_room(scratch)?;
            }
        }
        self.combiner = None;

        back.finish(scratch)
    }
}
