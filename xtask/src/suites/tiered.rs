//! The tests that are left out when all servers spill all their values (`cargo x test --tiered STORE`).

use std::io::{self, Write};
use std::process::Command;

use crate::workspace::Workspace;

/// The folder into which the suite `build-libraries` builds a server that has the stores in [`LIBRARIES`].
const LIBRARIES_TARGET: &str = "target/libraries";
/// The stores that the ordinary server lacks.
const LIBRARIES: [&str; 1] = ["redb"];

/// The tests that cannot pass with each value in the store: the suite, a part of the test's name, and the reason.
const LEFT_OUT: &[(&str, &str, &str)] = &[
    ("commands", "debug_sdslen_shows_spare_room", NO_SPARE_ROOM),
    (
        "commands",
        "memory_usage_includes_the_spare_room_of_an_edited_string",
        NO_SPARE_ROOM,
    ),
    ("commands", "memory_usage_counts_each_node", MEASURES_MEMORY),
    ("commands", "memory_usage_of_every_type", MEASURES_MEMORY),
    (
        "commands",
        "a_full_cache_accepts_a_value_that_an_empty_one_would",
        "with a store, a string may be larger than maxmemory",
    ),
    (
        "commands",
        "memory_commands_report_plausible_values",
        MEASURES_MEMORY,
    ),
    (
        "commands",
        "memory_purge_returns_memory_to_the_system",
        MEASURES_MEMORY,
    ),
    (
        "persistence",
        "snapshots_have_the_usage_of_keys",
        "a snapshot records a cold value as long unused",
    ),
    (
        "persistence",
        "a_rewrite_keeps_writes_made_during_it",
        HAS_PAGES,
    ),
    (
        "persistence",
        "aof_use_rdb_preamble_can_change_at_runtime",
        HAS_PAGES,
    ),
    (
        "persistence",
        "soak::",
        "it chooses its own store, and checks the memory of that",
    ),
    (
        "process",
        "evicting::",
        "these tests expect values to fill the memory, and their keys to be evicted",
    ),
    ("process", "memory::buffers::", MEASURES_MEMORY),
    ("process", "memory::idle::", MEASURES_MEMORY),
    ("process", "memory::limits::", MEASURES_MEMORY),
    ("search", "a_scan_waits_while_memory_is_full", FILLS_MEMORY),
    ("search", "an_index_that_waits_for_memory", FILLS_MEMORY),
    ("search", "keys_are_evicted_for_a_scan", FILLS_MEMORY),
    ("search", "a_replica_that_ignores_maxmemory", FILLS_MEMORY),
    ("search", "the_rows_of_queries_are_limited", FILLS_MEMORY),
    (
        "search",
        "a_cursor_fails_when_old_versions_need_too_much_memory",
        FILLS_MEMORY,
    ),
];

/// The tests that are also left out for the [`LIBRARIES`], by their suites.
const NEED_A_CHILD: &[(&str, &[&str])] = &[
    ("commands", &["forks_are_reported_to_the_latency_monitor"]),
    (
        "persistence",
        &[
            "a_log_that_must_wait_for_a_snapshot_is_shown_as_scheduled",
            "a_server_killed_while_appendonly_is_switched_on_starts_without_a_log",
            "attempts_to_begin_a_log_are_mentioned_in_the_output",
            "automatic_rewrites_pause_after_three_failures",
            "no_appendfsync_on_rewrite_delays_syncs_until_the_rewrite_ends",
            "append_only_log::on_one_poller::replies_are_correct",
            "info_shows_the_progress_and_result_of_a_snapshot",
            "info_shows_the_state_of_the_log",
            "a_signal_stops_the_server_when_the_new_log_has_its_base",
            "shutdown_fails_while_a_new_log_has_no_base",
            "shutdown_kills_a_running_child",
            "a_child_that_is_ended_on_purpose_is_no_failure",
            "a_snapshot_is_finished_although_the_server_is_killed",
            "flushall_aborts_a_running_snapshot",
            "snapshots::on_one_poller::replies_are_correct",
            "redis_and_dovetail_load_each_others_rewritten_logs_of_commands",
            "a_killed_rewrite_leaves_the_old_files",
            "a_killed_snapshot_leaves_the_old_one",
            "rewritten_logs_keep_values_and_blocks",
        ],
    ),
    (
        "process",
        &[
            "each_part_uses_its_processors",
            "score_follows_the_setting_the_role_and_the_kind_of_process",
        ],
    ),
    (
        "replication",
        &[
            "a_replica_asks_again_if_the_child_that_writes_the_snapshot_dies",
            "a_replica_that_does_not_read_is_disconnected_when_the_child_dies",
            "the_child_ends_when_the_last_replica_that_needs_its_snapshot_has_gone",
        ],
    ),
];

const NO_CHILD: &str =
    "it needs a child process or a base file of commands, and a child cannot read this store";
const HAS_PAGES: &str = "it needs a child process or a base file of commands, and there is neither while cold pages exist";
const NO_SPARE_ROOM: &str = "a string loses its spare room when it is spilled";
const FILLS_MEMORY: &str = "it sets maxmemory for a server whose values stay in memory";
const MEASURES_MEMORY: &str = "it measures the memory of values";

/// Makes the servers of `command`, which has the arguments `line`, spill all values to `store`. Names the tests that are
/// left out in `log`.
pub(crate) fn apply(
    workspace: &Workspace,
    store: &str,
    command: &mut Command,
    line: &str,
    mut log: impl Write,
) -> io::Result<()> {
    let words: Vec<&str> = line.split(' ').collect();
    if words[0] != "test" || words.contains(&"--no-run") || words.contains(&"--package") {
        return Ok(());
    }
    command.env("DOVETAIL_TIERED", store);
    let mut left_out = LEFT_OUT.to_vec();
    if LIBRARIES.contains(&store) {
        for (suite, names) in NEED_A_CHILD {
            left_out.extend(names.iter().map(|name| (*suite, *name, NO_CHILD)));
        }
        let folder = workspace.root.join(LIBRARIES_TARGET);
        command.env("DOVETAIL_SERVER", folder.join("ci/dovetail-server"));
    }
    let runs_all = !words.contains(&"--test");
    let runs = |suite: &str| runs_all || words.windows(2).any(|pair| pair == ["--test", suite]);
    let mut has_separator = words.contains(&"--");
    for (_, name, reason) in left_out.iter().filter(|(suite, ..)| runs(suite)) {
        if !std::mem::replace(&mut has_separator, true) {
            command.arg("--");
        }
        command.args(["--skip", name]);
        writeln!(log, "left out: {name}, because {reason}")?;
    }
    Ok(())
}
