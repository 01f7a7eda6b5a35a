//! Search over hashes and JSON documents, with the commands `FT.*`.
//!
//! | module | task |
//! | --- | --- |
//! | `budget` | the steps and the memory for one row or document |
//! | `text` | the tokenizer, stemming, stop words and synonyms |
//! | `arguments` | reads the arguments that several commands have in common |
//! | `expression` | values and formulas, for aggregation and for the `FILTER` of an index |
//! | `schema` | the definition of an index: its arguments in `FT.CREATE`, and its RDB encoding |
//! | `query` | the query language |
//! | `catalog` | all indexes, and how they follow the keys |
//! | `matching` | finds and scores the documents of a query |
//! | `aggregate` | the steps of `FT.AGGREGATE` |
//! | `suggestions` | the value type of `FT.SUGADD` |
//! | `commands` | the commands |
//!
//! Each module imports only those above it. The index of a single field is a backend of [`dovetail_seam::index`].
//!
//! Invariants (decision 0028):
//! - A query never starts on an incomplete index. It either waits or fails (`commands::building`).
//! - Vector distances are exact. A quantized index returns lower bounds, and the query reranks the candidates using the
//!   original vectors in the keys (decision 0046).
//! - A time-sliced query reads only through a `View`, so its result reflects the moment it started. Writes never wait
//!   for a query.

#![forbid(unsafe_code)]

mod aggregate;
mod arguments;
mod budget;
mod catalog;
mod commands;
mod expression;
mod matching;
mod query;
mod schema;
mod suggestions;
mod text;

use dovetail_command::Module;
use dovetail_command::module::SharedState;
use dovetail_seam::index::Steps;
use std::cell::RefCell;
use std::rc::Rc;

pub use catalog::ALERTS;
pub use dovetail_indexes::INDEXES;

/// The module, under the name that clients look for.
pub static MODULE: Module = module(|seed| Rc::new(RefCell::new(catalog(seed))));

/// The module with the state that `open` makes: see [`state_with_slice`].
#[must_use]
pub const fn module(open: fn(u64) -> SharedState) -> Module {
    static TYPES: [&dovetail_seam::value_type::ModuleType; 1] = [&suggestions::TYPE];
    Module {
        name: "search",
        version: 80800,
        types: &TYPES,
        families: commands::FAMILIES,
        state: Some(open),
    }
}

fn catalog(seed: u64) -> catalog::Catalog {
    catalog::Catalog::new(seed, INDEXES.to_vec())
}

/// A state whose queries pause after `slice` steps. With few steps, a test reaches each pause with few documents.
#[must_use]
pub fn state_with_slice(seed: u64, slice: Steps) -> SharedState {
    let mut catalog = catalog(seed);
    catalog.slice = Some(slice);
    Rc::new(RefCell::new(catalog))
}
