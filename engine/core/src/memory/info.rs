//! The `memory` section of INFO.

use super::commands::Usage;
use crate::admin::{InfoFields, View, gauge, human, ratio};
use crate::stats::Gauge;
use dovetail_seam::host::Headroom;

/// Writes the `memory` section of INFO: memory use by purpose, and the allocator's statistics.
pub(crate) fn memory(view: &View<'_, '_>, out: &mut InfoFields) {
    let usage = Usage::of(view.ctx, &view.facts);
    used(view, &usage, out);
    scripts(view, out);
    allocator(view, &usage, out);
    buffers(view, &usage, out);
    if let Some(headroom) = view.headroom {
        free(headroom, out);
    }

    for (purpose, bytes) in usage.purposes() {
        out.put(format_args!("mem_for_{purpose}"), bytes);
    }
}

/// Writes the used, resident and peak memory, and how it splits into overhead and dataset.
fn used(view: &View<'_, '_>, usage: &Usage, out: &mut InfoFields) {
    let facts = &view.facts;
    let percent = |part: u64, whole: u64| format!("{:.2}%", 100.0 * ratio(part, whole));

    out.export_size(
        gauge("used_memory").named("memory_used_bytes"),
        facts.used_memory,
    );
    out.export_size(
        gauge("used_memory_rss").named("memory_used_rss_bytes"),
        facts.rss,
    );
    out.export_size(
        gauge("used_memory_peak").named("memory_used_peak_bytes"),
        usage.peak,
    );
    let peak_time = view.ctx.server.stats.gauge(Gauge::PeakMemoryUnixSecs);
    out.put("used_memory_peak_time", peak_time);
    let of_peak = percent(facts.used_memory, usage.peak);
    out.put("used_memory_peak_perc", of_peak);

    out.export(
        gauge("used_memory_overhead").named("memory_used_overhead_bytes"),
        usage.overhead(),
    );
    out.export(
        gauge("used_memory_startup").named("memory_used_startup_bytes"),
        usage.startup,
    );
    out.export(
        gauge("used_memory_dataset").named("memory_used_dataset_bytes"),
        usage.dataset(),
    );
    let of_dataset = percent(usage.dataset(), usage.since_startup());
    out.put("used_memory_dataset_perc", of_dataset);
    out.put_size("total_system_memory", facts.total_system_memory);
}

/// Writes the figures by which the server cancels saves, disconnects clients and refuses writes.
fn free(headroom: Headroom, out: &mut InfoFields) {
    out.put("headroom_limit", headroom.limit());
    out.put("headroom_free", headroom.free());
    out.put("headroom_unclaimed", headroom.unclaimed());
    out.put("headroom_reserve", headroom.reserve());
}

/// Writes the INFO fields about the number and the memory of scripts and functions.
fn scripts(view: &View<'_, '_>, out: &mut InfoFields) {
    let scripts = &view.ctx.server.scripts;
    let functions = &scripts.functions;
    let eval_vm = scripts.vm_memory() as u64;
    let all_vms = eval_vm + functions.vm_memory() as u64;
    let cache = scripts.cache_memory() as u64;
    let libraries = functions.memory() as u64;

    out.export(
        gauge("used_memory_lua").named("memory_used_lua_bytes"),
        eval_vm,
    );
    out.put("used_memory_vm_eval", eval_vm);
    out.put("used_memory_lua_human", human(eval_vm));
    out.put("used_memory_scripts_eval", cache);
    out.export(gauge("number_of_cached_scripts"), scripts.len());
    out.put("number_of_functions", functions.count());
    out.put("number_of_libraries", functions.libraries().len());
    out.put("used_memory_vm_functions", functions.vm_memory());
    out.put_size("used_memory_vm_total", all_vms);
    out.put("used_memory_functions", libraries);
    out.export_size(
        gauge("used_memory_scripts").named("memory_used_scripts_bytes"),
        cache + libraries,
    );
}

/// Writes `maxmemory`, the statistics of the allocator, and the fragmentation.
fn allocator(view: &View<'_, '_>, usage: &Usage, out: &mut InfoFields) {
    let facts = &view.facts;
    let memory = &view.ctx.config.memory;
    let [allocated, active, resident, muzzy] = usage.allocator;

    out.export_size(
        gauge("maxmemory").named("memory_max_bytes"),
        memory.maxmemory.bytes,
    );
    out.export_label("maxmemory_policy", memory.maxmemory_policy.as_str());
    for (db, policy) in &memory.maxmemory_policy_db.0 {
        out.put(format_args!("maxmemory_policy_db{db}"), policy.as_str());
    }

    out.export(
        gauge("allocator_allocated").named("allocator_allocated_bytes"),
        allocated,
    );
    out.export(
        gauge("allocator_active").named("allocator_active_bytes"),
        active,
    );
    out.export(
        gauge("allocator_resident").named("allocator_resident_bytes"),
        resident,
    );
    out.put("allocator_muzzy", muzzy);

    let [frag, rss, overhead, total] = usage.excesses(facts.rss);
    export_excess("allocator_frag", frag, out);
    export_excess("allocator_rss", rss, out);
    let (overhead_ratio, overhead_bytes) = overhead;
    out.put("rss_overhead_ratio", format_args!("{overhead_ratio:.2}"));
    out.put("rss_overhead_bytes", overhead_bytes);
    export_excess("mem_fragmentation", total, out);
}

/// Exports by how much one measure of memory exceeds another, as a ratio and in bytes.
fn export_excess(prefix: &str, excess: (f64, i64), out: &mut InfoFields) {
    let (ratio, bytes) = excess;
    out.export(
        gauge(&format!("{prefix}_ratio")),
        format_args!("{ratio:.2}"),
    );
    out.export(gauge(&format!("{prefix}_bytes")), bytes);
}

/// Writes the memory of buffers, and the state of defragmentation and lazy freeing.
fn buffers(view: &View<'_, '_>, usage: &Usage, out: &mut InfoFields) {
    let keyspace = &view.ctx.keyspace;
    let stats = &view.ctx.server.stats;

    out.export(
        gauge("mem_not_counted_for_evict").named("mem_not_counted_for_eviction_bytes"),
        usage.transient,
    );
    out.put("mem_replication_backlog", usage.backlog);
    let changes = usage.backlog + usage.replicas;
    out.put("mem_total_replication_buffers", changes);
    out.export(gauge("mem_clients_slaves"), usage.replicas);
    out.export(gauge("mem_clients_normal"), usage.clients);
    out.put("mem_cluster_links", usage.links);
    out.put("mem_aof_buffer", usage.log);
    if keyspace.tier().is_some() {
        out.put("mem_tiered_index", usage.tiered_index);
        out.put("mem_tiered_buffers", usage.tiered_buffers);
    }

    out.put("mem_allocator", &view.ctx.server.identity.allocator);
    out.put("mem_overhead_db_hashtable_rehashing", 0);
    out.export(
        gauge("active_defrag_running"),
        stats.gauge(Gauge::DefragCpuPercent),
    );
    out.put("mem_tracked_keys", usage.tracked_keys);
    out.put("mem_eviction_policy", keyspace.policy_memory().sum());
    // Memory that the databases have reserved for future values. It counts as resident memory, but not in
    // `used_memory`.
    out.put("mem_keyspace_idle", keyspace.idle_memory());
    let pending = keyspace.pending_free() + view.ctx.host.lazy_free_pending();
    out.export(gauge("lazyfree_pending_objects"), pending);
    out.put("lazyfreed_objects", keyspace.stats.lazily_freed);
}
