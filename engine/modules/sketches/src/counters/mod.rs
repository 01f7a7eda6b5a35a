//! The sketches that count: count-min sketches, top-k and t-digests.

pub(crate) mod count_min;
mod grid;
mod reserved;
pub(crate) mod tdigest;
pub(crate) mod top_k;
