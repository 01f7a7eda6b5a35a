//! Search in a cluster: the node of the client, the coordinator, asks all primaries with slots, the shards, and merges.
//!
//! | module | task |
//! | --- | --- |
//! | `caller` | whose ACL rules apply to an internal command |
//! | `part` | `FT._SHARD`, by which a shard does its part of a query |
//! | `exchange` | gets one answer from each shard, so that the answers cover each slot once |
//! | `lookup` | finds the definition of an index, and copies it to shards that lack it |
//! | `round` | an exchange about an index, for a client that may use it |
//! | `change` | changes definitions on all shards |

mod caller;
mod change;
mod exchange;
mod lookup;
mod part;
mod round;

pub(super) use change::{SPECS as CHANGE_SPECS, change};
pub(super) use exchange::{Answers, BAD_ANSWER, reachable};
pub(super) use lookup::{Lookup, SPECS as COPY_SPECS};
pub(super) use part::{SPECS, is_behind, run_alone};
pub(super) use round::{Round, gather, reply_union};

use dovetail_command::Ctx;
use dovetail_command::module::shards;

/// Whether the request of a client needs other nodes.
pub(super) fn is_spread(ctx: &Ctx<'_>) -> bool {
    ctx.server.is_cluster_node()
        && !ctx.replays_records()
        && !matches!(shards::list(ctx).as_deref(), Ok([only]) if only.slots == shards::own_slots(ctx))
}
