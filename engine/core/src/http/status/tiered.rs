//! The metrics of tiering that `/metrics` and the status page show.

use crate::ctx::ServerCtx;
use crate::memory::memory_of_keys;
use crate::stats::Job;
use dovetail_dataset::keyspace::cold::Tier;

/// The name of a metric in `/overview.json`, its value, and its description in `/metrics`. If the name ends with `_us`,
/// the value is a time in microseconds.
type Row = (&'static str, u64, &'static str);

#[rustfmt::skip]
pub(super) fn gauges(ctx: &ServerCtx<'_>, tier: &Tier) -> [Row; 13] {
    let counts = ctx.keyspace.cold_counts();
    let sizes = tier.sizes();
    let requests = ctx.server.stats.tiered();
    [
        ("cold_values", counts.cold as u64, "Values that are only on disk."),
        ("hot_values", counts.movable as u64, "Values in memory that are large enough to be moved to disk."),
        ("copied_values", counts.copied as u64, "Values in memory that also have a copy on disk."),
        ("pages", tier.pages().0 as u64, "Pages of large collections on disk."),
        ("pages_bytes", tier.pages().1, "The bytes of these pages, before compression."),
        ("live_bytes", sizes.live_bytes, "The space that cold values and copies need on disk."),
        ("raw_bytes", sizes.live_bytes + sizes.saved_bytes, "The space that cold values and copies would need without compression."),
        ("disk_bytes", sizes.disk_bytes, "The space that the files take, including that of removed values."),
        ("checkpoint_bytes", sizes.checkpoint_bytes, "The space that only the last checkpoint needs."),
        ("max_disk_bytes", ctx.config.tiered.max_disk, "The value of tiered-max-disk; 0 is no limit."),
        ("unwritten_bytes", sizes.waiting_bytes, "The bytes of spilled values that wait for the disk."),
        ("keys_memory_bytes", memory_of_keys(ctx), "An estimate of the memory that all keys and their tables take."),
        ("waiting_clients", requests.readers().running() + requests.writers().running(), "Clients that wait for the disk."),
    ]
}

#[rustfmt::skip]
pub(super) fn counters(ctx: &ServerCtx<'_>, tier: &Tier) -> [Row; 16] {
    let stats = tier.stats();
    let (written, copied) = tier.disk_traffic();
    let requests = ctx.server.stats.tiered();
    let now = ctx.now.monotonic;
    let blocked = ctx.server.stats.job_nanos(Job::BlockingRead) / 1000;
    [
        ("requests", requests.all(), "Requests with keys."),
        ("misses", requests.misses(), "Requests for which a value was read from disk."),
        ("spills", stats.written, "Values that were moved to disk by writing them."),
        ("skipped_spills", stats.unchanged, "Values that left memory without a write, because they had a copy."),
        ("fetches", stats.fetched, "Values that were brought back into memory."),
        ("spilled_bytes", stats.written_bytes, "The bytes of the values that were given to the store."),
        ("written_bytes", written, "The bytes that the store has written, including those that it has copied."),
        ("copied_bytes", copied, "The bytes that the store has copied to reclaim space."),
        ("read_waits", requests.readers().begun(), "Waits of a client for a cold value."),
        ("read_wait_us", requests.readers().micros(now), "The time that clients have waited for cold values."),
        ("write_waits", requests.writers().begun(), "Waits of a client for memory, while the disk was behind."),
        ("write_wait_us", requests.writers().micros(now), "The time that clients have waited for memory."),
        ("blocking_reads", stats.blocking_reads, "Reads for which all clients had to wait."),
        ("blocking_read_us", blocked, "The time that all clients have waited for the values of one command."),
        ("read_errors", stats.read_errors, "Reads of cold values that have failed."),
        ("write_errors", requests.write_failures(), "How often the store has become unable to write."),
    ]
}
