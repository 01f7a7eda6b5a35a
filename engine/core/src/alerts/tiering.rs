//! The alerts of tiering. None of them holds on a server without a store for cold values.

use super::CheckInput;
use crate::memory::memory_of_keys;
use crate::stats::Gauge;
use dovetail_seam::cold::Refusal;

/// The operator is warned when the values take this percentage of `tiered-max-disk`. A store is full at about two
/// thirds.
const NEARLY_FULL_PERCENT: u64 = 60;
/// Keys leave too little memory for values if they take this percentage of `maxmemory`.
const KEYS_PERCENT: u64 = 80;
/// The disk counts as slow if the waits of clients take this many milliseconds on average.
const SLOW_WAIT_MILLIS: u64 = 50;
/// Reads for which all clients wait are reported if they take this percentage of the last minute.
const BLOCKING_PERCENT: u64 = 10;

pub(super) fn replica_stopped(view: &CheckInput<'_, '_>) -> Option<String> {
    let cause = match view.replica_stop.as_ref()? {
        Refusal::Failed(error) => format!("cannot be written: {error}"),
        Refusal::Full | Refusal::Busy => "have reached tiered-max-disk".to_owned(),
    };
    Some(format!(
        "This replica takes no data from its primary and falls behind, because memory is full and cold values {cause}"
    ))
}

/// The condition stays listed for a minute after a failure. On a full disk, the store works again each time that it has
/// reclaimed some space, so the condition would otherwise come and go.
pub(super) fn failed(view: &CheckInput<'_, '_>) -> Option<String> {
    if let Some(Refusal::Failed(error)) = view.ctx.keyspace.tier()?.refusal() {
        return Some(format!(
            "Cold values cannot be written, so writes get errors while memory is full: {error}"
        ));
    }
    let count = view.growth(|counters| counters.cold_write_failures)?;
    Some(format!(
        "Writing cold values has failed {count} times in the last minute; the log says why"
    ))
}

pub(super) fn read_errors(view: &CheckInput<'_, '_>) -> Option<String> {
    let count = view.growth(|counters| counters.cold_read_errors)?;
    Some(format!(
        "{count} reads of cold values have failed in the last minute"
    ))
}

/// A full store is reported only if writes get errors. A cache that evicts keys at its limit works as intended.
pub(super) fn full(view: &CheckInput<'_, '_>) -> Option<String> {
    let tier = view.ctx.keyspace.tier()?;
    let config = &view.ctx.config;
    let refuses = view.ctx.keyspace.protects_all_keys();
    if tier.refusal() == Some(Refusal::Full)
        && (refuses || view.growth(|counters| counters.out_of_memory).is_some())
    {
        let text =
            "The cold values have reached tiered-max-disk, so they cannot make room in memory";
        return Some(text.to_owned());
    }

    let percent = (tier.sizes().live_bytes * 100).checked_div(config.tiered.max_disk)?;
    // A cache beside protected data may still have keys, but the warning must come before the last one is evicted.
    let will_refuse = refuses || view.ctx.keyspace.protects_most_keys();
    (will_refuse && percent >= NEARLY_FULL_PERCENT).then(|| {
        format!(
            "The cold values take {percent}% of tiered-max-disk; at about two thirds, writes get errors"
        )
    })
}

pub(super) fn keys_fill_memory(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    ctx.keyspace.tier()?;
    let others =
        ctx.server.stats.gauge(Gauge::StartupMemory) + ctx.keyspace.policy_memory().sum() as u64;
    let fixed = memory_of_keys(ctx) + others;
    let percent = (fixed * 100).checked_div(ctx.config.memory.maxmemory.bytes)?;
    (percent >= KEYS_PERCENT).then(|| {
        format!(
            "Keys and their tables take {percent}% of maxmemory, so few values are in memory and most requests wait \
             for the disk"
        )
    })
}

/// Waits that have not ended count too, so a disk that does not answer at all is also reported as slow.
pub(super) fn slow(view: &CheckInput<'_, '_>) -> Option<String> {
    let waits =
        view.growth(|counters| counters.cold_waits).unwrap_or(0) + view.before.cold_waits_running;
    let millis = view
        .growth(|counters| counters.cold_wait_us)?
        .checked_div(waits)?
        / 1000;
    (millis >= SLOW_WAIT_MILLIS).then(|| {
        format!(
            "In the last minute, a wait for the disk of the cold values took {millis} ms on average"
        )
    })
}

pub(super) fn blocking(view: &CheckInput<'_, '_>) -> Option<String> {
    let percent = view.percent(|counters| counters.blocking_read_us, BLOCKING_PERCENT)?;
    Some(format!(
        "For {percent}% of the last minute, all clients waited while cold values were read"
    ))
}

pub(super) fn without_maxmemory(view: &CheckInput<'_, '_>) -> Option<String> {
    let config = &view.ctx.config;
    view.ctx.keyspace.tier()?;
    let text = "tiered-store has no effect without maxmemory: all values stay in memory";
    (config.memory.maxmemory.bytes == 0 && !config.tiered.spill_all).then(|| text.to_owned())
}

/// Not reported if each database with keys has an eviction policy: the operator of a cache accepts their loss.
pub(super) fn unsaved(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    let config = &view.ctx.config;
    ctx.keyspace.tier()?;
    let is_saved = config.persistence.appendonly || !config.persistence.save.0.is_empty();
    let is_copied = ctx.server.replication.is_replica()
        || ctx.server.replication.replicas().count() > 0
        || ctx.server.replication.has_link();
    let is_cache = !view.ctx.keyspace.protects_keys();
    let text = "A restart loses all data, also the cold values on disk: this server saves nothing and has no \
                replica";
    (!is_saved && !is_copied && !is_cache && !config.tiered.spill_all).then(|| text.to_owned())
}
