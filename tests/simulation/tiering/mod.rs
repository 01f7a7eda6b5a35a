//! Tiering: a server with less memory than data, and the real store `log` on a simulated disk.
//!
//! Every run follows from a seed. Clients send pipelines of commands for all types, transactions, scripts and blocking
//! commands, and some disconnect while they wait. The configuration changes, snapshots are written, a replica follows,
//! and both processes are killed or shut down at any moment, also while they start. The promises:
//!
//! 1. Each reply is that of a server without tiering, or an error with a reason: the disk has failed or is at its
//!    limit, or no value is left to spill.
//! 2. Only keys that the policy of their database allows are evicted, and none while the disk has failed.
//! 3. Acknowledged writes outlive the process as configured. Snapshots and replicas have all values.
//! 4. No client waits while the server sleeps, and the server comes to rest whatever faults the disk has.
//! 5. When the faults have ended, writes work again, and memory is within its limit.
//! 6. After each way to end, the next start succeeds. A replica executes all that it has received from a primary that dies.
//! 7. A search of either server waits, fails with a reason, or finds what the keys say, also as the first request.
//!
//! Each kind of run exists twice: once the store is thrown away after a crash, and once it has the only copy ([`Storage`]).
//! The checks of the engine add that the store has no value that no key needs.

mod backups;
mod batches;
mod behaviour;
mod blobs;
mod checkpoints;
mod clients;
mod compression;
mod contents;
mod damage;
mod element_ttls;
mod endings;
mod erasure;
mod evicting;
mod external;
mod fetching;
mod history;
mod huge_values;
mod life;
mod no_room;
mod node;
mod overruns;
mod pages;
mod queue_scripts;
mod regressions;
mod replica;
mod retained;
mod run;
mod search;
mod searcher;
mod series;
mod slices;
mod small_writes;
mod streamed_replies;
mod strings;
mod synced_stream;
mod transfer_files;
mod workload;

pub(crate) use contents::copy_files;

use crate::seeds;
use run::Run;

/// The number of runs per kind.
const RUNS: u64 = 3;
/// Runs with an index take longer.
const INDEXED_RUNS: u64 = 1;
/// A long run uses this many times as many seeds.
const LONG: u64 = 300;

/// The faults of the disk for cold values in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The disk is slow, and stalls.
    Slow,
    /// The disk also fills up, fails reads and writes, and returns damaged bytes.
    Failing,
    /// The disk is slow, and `tiered-max-disk` changes.
    Limited,
    /// The disk is slow, and there is an index of text, tags, numbers and vectors.
    Indexed,
}

/// What makes the cold values durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    /// Snapshots or the AOF have a copy of each.
    Copies,
    /// The store, under `persistence-backend checkpoint`. Sometimes the server changes to another backend, and back.
    Checkpoints,
}

fn hold(kind: Kind, storage: Storage) {
    let runs = match kind {
        Kind::Indexed => INDEXED_RUNS,
        _ => RUNS,
    };
    seeds::hold(runs, LONG, &|seed| {
        let mut run = Run::new(kind, storage, seed);
        let ended = seeds::catch(|| run.run());
        ended.map_err(|why| format!("{kind:?}, seed {seed}\n{}\n{why}", run.event_log()))
    });
}

#[test]
fn a_slow_disk_changes_no_reply_and_loses_nothing() {
    hold(Kind::Slow, Storage::Copies);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_failing_or_full_disk_gives_errors_and_loses_nothing() {
    hold(Kind::Failing, Storage::Copies);
}

#[test]
fn at_the_limit_of_the_disk_only_the_policy_removes_keys() {
    hold(Kind::Limited, Storage::Copies);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_first_answer_of_a_search_is_whole_after_each_restart_and_resync() {
    hold(Kind::Indexed, Storage::Copies);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn checkpoints_on_a_slow_disk_lose_nothing() {
    hold(Kind::Slow, Storage::Checkpoints);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn checkpoints_on_a_failing_or_full_disk_lose_nothing() {
    hold(Kind::Failing, Storage::Checkpoints);
}

#[test]
fn checkpoints_at_the_limit_of_the_disk_lose_nothing() {
    hold(Kind::Limited, Storage::Checkpoints);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn checkpoints_restore_the_documents_of_an_index() {
    hold(Kind::Indexed, Storage::Checkpoints);
}
