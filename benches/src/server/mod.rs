//! The servers that are measured: how they are found, started, pinned to cores, reached, and stopped.

mod cluster;
mod lease;
mod peers;
mod process;
mod programs;
mod remote;
mod saves;
mod systems;
mod target;
mod testbed;
pub(crate) mod tls;
pub(crate) mod variants;

pub(crate) use self::lease::{Lease, TAKEOVER, ensure_all_restored};
pub(crate) use self::process::Server;
pub(crate) use self::programs::{Pinning, Running, silent, succeeds};
pub(crate) use self::remote::{Remote, TlsFiles};
pub(crate) use self::saves::{await_idle, save, saves_in};
pub(crate) use self::systems::{Kind, Programs, System};
pub(crate) use self::target::Target;
pub(crate) use self::testbed::{Originals, SystemVersion, Testbed};
