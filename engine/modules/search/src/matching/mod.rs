//! Finds and scores the documents of a query.
//!
//! A search expands the patterns of the query into terms, finds a set of candidates, and checks each candidate for what
//! sets cannot tell, such as phrases. The check also gives the score. Each of these can pause and continue.
//!
//! | module | task |
//! | --- | --- |
//! | `scores` | the formulas of the scorers |
//! | `nearness` | how near terms are to each other |
//! | `plan` | expands patterns, and makes a tree of parts with their costs |
//! | `sets` | finds the candidates of a plan |
//! | `check` | checks and scores one document |
//! | `scorer` | adds `INKEYS` and the document's own score to the check |
//! | `distances` | the distances from the vectors of a query, and reranking |
//! | `top` | scores blocks of documents, if only the best hits are wanted |
//! | `leaders` | finds the first hits in the order of a numeric field |
//! | `report` | describes a plan for FT.PROFILE, and a score for EXPLAINSCORE |
//! | `search` | runs the stages |
//! | `request` | the options that FT.SEARCH and FT.AGGREGATE share |
//! | `results` | the form of their replies |

mod check;
mod distances;
mod leaders;
mod plan;
mod report;
mod request;
mod results;
mod scorer;
mod scores;
mod search;
mod sets;
mod slop;
mod top;

pub(crate) use leaders::Leaders;
pub(crate) use report::begin_profile;
pub(crate) use request::{BAD_DIALECT, Request, Scores, default_dialect, read_list};
pub(crate) use results::{CAPPED, Rows, elapsed_millis, named};
pub(crate) use search::{Hit, Search};

use dovetail_seam::index::Steps;

/// The work of a search in one time slice.
pub(crate) const SLICE: Steps = Steps(20_000);
