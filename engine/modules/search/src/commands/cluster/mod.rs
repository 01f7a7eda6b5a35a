//! Search in a cluster: the node of the client, the coordinator, asks all primaries with slots, the shards, and merges.
//!
//! | module | task |
//! | --- | --- |
//! | `part` | `FT._SHARD`, by which a shard does its part of a query |
//! | `lookup` | finds the definition of an index, and copies it to shards that lack it |
//! | `round` | an exchange about an index, for a client that may use it |
//! | `change` | changes definitions on all shards |

mod change;
mod lookup;
mod part;
mod round;

pub(super) use change::{SPECS as CHANGE_SPECS, change};
pub(super) use lookup::{Lookup, SPECS as COPY_SPECS};
pub(super) use part::{SPECS, await_slots, run_alone};
pub(super) use round::{Round, gather, reply_union};
