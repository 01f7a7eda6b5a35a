//! The names that the metrics of INFO have in Prometheus.
//!
//! Source: observed at redis_exporter 1.45, which most dashboards are made for. Its metrics have the prefix
//! `redis_`.

/// Maps a field of INFO to a Prometheus metric. The field's value is a number, `ok` or `err`.
#[derive(Clone, Copy, Debug)]
pub(super) struct NamedField {
    /// The name of the field in INFO.
    pub(super) field: &'static str,
    /// The name of the metric, without the prefix.
    pub(super) metric: &'static str,
    /// The type of the metric: a `counter` only grows until a restart or CONFIG RESETSTAT, and a `gauge` may also fall.
    pub(super) kind: &'static str,
}

impl NamedField {
    /// Gives the metric another name than the field has.
    const fn named(self, metric: &'static str) -> Self {
        Self { metric, ..self }
    }
}

const fn counter(field: &'static str) -> NamedField {
    NamedField {
        kind: "counter",
        ..gauge(field)
    }
}

const fn gauge(field: &'static str) -> NamedField {
    NamedField {
        field,
        metric: field,
        kind: "gauge",
    }
}

pub(super) fn find(field: &str) -> Option<&'static NamedField> {
    let at = FIELDS.binary_search_by(|row| row.field.cmp(field)).ok()?;
    FIELDS.get(at)
}

/// All fields with a metric, in alphabetical order.
const FIELDS: &[NamedField] = &[
    gauge("active_defrag_hits").named("defrag_hits"),
    gauge("active_defrag_key_hits").named("defrag_key_hits"),
    gauge("active_defrag_key_misses").named("defrag_key_misses"),
    gauge("active_defrag_misses").named("defrag_misses"),
    gauge("active_defrag_running"),
    gauge("allocator_active").named("allocator_active_bytes"),
    gauge("allocator_allocated").named("allocator_allocated_bytes"),
    gauge("allocator_frag_bytes"),
    gauge("allocator_frag_ratio"),
    gauge("allocator_resident").named("allocator_resident_bytes"),
    gauge("allocator_rss_bytes"),
    gauge("allocator_rss_ratio"),
    gauge("aof_base_size").named("aof_base_size_bytes"),
    gauge("aof_buffer_length"),
    gauge("aof_current_rewrite_time_sec").named("aof_current_rewrite_duration_sec"),
    gauge("aof_current_size").named("aof_current_size_bytes"),
    gauge("aof_delayed_fsync"),
    gauge("aof_enabled"),
    gauge("aof_last_bgrewrite_status"),
    gauge("aof_last_cow_size").named("aof_last_cow_size_bytes"),
    gauge("aof_last_rewrite_time_sec").named("aof_last_rewrite_duration_sec"),
    gauge("aof_last_write_status"),
    gauge("aof_pending_bio_fsync"),
    gauge("aof_pending_rewrite"),
    gauge("aof_rewrite_in_progress"),
    gauge("aof_rewrite_scheduled"),
    gauge("blocked_clients"),
    gauge("client_recent_max_input_buffer").named("client_recent_max_input_buffer_bytes"),
    gauge("client_recent_max_output_buffer").named("client_recent_max_output_buffer_bytes"),
    gauge("clients_in_timeout_table"),
    gauge("cluster_connections"),
    gauge("cluster_current_epoch"),
    gauge("cluster_enabled"),
    gauge("cluster_known_nodes"),
    gauge("cluster_my_epoch"),
    gauge("cluster_nodes_fail"),
    gauge("cluster_nodes_pfail"),
    gauge("cluster_size"),
    gauge("cluster_slot_migration_active_tasks"),
    gauge("cluster_slot_migration_active_trim_current_job_keys"),
    gauge("cluster_slot_migration_active_trim_current_job_trimmed"),
    gauge("cluster_slot_migration_active_trim_running"),
    gauge("cluster_slot_migration_stats_active_trim_cancelled"),
    gauge("cluster_slot_migration_stats_active_trim_completed"),
    gauge("cluster_slot_migration_stats_active_trim_started"),
    gauge("cluster_slots_assigned"),
    gauge("cluster_slots_fail"),
    gauge("cluster_slots_ok"),
    gauge("cluster_slots_pfail"),
    gauge("cluster_state"),
    gauge("cluster_stats_bytes_received"),
    gauge("cluster_stats_bytes_sent"),
    counter("cluster_stats_messages_received").named("cluster_messages_received_total"),
    counter("cluster_stats_messages_sent").named("cluster_messages_sent_total"),
    gauge("cluster_stats_module_bytes_received"),
    gauge("cluster_stats_module_bytes_sent"),
    gauge("cluster_stats_pubsub_bytes_received"),
    gauge("cluster_stats_pubsub_bytes_sent"),
    gauge("cluster_voting_nodes_fail"),
    gauge("cluster_voting_nodes_pfail"),
    gauge("connected_clients"),
    gauge("connected_slaves"),
    counter("dump_payload_sanitizations"),
    counter("evicted_keys").named("evicted_keys_total"),
    counter("expired_keys").named("expired_keys_total"),
    gauge("expired_stale_perc").named("expired_stale_percentage"),
    gauge("expired_time_cap_reached_count").named("expired_time_cap_reached_total"),
    counter("io_threaded_reads_processed"),
    counter("io_threaded_writes_processed"),
    gauge("io_threads_active"),
    counter("keyspace_hits").named("keyspace_hits_total"),
    counter("keyspace_misses").named("keyspace_misses_total"),
    gauge("lazyfree_pending_objects"),
    gauge("loading").named("loading_dump_file"),
    gauge("master_repl_offset"),
    gauge("maxmemory").named("memory_max_bytes"),
    gauge("mem_clients_normal"),
    gauge("mem_clients_slaves"),
    gauge("mem_fragmentation_bytes"),
    gauge("mem_fragmentation_ratio"),
    gauge("mem_not_counted_for_evict").named("mem_not_counted_for_eviction_bytes"),
    gauge("migrate_cached_sockets").named("migrate_cached_sockets_total"),
    gauge("module_fork_in_progress"),
    gauge("module_fork_last_cow_size"),
    gauge("number_of_cached_scripts"),
    gauge("process_id"),
    gauge("pubsub_channels"),
    gauge("pubsub_patterns"),
    gauge("rdb_bgsave_in_progress"),
    gauge("rdb_changes_since_last_save"),
    gauge("rdb_current_bgsave_time_sec").named("rdb_current_bgsave_duration_sec"),
    gauge("rdb_last_bgsave_status"),
    gauge("rdb_last_bgsave_time_sec").named("rdb_last_bgsave_duration_sec"),
    gauge("rdb_last_cow_size").named("rdb_last_cow_size_bytes"),
    gauge("rdb_last_save_time").named("rdb_last_save_timestamp_seconds"),
    counter("rejected_connections").named("rejected_connections_total"),
    gauge("repl_backlog_active").named("repl_backlog_is_active"),
    gauge("repl_backlog_first_byte_offset"),
    gauge("repl_backlog_histlen").named("repl_backlog_history_bytes"),
    gauge("repl_backlog_size").named("replication_backlog_bytes"),
    gauge("second_repl_offset"),
    gauge("slave_expires_tracked_keys"),
    gauge("slave_priority"),
    gauge("sync_full").named("replica_resyncs_full"),
    gauge("sync_partial_err").named("replica_partial_resync_denied"),
    gauge("sync_partial_ok").named("replica_partial_resync_accepted"),
    counter("total_commands_processed").named("commands_processed_total"),
    counter("total_connections_received").named("connections_received_total"),
    counter("total_error_replies"),
    counter("total_net_input_bytes").named("net_input_bytes_total"),
    counter("total_net_output_bytes").named("net_output_bytes_total"),
    counter("total_reads_processed"),
    counter("total_writes_processed"),
    gauge("tracking_clients"),
    gauge("tracking_total_items"),
    gauge("tracking_total_keys"),
    gauge("tracking_total_prefixes"),
    counter("unexpected_error_replies"),
    gauge("uptime_in_seconds"),
    counter("used_cpu_sys").named("cpu_sys_seconds_total"),
    counter("used_cpu_sys_children").named("cpu_sys_children_seconds_total"),
    counter("used_cpu_sys_main_thread").named("cpu_sys_main_thread_seconds_total"),
    counter("used_cpu_user").named("cpu_user_seconds_total"),
    counter("used_cpu_user_children").named("cpu_user_children_seconds_total"),
    counter("used_cpu_user_main_thread").named("cpu_user_main_thread_seconds_total"),
    gauge("used_memory").named("memory_used_bytes"),
    gauge("used_memory_dataset").named("memory_used_dataset_bytes"),
    gauge("used_memory_lua").named("memory_used_lua_bytes"),
    gauge("used_memory_overhead").named("memory_used_overhead_bytes"),
    gauge("used_memory_peak").named("memory_used_peak_bytes"),
    gauge("used_memory_rss").named("memory_used_rss_bytes"),
    gauge("used_memory_scripts").named("memory_used_scripts_bytes"),
    gauge("used_memory_startup").named("memory_used_startup_bytes"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_can_be_found_and_has_a_metric_of_its_own() {
        let mut metrics = Vec::new();
        for row in FIELDS {
            assert_eq!(find(row.field).map(|it| it.metric), Some(row.metric));
            assert!(
                !metrics.contains(&row.metric),
                "{} is there twice",
                row.metric
            );
            metrics.push(row.metric);
        }
        assert!(find("redis_version").is_none());
    }
}
