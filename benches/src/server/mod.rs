//! The server processes that are measured: how they are found, started, pinned to cores, and
//! stopped.

mod peers;
mod process;
mod programs;
mod saves;
mod systems;
mod testbed;
pub(crate) mod variants;

pub(crate) use self::process::Server;
pub(crate) use self::programs::{Pinning, Running, silent, succeeds};
pub(crate) use self::saves::{await_idle, save, saves_in, saves_since};
pub(crate) use self::systems::{Kind, Programs, System};
pub(crate) use self::testbed::{SystemVersion, Testbed};
