//! The cluster bus: nodes find each other, agree on who serves which hash slots, and replace primaries that fail.
//!
//! | module | what it does |
//! | --- | --- |
//! | `bus` | the `Machine` that joins the parts; processes messages; what the subcommands of CLUSTER change and show |
//! | `saves` | part: writes `nodes.conf`, and holds back the views that depend on it |
//! | `ownership` | part: claims of slots, slots that migrate, and the role of this node |
//! | `failover` | elections, votes and manual failovers; the `NodeState` holds their state |
//! | `replica_migration` | part: replicas move to primaries that have none |
//! | `pings` | part: keeps the connections, and sends PING |
//! | `members` | part: how nodes greet each other, wait to be admitted, notice new addresses, and are removed |
//! | `availability` | part: which nodes have failed, and whether clients can be served |
//! | `describe` | makes the view and the record of the present state |
//! | `state` | what the parts share, and how they send messages |
//! | `node_id`, `node`, `slots`, `table` | nodes, and which of them owns each slot |
//! | `links`, `held`, `traffic` | the connections between the nodes, messages that wait for the file, and counters |
//! | `message`, `flags` | the bytes of the messages, as Redis and Valkey send them |
//! | `nodes_conf`, `journal` | the text of the file with the state, and its latest version while the file is replaced |
//! | `settings`, `view`, `endpoint` | the directives, what the server needs to answer commands, and the addresses for clients |
//! | `migration` | the state machines of atomic slot migration, which the server drives, and their model |
//! | `host` | what the process provides: the log, and the file `nodes.conf` |
//!
//! A part keeps its state private. It calls the `NodeState`, and only those parts that stand below it in the table.
//!
//! Like the engine and Sentinel, the bus makes no system calls, takes the time as an argument, and draws all random numbers
//! from a seed.
//!
//! Invariant: each epoch has at most one winner, and a node saves its vote to disk before sending it.

#![forbid(unsafe_code)]

mod availability;
mod bus;
mod describe;
mod endpoint;
mod failover;
mod flags;
mod held;
mod host;
mod host_name;
mod journal;
mod links;
mod members;
pub mod message;
pub mod migration;
mod node;
mod nodes_conf;
mod ownership;
mod pings;
mod replica_migration;
mod saves;
mod settings;
mod state;
mod table;
mod traffic;
mod view;

pub use bus::{
    BusOptions, CheckedMates, ClusterBus, ClusterStats, FailoverMode, Leadership, LinkStats,
    PublishedText, Refused, Shard, ShardMate, ShardNode,
};
pub use dovetail_base::node_id::{ID_DIGITS, NodeId};
pub use dovetail_base::slot_set::{SLOTS, SlotBits, SlotSet, slots_in};
pub use endpoint::ClientSide;
pub use flags::{MessageFlags, NodeFlags};
pub use host::ClusterHost;
pub use host_name::HostName;
pub use journal::{Journal, Version, VersionId};
pub use members::Candidate;
pub use node::Announced;
pub use nodes_conf::{ClusterRecord, DamagedFile, NodeAddress, NodeRecord, OpenSlot};
pub use ownership::SlotChange;
pub use settings::Settings;
pub use state::ReplicationStatus;
pub use view::{ClusterView, NodeView};
