//! The rules that make a shard linearizable: who may be its primary, and from whom a server may sync.
//!
//! Shape: a [`Voter`] is what one server knows. Servers exchange [`Report`]s. A replica asks [`Voter::answer`] what to do
//! with the report of its primary, and a nominated primary asks [`Voter::campaign`] what to do with those of its replicas.
//! A [`Marker`] travels with the data, and says how new they are and who the [`Members`] are.
//! For automatic failover, the members also exchange a [`Status`], from which [`Status::decide`] picks the nominee.
//! Not here: connections, files and time (`dovetail_core::replication::quorum`).
//! Source: the view change of Viewstamped Replication, and joint consensus as in Raft; see decision 0038.

mod campaign;
mod election;
mod ids;
mod marker;
mod members;
#[cfg(test)]
mod model;
mod report;
mod rule;
mod status;
mod voter;

pub use campaign::CampaignAction;
pub use ids::{Epoch, Position, ServerId, ShardId};
pub use marker::Marker;
pub use members::Members;
pub use report::{Report, Role};
pub use rule::Rule;
pub use status::{Fitness, Health, Status, VoteState};
pub use voter::{Answer, Refusal, Voter};
