//! The backends of the seam [`dovetail_seam::index`], and the HNSW graph that vector sets share with them.
//!
//! | module | task |
//! | --- | --- |
//! | `blocks`, `sorted`, `search` | an array and an ordered list that grow without a pause; what all searches share |
//! | `inverted` | text and tags: an ordered dictionary with the documents of each term, and the terms of each document |
//! | `keyed`, `numbers`, [`geo`] | ranges of numbers and circles on the earth, both as ranges of keys |
//! | [`shapes`] | points and polygons |
//! | [`vectors`] | `flat` compares all vectors, `hnsw` walks along a graph |

#![forbid(unsafe_code)]

mod blocks;
pub mod geo;
mod inverted;
mod keyed;
mod numbers;
mod search;
pub mod shapes;
mod sorted;
pub mod vectors;

pub use blocks::Blocks;
pub use inverted::selector;

use dovetail_seam::index::IndexType;

/// The backends that come with Dovetail.
pub static INDEXES: &[&IndexType] = &[
    &inverted::TEXT,
    &inverted::TAGS,
    &numbers::NUMBERS,
    &geo::GEO,
    &shapes::SHAPES,
    &vectors::FLAT,
    &vectors::HNSW,
];
