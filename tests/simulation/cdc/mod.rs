//! Change data capture with a topic in memory: whatever happens, a consumer ends up with the dataset.

mod consumer;
mod failovers;
mod random;
mod records;
mod rewrites;
mod server;
