//! The simulator as Dovetail's own tests use it: the parts of `dovetail-simulator`, and the simulated stores, brokers and
//! checks that only these tests need. Every run is repeatable from its seed.

mod blocks;
pub mod cluster;
mod dns;
mod log;
mod topic;

pub use blocks::{BlockFaults, BlockStats, SimBlocks};
pub use dns::SimDns;
pub use dovetail_simulator::parts::{
    Call, ChildPace, DiskStats, Meter, NetworkQuality, SimDisk, SimListenSocket, SimNetwork,
    SimPeer, SimPoller, SimProcess, SimSockets, TornWrite, Traffic, unmeasured,
};
pub use log::SimLog;
pub use topic::{SimTopic, StoredRecord};
