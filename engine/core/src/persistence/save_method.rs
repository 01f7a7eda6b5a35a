//! The rules by which `snapshot-method auto` chooses between a forked child and time slices: the table of decision 0016.
//!
//! They depend on sizes and never on measured times, so that an operator can predict the choice. They do not predict the load:
//! a save that runs out of memory gives way (`give_way`).

use super::give_way::{Method, Standing};
use super::save::SaveContext;
use super::state::PersistenceState;
use dovetail_base::Micros;
use dovetail_seam::host::{Claim, Headroom, ProcessStats};

/// The CPU limit, in percent, that equals one core. Up to this limit, a forked child would slow the server down.
const ONE_CORE_PERCENT: u64 = 100;
/// With more used memory than this, slices are better than the pause of a fork.
const FORKED_BYTES_MAX: u64 = 512 << 20;
/// The same with one core, where the child also takes the CPU from the server for as long as it runs.
const FORKED_BYTES_MAX_ON_ONE_CORE: u64 = 128 << 20;
/// A fork copies the page tables of a megabyte in about this many microseconds.
const PAUSE_MICROS_PER_MB: u64 = 30;
/// Slices are better than a longer pause, even if memory is tight.
const PAUSE_MAX: Micros = Micros::from_millis(100);
/// A member may pause for its election timeout divided by this.
const PAUSES_IN_ELECTION_TIMEOUT: u64 = 5;
/// Encoding a collection takes up to this many times as long as forking the same amount of memory.
const ENCODING_COST_FACTOR: u64 = 128;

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

impl PersistenceState {
    /// The reason why `snapshot-method auto` does not fork, if there is one.
    pub(super) fn obstacle_to_fork(
        &self,
        alternative: Alternative,
        context: &mut SaveContext<'_>,
    ) -> Option<String> {
        let stats = context.host.process_stats();
        let pause = pause_of_fork(stats.rss.max(stats.used_memory));

        // A fork stops all threads, including the one that tells the other members that this server is only busy.
        let timeout_ms = context.config.replication.quorum_election_timeout_ms;
        if context.replication.has_election() && may_cause_election(pause, timeout_ms) {
            return Some(
                "the other members could take the pause of a fork for a failure".to_owned(),
            );
        }
        if alternative == Alternative::StreamThatHeldWrites {
            return None;
        }

        // Spilling and fetching change the pages of hot values even if clients only read.
        let limit = context.config.memory.maxmemory.bytes;
        if context.keyspace.tier().is_some() && limit > 0 && stats.used_memory > limit / 2 {
            return Some("with tiering, its copy of the memory could exceed maxmemory".to_owned());
        }

        // Without writers, a child needs less memory than slices.
        let now = context.now.monotonic;
        if self.cancellations.next_standing(now) == Standing::HoldsWriters {
            return None;
        }
        match self.cancellations.method_to_avoid(now) {
            Some(Method::Child) => return Some("the last one has run out of memory".to_owned()),
            Some(Method::Slices) => return None,
            None => {}
        }

        let headroom = Headroom::measure(context.host);
        if let Some(headroom) = headroom.filter(|it| it.spare(Claim::Save) == 0) {
            return Some(format!("hardly any memory is free ({headroom})"));
        }

        // Slices would make writers wait.
        let large_bytes = context.keyspace.large_value_bytes() as u64;
        let has_large_values = large_bytes > stats.used_memory / ENCODING_COST_FACTOR;
        if has_large_values || alternative == Alternative::Stream {
            return None;
        }

        // A change that cannot wait makes slices copy its whole value, where a child may copy only a page of the table.
        let is_tight = headroom.is_some_and(|it| it.spare(Claim::SaveBuffers) < stats.used_memory);
        if is_tight && pause <= PAUSE_MAX {
            return None;
        }
        cost_of_fork(&stats)
    }
}

/// An estimate, for a process with this much memory.
const fn pause_of_fork(bytes: u64) -> Micros {
    Micros((bytes >> 20) * PAUSE_MICROS_PER_MB)
}

fn may_cause_election(pause: Micros, timeout_ms: u32) -> bool {
    pause.times(PAUSES_IN_ELECTION_TIMEOUT) > Micros::from_millis(timeout_ms.into())
}

/// Why a fork would hold up clients for longer than slices, if it would.
fn cost_of_fork(stats: &ProcessStats) -> Option<String> {
    let used = stats.used_memory;
    let has_one_core = (1..=ONE_CORE_PERCENT).contains(&stats.cpu_percent);
    if has_one_core && used > FORKED_BYTES_MAX_ON_ONE_CORE {
        return Some("there is no second CPU for a child process".to_owned());
    }
    (used > FORKED_BYTES_MAX).then(|| format!("forking {} MB would pause all clients", used >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_fork_up_to_three_gigabytes_at_the_default_timeout() {
        for (gigabytes, timeout_ms, is_risky) in [
            (3, 500, false),
            (4, 500, true),
            (4, 1000, false),
            (1, 100, true),
        ] {
            let pause = pause_of_fork(gigabytes << 30);
            assert_eq!(
                may_cause_election(pause, timeout_ms),
                is_risky,
                "{gigabytes} GB"
            );
        }
    }
}
