//! Cuckoo filters, from which items can also be deleted, and the commands `CF.*`.
//!
//! Source: Fan, Andersen, Kaminsky and Mitzenmacher, "Cuckoo Filter: Practically Better Than Bloom", CoNEXT 2014.

mod buckets;
mod commands;
mod filter;
#[cfg(test)]
mod tests;

pub(crate) use commands::SPECS;
pub(crate) use filter::TYPE;
