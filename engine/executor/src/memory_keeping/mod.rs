//! The parts that give memory back in the background. They see the [`World`](crate::world::World), and nothing else.
//!
//! | part | what it does |
//! | --- | --- |
//! | [`Expiry`] | removes expired keys and elements that no command asks for |
//! | [`Defrag`] | compacts the memory of the databases |
//! | [`ClientLimit`] | closes clients that use too much memory |
//!
//! Not here: eviction (`evict`), which also happens before commands.

mod client_limit;
mod defrag;
mod expiry;

pub(super) use client_limit::ClientLimit;
pub(super) use defrag::Defrag;
pub(super) use expiry::Expiry;
