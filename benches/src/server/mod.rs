//! The server processes that are measured: how they are found, started, pinned to cores, and
//! stopped.

pub(crate) mod certificate;
mod peers;
pub(crate) mod process;
pub(crate) mod programs;
pub(crate) mod saves;
pub(crate) mod stage;
pub(crate) mod systems;
pub(crate) mod variants;
