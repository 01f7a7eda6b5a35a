//! The `persistence` section of INFO.

use super::state::LoadProgress;
use crate::admin::{InfoFields, Metric, View, gauge};

/// Writes the `persistence` section of INFO: snapshots, the append-only file and loading.
pub(crate) fn persistence(view: &View<'_, '_>, out: &mut InfoFields) {
    let persistence = &*view.ctx.server.persistence;
    out.export(
        gauge("loading").named("loading_dump_file"),
        u8::from(persistence.is_loading()),
    );
    out.put("async_loading", u8::from(persistence.is_async_loading()));

    child(view, out);
    snapshots(view, out);
    let is_unsaved = persistence.is_resync_unsaved(view.ctx.config);
    out.put("full_sync_unsaved", u8::from(is_unsaved));
    // By this, a sentinel knows that it need not wait for the server's return.
    if !persistence.has_files(view.ctx.config) {
        out.put("restarts_empty", 1);
    }
    rewrites(view, out);
    if persistence.keeps_aof() {
        log(view, out);
        last_backup(view, out);
    }
    history(view, out);
    if let Some(load) = persistence.load() {
        loading(view, load, out);
    }
}

/// Writes the progress and the copy-on-write memory of the running save; zeros if none runs.
fn child(view: &View<'_, '_>, out: &mut InfoFields) {
    let persistence = &*view.ctx.server.persistence;
    let now = view.ctx.now.monotonic;
    let facts = persistence.running_save().map(|save| save.facts);
    let facts = facts.unwrap_or_default();
    let keys = persistence.running_save().map_or(0, |save| save.keys);
    let age = match facts.reported_at.0 {
        0 => 0,
        _ => now.minus(facts.reported_at).as_secs(),
    };

    out.put("current_cow_peak", facts.cow_bytes[1]);
    out.put("current_cow_size", facts.cow_bytes[0]);
    out.put("current_cow_size_age", age);
    out.put("current_fork_perc", percent(facts.keys, keys));
    out.put("current_save_keys_processed", facts.keys);
    out.put("current_save_keys_total", keys);
    let method = match persistence.running_save() {
        None => "none",
        Some(save) if save.is_in_slices() => "slices",
        Some(_) => "fork",
    };
    out.put("current_save_by", method);
    let holds_writes = persistence.is_save_full() || view.ctx.keyspace.is_capture_awaited();
    out.put("current_save_holds_writes", u8::from(holds_writes));
    out.put(
        "total_save_held_writes_ms",
        persistence.writes_held_for.0 / 1000,
    );
    out.put("total_saves_begun_again", persistence.cancellations.total);
}

/// Writes the `rdb_*` fields: the last and the running snapshot, and the last load.
fn snapshots(view: &View<'_, '_>, out: &mut InfoFields) {
    let persistence = &*view.ctx.server.persistence;
    let record = &persistence.snapshots;
    let is_saving = persistence.is_saving_snapshot();
    let unsaved = persistence.unsaved(view.ctx.keyspace.change_count());

    out.export(gauge("rdb_changes_since_last_save"), unsaved);
    out.export(gauge("rdb_bgsave_in_progress"), u8::from(is_saving));
    out.export(
        gauge("rdb_last_save_time").named("rdb_last_save_timestamp_seconds"),
        record.last_good_unix_secs,
    );
    export_status(
        gauge("rdb_last_bgsave_status"),
        record.failure.is_none(),
        out,
    );
    out.export(
        gauge("rdb_last_bgsave_time_sec").named("rdb_last_bgsave_duration_sec"),
        seconds(record.last_secs),
    );
    out.export(
        gauge("rdb_current_bgsave_time_sec").named("rdb_current_bgsave_duration_sec"),
        running_secs(view, is_saving),
    );

    out.put("rdb_saves", record.count);
    out.put("rdb_saves_consecutive_failures", record.failures_in_a_row);
    out.export(
        gauge("rdb_last_cow_size").named("rdb_last_cow_size_bytes"),
        record.cow_bytes,
    );
    persistence.load.write_info(out);
}

/// Writes whether the AOF is on, and the state of its last and its running rewrite.
fn rewrites(view: &View<'_, '_>, out: &mut InfoFields) {
    let persistence = &*view.ctx.server.persistence;
    let record = &persistence.rewrites;
    let is_rewriting = persistence.is_rewriting();

    out.export(gauge("aof_enabled"), u8::from(persistence.keeps_aof()));
    let is_writing_back = persistence.checkpoint.is_writing_back();
    let is_erasing = persistence.is_erasing();
    out.export(
        gauge("aof_rewrite_in_progress"),
        u8::from(is_rewriting || is_writing_back || is_erasing),
    );
    // Enabling `appendonly` inside a transaction also schedules a rewrite, which begins at the end of the iteration.
    let is_scheduled = persistence.schedule.has_rewrite()
        || persistence.backend.has_pending_switch()
        || persistence.erasure.is_pending()
        || (persistence.must_replace_checkpoint() && !is_rewriting);
    out.export(
        gauge("aof_rewrite_scheduled"),
        u8::from(is_scheduled && !is_writing_back && !is_erasing),
    );

    out.export(
        gauge("aof_last_rewrite_time_sec").named("aof_last_rewrite_duration_sec"),
        seconds(record.last_secs),
    );
    let secs = running_secs(view, is_rewriting);
    out.export(
        gauge("aof_current_rewrite_time_sec").named("aof_current_rewrite_duration_sec"),
        secs,
    );
    export_status(
        gauge("aof_last_bgrewrite_status"),
        record.failure.is_none() && !persistence.erasure.has_failed(),
        out,
    );
    if let Some(status) = persistence.erasure_status(view.ctx.keyspace) {
        out.put("aof_last_erasure_status", status);
    }

    out.put("aof_rewrites", record.count);
    let failures = record.failures_in_a_row;
    out.put("aof_rewrites_consecutive_failures", failures);
    let is_write_ok = persistence.progress().failure.is_none();
    export_status(gauge("aof_last_write_status"), is_write_ok, out);
    out.export(
        gauge("aof_last_cow_size").named("aof_last_cow_size_bytes"),
        record.cow_bytes,
    );
    out.export(gauge("module_fork_in_progress"), 0);
    out.export(gauge("module_fork_last_cow_size"), 0);
}

/// Writes the size of the AOF, and how far its writes and fsyncs are behind.
fn log(view: &View<'_, '_>, out: &mut InfoFields) {
    let persistence = &view.ctx.server.persistence;
    let progress = view.ctx.server.persistence.progress();
    out.export(
        gauge("aof_current_size").named("aof_current_size_bytes"),
        progress.size,
    );
    out.export(
        gauge("aof_base_size").named("aof_base_size_bytes"),
        progress.base_size,
    );

    out.export(
        gauge("aof_pending_rewrite"),
        u8::from(persistence.schedule.has_rewrite()),
    );
    out.export(gauge("aof_buffer_length"), progress.buffered);
    out.export(gauge("aof_pending_bio_fsync"), progress.pending_syncs);
    out.export(gauge("aof_delayed_fsync"), progress.delayed_fsyncs);
    out.put("aof_longest_delay_usec", progress.longest_write_delay.0);
    out.put("persistence", persistence.name());
}

/// Writes the time, the age and the size of the last complete hot backup.
fn last_backup(view: &View<'_, '_>, out: &mut InfoFields) {
    let store = &view.ctx.server.persistence.store;
    let last = store
        .with_backups(|backups| backups.last_backup())
        .flatten();
    let now = view.ctx.now.unix_secs();

    let time = gauge("hotbackup_last_time")
        .own("hotbackup_last_timestamp_seconds")
        .help("When the last complete hot backup began, or 0 if there is none.");
    out.export(time, last.map_or(0, |last| last.unix_secs));

    let age = gauge("hotbackup_last_age_sec")
        .own("hotbackup_last_age_seconds")
        .help("The age of the last complete hot backup, or -1 if there is none.");
    let age_secs = last.map(|last| now.saturating_sub(last.unix_secs));
    out.export(age, seconds(age_secs));

    let size = gauge("hotbackup_last_size")
        .own("hotbackup_last_size_bytes")
        .help("The total length of the files of the last complete hot backup.");
    out.export(size, last.map_or(0, |last| last.bytes));
}

/// Writes whether the server keeps a history, and if so, its size and the times that can be restored.
fn history(view: &View<'_, '_>, out: &mut InfoFields) {
    let is_enabled = view.ctx.config.persistence.history_retention.0.is_some();
    let enabled = gauge("history_enabled")
        .own("history_enabled")
        .help("Whether history-retention is set.");
    out.export(enabled, u8::from(is_enabled));
    if !is_enabled {
        return;
    }

    let status = view.ctx.server.persistence.history_status();
    let status = status.cloned().unwrap_or_default();
    let bytes = gauge("history_bytes")
        .own("history_bytes")
        .help("The total length of the files of the history.");
    out.export(bytes, status.bytes);

    let oldest = gauge("history_oldest_time")
        .own("history_oldest_timestamp_seconds")
        .help("The first second that can be restored, or 0 if there is none.");
    out.export(oldest, status.span.start);

    let newest = gauge("history_newest_time")
        .own("history_newest_timestamp_seconds")
        .help("The last second that can be restored, or 0 if there is none.");
    out.export(newest, status.span.end.saturating_sub(1));
}

/// Writes the progress of loading the dataset, with an estimate of the remaining time.
fn loading(view: &View<'_, '_>, load: &LoadProgress, out: &mut InfoFields) {
    let elapsed = view.ctx.now.monotonic.minus(load.since).as_secs();
    let left = load.total.saturating_sub(load.loaded);
    let eta = elapsed.saturating_mul(left).checked_div(load.loaded);
    out.put("loading_start_time", load.since_unix_secs);
    out.put("loading_total_bytes", load.total);
    out.put("loading_rdb_used_mem", 0);
    out.put("loading_loaded_bytes", load.loaded);
    out.put("loading_loaded_perc", percent(load.loaded, load.total));
    out.put("loading_eta_seconds", eta.unwrap_or(1));
}

/// How many seconds the current save has been running. -1 if there is none, or if it is not of the wanted kind.
fn running_secs(view: &View<'_, '_>, is_wanted: bool) -> i64 {
    if !is_wanted {
        return seconds(None);
    }
    let save = view.ctx.server.persistence.running_save();
    seconds(save.map(|save| view.ctx.now.monotonic.minus(save.since).as_secs()))
}

fn export_status(metric: Metric<'_>, is_ok: bool, out: &mut InfoFields) {
    out.export_status(metric, if is_ok { "ok" } else { "err" }, is_ok);
}

/// The number of seconds, or -1 for `None`.
fn seconds(secs: Option<u64>) -> i64 {
    secs.map_or(-1, |secs| i64::try_from(secs).unwrap_or(i64::MAX))
}

/// `part` as a percentage of `whole`, with two decimals: at most 100, and 0 if `whole` is 0.
fn percent(part: u64, whole: u64) -> String {
    let hundredths = part.saturating_mul(10_000).checked_div(whole);
    let hundredths = hundredths.unwrap_or(0).min(10_000);
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}
