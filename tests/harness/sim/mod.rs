//! The simulator: processes, sockets, disks and whole clusters in memory. Every run is repeatable from its
//! seed.

mod blocks;
pub mod cluster;
mod disk;
mod host;
mod log;
mod meter;
mod net;
mod poller;
mod topic;

pub use blocks::{BlockFaults, BlockStats, SimBlocks};
pub use disk::{Call, DiskStats, SimDisk, TornWrite};
pub use host::{ChildPace, SimProcess};
pub use log::SimLog;
pub use meter::{Meter, unmeasured};
pub use net::{NetworkQuality, SimListenSocket, SimNetwork, SimPeer, Traffic};
pub use poller::{SimPoller, SimSockets};
pub use topic::{SimTopic, StoredRecord};
