//! Keeps the changes that wait for replicas within the memory of the container or machine.
//!
//! Shape: a small container gets no smaller output limit, because full resyncs would then fail although there is room.
//! Replicas may use whatever is free. When memory runs out, the one that is furthest behind has reached its limit, with the
//! usual consequences: it continues from the AOF, or it reconnects, and backs off if that keeps happening (`overruns`).
//!
//! Invariant: a replica always gets the `client-output-buffer-limit` and `repl-backlog-size` that the operator has set. It
//! loses only what the server adds to them, for a burst or a second attempt.

use crate::client::end_output_at_limit;
use crate::server_state::ServerState;
use dovetail_config::{ClientClass, STANDARD_OUTPUT_LIMITS};
use dovetail_seam::host::{Claim, Headroom};

/// A replica may always be behind by the available memory divided by this. Dropping it would free too little.
const GUARANTEED_SHARE: u64 = 32;
/// The writes of the next iteration need room too, as requests and as changes.
const COPIES_OF_WRITES: u64 = 2;

/// Stops keeping changes for the slowest replica if memory is running out. The stream has grown by `growth` bytes in this
/// iteration.
#[inline]
pub(in crate::replication) fn limit_replica_memory(server: &mut ServerState, growth: u64) {
    let guaranteed = server.replication.available_memory / GUARANTEED_SHARE;
    if guaranteed > 0 && server.replication.backlog.memory() as u64 > guaranteed {
        check_slowest_replica(server, guaranteed, growth);
    }
}

#[cold]
fn check_slowest_replica(server: &mut ServerState, guaranteed: u64, growth: u64) {
    let replication = &server.replication;
    let Some((offset, id)) = replication.replicas.slowest() else {
        return;
    };
    let behind = replication.backlog.end().saturating_sub(offset);
    // No replica has had the time to take the changes of this iteration.
    let kept = behind.saturating_sub(replication.backlog_bytes(&server.config).max(growth));

    let limit = server.config.limits.output_limit(ClientClass::Replica);
    let is_default = limit == STANDARD_OUTPUT_LIMITS[ClientClass::Replica as usize];
    let promised = match limit.hard_bytes {
        _ if is_default => guaranteed,
        0 => u64::MAX,
        bytes => bytes,
    };
    let is_closing = !server.has_output_room(id, usize::MAX);
    if kept < promised || is_closing {
        return;
    }

    let host = &mut *server.host;
    let needed = COPIES_OF_WRITES * growth + 1;
    if Headroom::grant(host, Claim::Replication, needed).is_some_and(|granted| granted < needed)
        && let Some(headroom) = Headroom::measure(host)
    {
        let reason = format!(
            "it is {behind} bytes behind, and the server is running out of memory ({headroom})"
        );
        end_output_at_limit(server, id, &reason);
    }
}
