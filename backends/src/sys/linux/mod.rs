//! The calls that only Linux has. `portable` has the same interface.

pub(crate) mod epoll;
pub(super) mod fd;
pub(super) mod file;
pub(super) mod file_ring;
#[cfg(test)]
mod filter;
pub(super) mod process;
pub(crate) mod ring;
pub(super) mod timestamps;
pub mod title;
