//! The rules by which `snapshot-method auto` chooses between a forked child and time slices: the table of decision 0016.
//!
//! They depend on sizes and never on measured times, so that an operator can predict the choice.
//! Not here: cancelling a child whose copy-on-write is about to exhaust the memory (`child_watch`).

use super::child_watch::spare_memory;
use super::save::SaveContext;
use super::state::PersistenceState;
use dovetail_base::Micros;
use dovetail_config::ClientClass;
use dovetail_seam::host::{Host, ProcessStats};

/// The CPU limit, in percent, that equals one core. Up to this limit, a forked child would slow the server down.
const ONE_CORE_PERCENT: u64 = 100;
/// With more used memory than this, the pause of a fork counts as long: copying the page tables takes about 30 ms per GB.
const FORKED_BYTES_MAX: u64 = 512 << 20;
/// The same with one core, where the child also takes the CPU from the server for as long as it runs.
const FORKED_BYTES_MAX_ON_ONE_CORE: u64 = 128 << 20;
/// Copies of data must leave the available memory divided by this free: for page tables, the buffers of a child, and the
/// part of the file that is not on disk yet.
const RESERVE_SHARE: u64 = 16;
/// Encoding a collection takes up to this many times as long as forking the same amount of memory.
const ENCODING_COST_FACTOR: u64 = 128;
/// After a child has run out of memory, saves use slices for this long. The writes that caused it may have been a burst.
const SLICES_AFTER_CANCELLED_CHILD: Micros = Micros::from_secs(3600);

/// How a save would go without a child, which decides how much a fork may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alternative {
    /// Slices write to a file.
    File,
    /// Slices are streamed to replicas, so writers may wait for the network.
    Stream,
    /// The same, and they have had to in the last attempt.
    StreamThatHeldWrites,
}

/// The bytes of memory that a copy of data may take. `None` if the host does not know how much memory there is.
pub(crate) fn free_memory(stats: &ProcessStats) -> Option<u64> {
    let available = stats.available_memory;
    (available > 0).then(|| available.saturating_sub(stats.rss + available / RESERVE_SHARE))
}

/// Returns the allocator's unused pages to the kernel if they may be more than the free memory. The allocator keeps them for some
/// seconds, but a child process, the kernel's buffers and a file on a tmpfs cannot use them.
pub(super) fn purge_if_short(host: &mut dyn Host) {
    let stats = host.process_stats();
    let unused = stats.rss.saturating_sub(stats.used_memory);
    if free_memory(&stats).is_some_and(|free| free < unused) {
        host.purge_memory();
    }
}

impl PersistenceState {
    /// The reason why `snapshot-method auto` does not fork, if there is one.
    pub(super) fn obstacle_to_fork(
        &self,
        alternative: Alternative,
        context: &mut SaveContext<'_>,
    ) -> Option<String> {
        // A fork stops all threads, including the one that tells the other members that this server is only busy.
        if context.replication.has_election() {
            return Some(
                "the other members could take the pause of a fork for a failure".to_owned(),
            );
        }
        if alternative == Alternative::StreamThatHeldWrites {
            return None;
        }

        let is_recent = |time| context.now.monotonic.minus(time) < SLICES_AFTER_CANCELLED_CHILD;
        if self.child_cancelled_at.is_some_and(is_recent) {
            return Some("the last one has run out of memory".to_owned());
        }

        // Spilling and fetching change the pages of hot values even if clients only read.
        let stats = context.host.process_stats();
        let limit = context.config.memory.maxmemory.bytes;
        if context.keyspace.tier().is_some() && limit > 0 && stats.used_memory > limit / 2 {
            return Some("with tiering, its copy of the memory could exceed maxmemory".to_owned());
        }

        // Slices would make writers wait, so a child is worth trying until it runs out of memory.
        let large_bytes = context.keyspace.large_value_bytes() as u64;
        let has_large_values = large_bytes > stats.used_memory / ENCODING_COST_FACTOR;
        if has_large_values || alternative == Alternative::Stream {
            let is_full = spare_memory(context.host) == Some(0);
            return is_full.then(|| "hardly any memory is free".to_owned());
        }

        // A copy of the data would otherwise take the room for the writes during a full resync.
        let limit = context.config.limits.output_limit(ClientClass::Replica);
        let has_replicas = !context.replication.replicas().is_empty();
        let kept_bytes = if has_replicas { limit.hard_bytes } else { 0 };
        lack_of_memory(&stats, kept_bytes).or_else(|| pause_of_fork(&stats))
    }
}

/// Why copy-on-write could take too much memory, if it could. `kept_bytes` must stay free for replicas.
fn lack_of_memory(stats: &ProcessStats, kept_bytes: u64) -> Option<String> {
    let needed = stats.used_memory;
    let free = free_memory(stats)?;
    if needed > free {
        return Some(format!(
            "if clients change all data meanwhile, a child process needs {} MB more, and {} MB are free",
            needed >> 20,
            free >> 20
        ));
    }
    ((stats.rss + needed).saturating_add(kept_bytes) > stats.available_memory)
        .then(|| "replicas may need the memory that a child process would take".to_owned())
}

/// Why a fork would pause clients for longer than slices, if it would.
fn pause_of_fork(stats: &ProcessStats) -> Option<String> {
    let used = stats.used_memory;
    let has_one_core = (1..=ONE_CORE_PERCENT).contains(&stats.cpu_percent);
    if has_one_core && used > FORKED_BYTES_MAX_ON_ONE_CORE {
        return Some("there is no second CPU for a child process".to_owned());
    }
    (used > FORKED_BYTES_MAX).then(|| format!("forking {} MB would pause all clients", used >> 20))
}
