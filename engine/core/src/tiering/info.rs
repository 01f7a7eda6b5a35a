//! The `tiered` section of INFO.
//!
//! Source: where Dragonfly has a field with the same meaning, the name is the same.

use crate::admin::{InfoFields, View, ratio};
use crate::ctx::ServerCtx;
use crate::memory::memory_of_keys;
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
        return out.put("tiered_store", "none");
    };
    out.put("tiered_store", &ctx.config.tiered.store);
    out.put("tiered_state", state(tier));
    let policy = ctx.keyspace.policy_name();
    out.put("tiered_policy", policy.unwrap_or("none"));
    sizes(ctx, tier, out);
    traffic(tier, out);
    requests(ctx, tier, out);
}

fn sizes(ctx: &ServerCtx<'_>, tier: &Tier, out: &mut InfoFields) {
    let counts = ctx.keyspace.cold_counts();
    let sizes = tier.sizes();
    out.put("tiered_entries", counts.cold);
    out.put("tiered_hot_entries", counts.movable);
    out.put("tiered_hot_entries_with_copy", counts.copied);
    let (pages, page_bytes) = tier.pages();
    out.put("tiered_pages", pages);
    out.put_size("tiered_pages_bytes", page_bytes);
    out.put_size("tiered_entries_bytes", sizes.live_bytes);
    let raw_bytes = sizes.live_bytes + sizes.saved_bytes;
    out.put_size("tiered_entries_raw_bytes", raw_bytes);
    let factor = ratio(raw_bytes, sizes.live_bytes);
    out.put("tiered_compression_ratio", format_args!("{factor:.2}"));
    out.put_size("tiered_disk_bytes", sizes.disk_bytes);
    out.put_size("tiered_checkpoint_bytes", sizes.checkpoint_bytes);
    out.put("tiered_max_disk", ctx.config.tiered.max_disk);
    out.put("tiered_pending_stash_bytes", sizes.waiting_bytes);
    out.put("tiered_pending_read_cnt", tier.pending_reads());
    out.put_size("tiered_keys_memory", memory_of_keys(ctx));
    out.put("tiered_index_memory", sizes.index_memory);
    out.put("tiered_buffer_memory", tier.buffer_memory());
}

fn traffic(tier: &Tier, out: &mut InfoFields) {
    let stats = tier.stats();
    let (written, copied) = tier.disk_traffic();
    out.put("tiered_total_stashes", stats.written);
    out.put("tiered_total_stashes_skipped", stats.unchanged);
    out.put("tiered_total_fetches", stats.fetched);
    out.put("tiered_total_deletes", stats.removed);
    out.put("tiered_total_stashed_bytes", stats.written_bytes);
    out.put("tiered_total_written_bytes", written);
    out.put("tiered_total_copied_bytes", copied);
    let factor = ratio(written, stats.written_bytes);
    out.put("tiered_write_amplification", format_args!("{factor:.2}"));
}

fn requests(ctx: &ServerCtx<'_>, tier: &Tier, out: &mut InfoFields) {
    let requests = ctx.server.stats.tiered();
    let now = ctx.now.monotonic;
    let readers = &requests.readers;
    let writers = &requests.writers;
    let hits = requests.all.saturating_sub(requests.misses);
    out.put("tiered_ram_hits", hits);
    out.put("tiered_ram_misses", requests.misses);
    out.put("tiered_clients_waiting", readers.running + writers.running);
    out.put("tiered_read_waits", readers.begun);
    out.put("tiered_read_wait_usec", readers.micros(now));
    out.put("tiered_write_waits", writers.begun);
    out.put("tiered_write_wait_usec", writers.micros(now));
    let stats = tier.stats();
    out.put("tiered_blocking_reads", stats.blocking_reads);
    out.put("tiered_read_errors", stats.read_errors);
    out.put("tiered_write_errors", requests.write_failures);
}
