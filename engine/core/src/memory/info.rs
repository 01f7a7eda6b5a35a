//! The `memory` section of INFO.

use super::commands::Usage;
use crate::admin::{InfoFields, View, human, ratio};
use crate::stats::Gauge;

/// Writes the `memory` section of INFO: memory use by purpose, and the allocator's statistics.
pub(crate) fn memory(view: &View<'_, '_>, out: &mut InfoFields) {
    let usage = Usage::of(view.ctx, &view.facts);
    used(view, &usage, out);
    scripts(view, out);
    allocator(view, &usage, out);
    buffers(view, &usage, out);
}

fn used(view: &View<'_, '_>, usage: &Usage, out: &mut InfoFields) {
    let facts = &view.facts;
    let percent = |part: u64, whole: u64| format!("{:.2}%", 100.0 * ratio(part, whole));
    out.put_size("used_memory", facts.used_memory);
    out.put_size("used_memory_rss", facts.rss);
    out.put_size("used_memory_peak", usage.peak);
    let peak_time = view.ctx.server.stats.gauge(Gauge::PeakMemoryUnixSecs);
    out.put("used_memory_peak_time", peak_time);
    let of_peak = percent(facts.used_memory, usage.peak);
    out.put("used_memory_peak_perc", of_peak);
    out.put("used_memory_overhead", usage.overhead());
    out.put("used_memory_startup", usage.startup);
    out.put("used_memory_dataset", usage.dataset());
    let of_dataset = percent(usage.dataset(), usage.since_startup());
    out.put("used_memory_dataset_perc", of_dataset);
    out.put_size("total_system_memory", facts.total_system_memory);
}

/// Writes the INFO fields about the number and the memory of scripts and functions.
fn scripts(view: &View<'_, '_>, out: &mut InfoFields) {
    let scripts = &view.ctx.server.scripts;
    let functions = &scripts.functions;
    let machine = scripts.vm_memory() as u64;
    let machines = machine + functions.vm_memory() as u64;
    let cache = scripts.cache_memory() as u64;
    let libraries = functions.memory() as u64;
    out.put("used_memory_lua", machine);
    out.put("used_memory_vm_eval", machine);
    out.put("used_memory_lua_human", human(machine));
    out.put("used_memory_scripts_eval", cache);
    out.put("number_of_cached_scripts", scripts.len());
    out.put("number_of_functions", functions.count());
    out.put("number_of_libraries", functions.libraries().len());
    out.put("used_memory_vm_functions", functions.vm_memory());
    out.put_size("used_memory_vm_total", machines);
    out.put("used_memory_functions", libraries);
    out.put_size("used_memory_scripts", cache + libraries);
}

fn allocator(view: &View<'_, '_>, usage: &Usage, out: &mut InfoFields) {
    let facts = &view.facts;
    let memory = &view.ctx.config.memory;
    let [allocated, active, resident, muzzy] = usage.allocator;

    out.put_size("maxmemory", memory.maxmemory.bytes);
    out.put("maxmemory_policy", memory.maxmemory_policy.as_str());
    out.put("allocator_allocated", allocated);
    out.put("allocator_active", active);
    out.put("allocator_resident", resident);
    out.put("allocator_muzzy", muzzy);
    let names = [
        "allocator_frag",
        "allocator_rss",
        "rss_overhead",
        "mem_fragmentation",
    ];
    for (name, (ratio, bytes)) in names.iter().zip(usage.excesses(facts.rss)) {
        out.put(format_args!("{name}_ratio"), format_args!("{ratio:.2}"));
        out.put(format_args!("{name}_bytes"), bytes);
    }
}

fn buffers(view: &View<'_, '_>, usage: &Usage, out: &mut InfoFields) {
    let keyspace = &view.ctx.keyspace;
    let stats = &view.ctx.server.stats;
    out.put("mem_not_counted_for_evict", usage.transient);
    out.put("mem_replication_backlog", usage.backlog);
    let changes = usage.backlog + usage.replicas;
    out.put("mem_total_replication_buffers", changes);
    out.put("mem_clients_slaves", usage.replicas);
    out.put("mem_clients_normal", usage.clients);
    out.put("mem_cluster_links", usage.links);
    out.put("mem_aof_buffer", usage.log);
    if keyspace.tier().is_some() {
        out.put("mem_tiered_index", usage.tiered_index);
        out.put("mem_tiered_buffers", usage.tiered_buffers);
    }
    out.put("mem_allocator", &view.ctx.server.identity.allocator);
    out.put("mem_overhead_db_hashtable_rehashing", 0);
    out.put(
        "active_defrag_running",
        stats.gauge(Gauge::DefragCpuPercent),
    );
    out.put("mem_tracked_keys", usage.tracked_keys);
    // Memory that the databases have reserved for future values. It counts as resident memory, but not in
    // `used_memory`.
    out.put("mem_keyspace_idle", keyspace.idle_memory());
    let pending = keyspace.pending_free() + view.ctx.host.lazy_free_pending();
    out.put("lazyfree_pending_objects", pending);
    out.put("lazyfreed_objects", keyspace.stats.lazily_freed);
}
