//! The `tiered` section of INFO, with the metrics of tiering for `/metrics` and the status page.
//!
//! Source: where Dragonfly has a field with the same meaning, the name is the same.

use crate::admin::{InfoFields, SampleValue, View, counter, gauge, ratio};
use crate::ctx::ServerCtx;
use crate::memory::memory_of_keys;
use crate::stats::Job;
use dovetail_dataset::keyspace::cold::Tier;
use dovetail_seam::cold::Refusal;

/// The values of `tiered_state`.
pub(crate) const STATES: [&str; 4] = ["ok", "busy", "full", "failed"];

/// The value of `tiered_state`, which says whether the store takes values.
pub(crate) fn state(tier: &Tier) -> &'static str {
    let [ok, busy, full, failed] = STATES;
    match tier.refusal() {
        None => ok,
        Some(Refusal::Busy) => busy,
        Some(Refusal::Full) => full,
        Some(Refusal::Failed(_)) => failed,
    }
}

/// Writes the `tiered` section of INFO: what is in memory and what on disk, and what that costs.
pub(crate) fn tiered(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let Some(tier) = ctx.keyspace.tier() else {
        out.put("tiered_store", "none");
        return;
    };

    out.put("tiered_store", &ctx.config.tiered.store);
    out.put("tiered_state", state(tier));
    let policy = ctx.keyspace.policy_name();
    out.put("tiered_policy", policy.unwrap_or("none"));

    sizes(ctx, tier, out);
    traffic(tier, out);
    requests(ctx, tier, out);
}

/// Writes how many values are hot and cold, and how much disk space and memory they take.
fn sizes(ctx: &ServerCtx<'_>, tier: &Tier, out: &mut InfoFields) {
    let counts = ctx.keyspace.cold_counts();
    let sizes = tier.sizes();

    let metric = gauge("tiered_entries")
        .own("tiered_cold_values")
        .help("Values that are only on disk.");
    out.export(metric, counts.cold);
    let metric = gauge("tiered_hot_entries")
        .own("tiered_hot_values")
        .help("Values in memory that are large enough to be moved to disk.");
    out.export(metric, counts.movable);
    let metric = gauge("tiered_hot_entries_with_copy")
        .own("tiered_copied_values")
        .help("Values in memory that also have a copy on disk.");
    out.export(metric, counts.copied);

    let (pages, page_bytes) = tier.pages();
    let metric = gauge("tiered_pages")
        .own("tiered_pages")
        .help("Pages of large collections on disk.");
    out.export(metric, pages);
    let metric = gauge("tiered_pages_bytes")
        .own("tiered_pages_bytes")
        .help("The bytes of these pages, before compression.");
    out.export_size(metric, page_bytes);

    let metric = gauge("tiered_entries_bytes")
        .own("tiered_live_bytes")
        .help("The space that cold values and copies need on disk.");
    out.export_size(metric, sizes.live_bytes);
    let raw_bytes = sizes.live_bytes + sizes.saved_bytes;
    let metric = gauge("tiered_entries_raw_bytes")
        .own("tiered_raw_bytes")
        .help("The space that cold values and copies would need without compression.");
    out.export_size(metric, raw_bytes);
    let factor = ratio(raw_bytes, sizes.live_bytes);
    out.put("tiered_compression_ratio", format_args!("{factor:.2}"));

    let metric = gauge("tiered_disk_bytes")
        .own("tiered_disk_bytes")
        .help("The space that the files take, including that of removed values.");
    out.export_size(metric, sizes.disk_bytes);
    let metric = gauge("tiered_checkpoint_bytes")
        .own("tiered_checkpoint_bytes")
        .help("The space that only the last checkpoint needs.");
    out.export_size(metric, sizes.checkpoint_bytes);
    let metric = gauge("tiered_max_disk")
        .own("tiered_max_disk_bytes")
        .help("The value of tiered-max-disk; 0 is no limit.");
    out.export(metric, ctx.config.tiered.max_disk);

    let metric = gauge("tiered_pending_stash_bytes")
        .own("tiered_unwritten_bytes")
        .help("The bytes of spilled values that wait for the disk.");
    out.export(metric, sizes.waiting_bytes);
    out.put("tiered_pending_read_cnt", tier.pending_reads());
    let metric = gauge("tiered_keys_memory")
        .own("tiered_keys_memory_bytes")
        .help("An estimate of the memory that all keys and their tables take.");
    out.export_size(metric, memory_of_keys(ctx));
    out.put("tiered_index_memory", sizes.index_memory);
    out.put("tiered_buffer_memory", tier.buffer_memory());
}

/// Writes how many values and bytes have moved between memory and the store.
fn traffic(tier: &Tier, out: &mut InfoFields) {
    let stats = tier.stats();
    let (written, copied) = tier.disk_traffic();

    let metric = counter("tiered_total_stashes")
        .own("tiered_spills")
        .help("Values that were moved to disk by writing them.");
    out.export(metric, stats.written);
    let metric = counter("tiered_total_stashes_skipped")
        .own("tiered_skipped_spills")
        .help("Values that left memory without a write, because they had a copy.");
    out.export(metric, stats.unchanged);
    let metric = counter("tiered_total_fetches")
        .own("tiered_fetches")
        .help("Values that were brought back into memory.");
    out.export(metric, stats.fetched);
    out.put("tiered_total_deletes", stats.removed);
    out.put("tiered_total_deltas", stats.deltas);

    let metric = counter("tiered_total_stashed_bytes")
        .own("tiered_spilled_bytes")
        .help("The bytes of the values that were given to the store.");
    out.export(metric, stats.written_bytes);
    let metric = counter("tiered_total_written_bytes")
        .own("tiered_written_bytes")
        .help("The bytes that the store has written, including those that it has copied.");
    out.export(metric, written);
    let metric = counter("tiered_total_copied_bytes")
        .own("tiered_copied_bytes")
        .help("The bytes that the store has copied to reclaim space.");
    out.export(metric, copied);
    let factor = ratio(written, stats.written_bytes);
    out.put("tiered_write_amplification", format_args!("{factor:.2}"));
}

/// Writes how often requests needed the store, how long they waited for it, and its errors.
fn requests(ctx: &ServerCtx<'_>, tier: &Tier, out: &mut InfoFields) {
    let requests = ctx.server.stats.tiered();
    let now = ctx.now.monotonic;
    let readers = &requests.readers;
    let writers = &requests.writers;

    let metric = counter("tiered_requests")
        .own("tiered_requests")
        .help("Requests with keys.");
    out.export_only(metric, SampleValue::number(requests.all));
    let hits = requests.all.saturating_sub(requests.misses);
    out.put("tiered_ram_hits", hits);
    let metric = counter("tiered_ram_misses")
        .own("tiered_misses")
        .help("Requests for which a value was read from disk.");
    out.export(metric, requests.misses);

    let metric = gauge("tiered_clients_waiting")
        .own("tiered_waiting_clients")
        .help("Clients that wait for the disk.");
    out.export(metric, readers.running + writers.running);
    let metric = counter("tiered_read_waits")
        .own("tiered_read_waits")
        .help("Waits of a client for a cold value.");
    out.export(metric, readers.begun);

    let metric = counter("tiered_read_wait_usec")
        .own("tiered_read_wait")
        .help("The time that clients have waited for cold values.");
    out.export_micros(metric, readers.micros(now));
    let metric = counter("tiered_write_waits")
        .own("tiered_write_waits")
        .help("Waits of a client for memory, while the disk was behind.");
    out.export(metric, writers.begun);
    let metric = counter("tiered_write_wait_usec")
        .own("tiered_write_wait")
        .help("The time that clients have waited for memory.");
    out.export_micros(metric, writers.micros(now));

    let stats = tier.stats();
    let metric = counter("tiered_blocking_reads")
        .own("tiered_blocking_reads")
        .help("Reads for which all clients had to wait.");
    out.export(metric, stats.blocking_reads);
    let micros = ctx.server.stats.job_nanos(Job::BlockingRead) / 1000;
    let metric = counter("tiered_blocking_read")
        .own("tiered_blocking_read")
        .help("The time that all clients have waited for the values of one command.");
    out.export_only(metric, SampleValue::Micros(micros));

    let metric = counter("tiered_read_errors")
        .own("tiered_read_errors")
        .help("Reads of cold values that have failed.");
    out.export(metric, stats.read_errors);
    let metric = counter("tiered_write_errors")
        .own("tiered_write_errors")
        .help("How often the store has become unable to write.");
    out.export(metric, requests.write_failures);
}
