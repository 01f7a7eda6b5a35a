//! Limits the disk space of results that wait in temporary pages until their clients read them, such as that of a large `SUNION`.
//!
//! Shape: like the output buffer limits, it has a hard and a soft limit, but they apply to all clients together.
//! Invariant: the last client that has such pages is never closed, so a single reply can have any size.

use super::flags::SessionFlags;
use super::table::Clients;
use crate::memory::snapshot_bytes;
use crate::server_state::ServerState;
use crate::stats::Counter;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::log_event;

/// The hard limit is this many times the soft one.
const HARD_LIMIT_FACTOR: u64 = 4;
/// The hard limit is at most this share of `tiered-max-disk`, so that readers leave room for the data.
const MAX_DISK_SHARE: u64 = 4;
/// Above the soft limit, a client must take a slice of its reply within this time. The kernel frees a full send buffer
/// in steps of more than a megabyte, so a client that reads less than about 500 kB/s also seems to have stalled.
const STALL_TIME: Micros = Micros::from_millis(2500);

/// A client whose streamed reply has temporary pages.
struct Holder {
    id: ConnId,
    bytes: u64,
    /// Since when its socket has had no room for the next slice; [`Micros::NEVER`] if it has room.
    stalled_since: Micros,
}

/// Closes clients while the temporary pages of all replies exceed a limit. The client that has stalled longest goes first.
pub(super) fn limit_temporary_pages(server: &mut ServerState) {
    let mut holders = holders(&mut server.clients);
    let mut held: u64 = holders.iter().map(|holder| holder.bytes).sum();
    let largest = holders.iter().map(|holder| holder.bytes).max();
    holders.sort_by_key(|holder| holder.stalled_since);
    // The most active client stays in any case.
    holders.pop();
    if holders.is_empty() {
        return;
    }

    let hard_limit = hard_limit(server, held, largest.unwrap_or(0));
    for holder in holders {
        let has_stalled = server.now.monotonic.minus(holder.stalled_since) >= STALL_TIME;
        let limit = if has_stalled {
            hard_limit / HARD_LIMIT_FACTOR
        } else {
            hard_limit
        };
        if held <= limit {
            return;
        }

        server.stats.add(Counter::OutputLimitCloses, 1);
        let reason = format!(
            "unread replies take {held} bytes of temporary pages on disk, and the limit is {limit}"
        );
        server.log_and_close(holder.id, log_event::CLIENT_DROPPED, &reason);
        held -= holder.bytes;
    }
}

/// The limit in bytes for clients that keep reading. The cold store has `held` bytes of temporary pages, of which one reply has
/// `largest`.
fn hard_limit(server: &mut ServerState, held: u64, largest: u64) -> u64 {
    let dataset_bytes = snapshot_bytes(server).saturating_sub(held);
    // The keys from which the results were computed may have been deleted since.
    let limit = HARD_LIMIT_FACTOR * dataset_bytes.max(largest);
    match server.config.tiered.max_disk {
        0 => limit,
        max_disk => limit.min(max_disk / MAX_DISK_SHARE),
    }
}

/// The clients that still have temporary pages. Forgets those that have none left.
fn holders(clients: &mut Clients) -> Vec<Holder> {
    let holder = |&id: &ConnId| {
        let conn = clients.get(id)?;
        let streaming = conn.streaming.as_deref()?;
        let bytes = streaming.temporary_bytes();
        // A reply that waits for the AOF or for replicas is not its client's fault.
        let stalled_since = match conn.unsent {
            0 => Micros::NEVER,
            _ => streaming.waiting_since,
        };
        let is_closed = conn.session.has(SessionFlags::CLOSE_ASAP);
        (bytes > 0 && !is_closed).then_some(Holder {
            id,
            bytes,
            stalled_since,
        })
    };
    let holders = Vec::from_iter(clients.with_temporary_pages.iter().filter_map(holder));
    clients.with_temporary_pages = holders.iter().map(|holder| holder.id).collect();
    holders
}
