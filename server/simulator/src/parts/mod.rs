//! What the simulator is made of: a network, a poller, a disk, a process, and machines that run programs.
//!
//! **Tests of applications need nothing from here.** These parts are for tests of Dovetail itself and of backends. They
//! panic when they are misused, and they can change in any release.

mod config;
mod disk;
mod host;
mod machines;
mod meter;
mod net;
mod poller;

pub use config::parse_config;
pub use disk::{Call, DiskStats, SimDisk, TornWrite};
pub use host::{ChildPace, SimProcess};
pub use machines::{Checks, CrashKind, Machines, NodeId, Program, StartInfo};
pub use meter::{Meter, unmeasured};
pub use net::{NetworkQuality, SimListenSocket, SimNetwork, SimPeer, Traffic};
pub use poller::{SimPoller, SimSockets};
