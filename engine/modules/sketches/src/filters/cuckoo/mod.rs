//! Cuckoo filters, from which items can also be deleted, and the commands `CF.*`.

mod buckets;
mod commands;
mod filter;
#[cfg(test)]
mod tests;

pub(crate) use commands::SPECS;
pub(crate) use filter::TYPE;
