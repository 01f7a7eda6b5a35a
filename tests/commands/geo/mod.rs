//! Cases for places.

pub(crate) mod positions;
pub(crate) mod searches;
