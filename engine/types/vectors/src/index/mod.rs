//! Finds the vectors that are nearest to a given one, with a hierarchical navigable small world graph (HNSW).
//!
//! The index knows vectors only by their numbers, and nothing of keys or commands.
//!
//! | module | task |
//! | --- | --- |
//! | `graph` | adds and removes vectors, and chooses their links |
//! | `search` | walks along the links, or compares all vectors |
//! | `links`, `vector` | how links and vectors are stored; the distance of two vectors |
//! | `rows` | an array that grows without a pause |

mod graph;
mod links;
mod rows;
mod search;
mod vector;

pub(crate) use graph::Graph;
pub(crate) use links::{LEVEL_MAX, Node};
pub(crate) use rows::Rows;
pub(crate) use search::{Filter, Near};
pub(crate) use vector::{Form, Quantization, Vector};

#[cfg(test)]
mod tests;
