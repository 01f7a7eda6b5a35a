//! `cargo x portable`: runs the tests that apply to the fallbacks for macOS (decision 0063), on Linux or on a Mac.

use anyhow::{Result, ensure};

use crate::workspace::{Workspace, cargo};

/// A part of a test's name, and the reason why the test is left out.
type LeftOut = (&'static str, &'static str);

/// One call of `cargo test`.
struct Run {
    /// The arguments for cargo that select the targets.
    targets: &'static str,
    /// The arguments for the test programs.
    filters: &'static str,
    left_out: &'static [LeftOut],
    /// Whether many of its tests depend on /proc, on glibc or on programs of Linux.
    needs_linux: bool,
}

const IS_LINUX: bool = cfg!(target_os = "linux");

const NAMES_POLLER: &str = "it names a poller that only Linux has";
const SEPARATE: &str = "it has a run of its own";
const JEMALLOC: &str = "it needs jemalloc's controls or size classes";
const REFUSED: &str =
    "only Linux has the feature; tests/server/portable checks that the server says so";

/// The tests that rely on how Linux itself behaves, in runs that otherwise work on a Mac.
const LEFT_OUT_ON_MACOS: &[LeftOut] = &[
    (
        "accepting_resumes_when_descriptors_are_free_again",
        "macOS drops a client for which `accept` has no descriptor",
    ),
    (
        "a_forked_child_does_not_keep_connections_open",
        "macOS cannot shut down a listener",
    ),
    (
        "select_::thousands_of_clients_are_served_or_refused",
        "macOS lets only 128 clients wait at a listener",
    ),
    (
        "a_stopped_test_server_ends_with_its_parent",
        "it needs /proc and the program `setsid`",
    ),
];

const RUNS: &[Run] = &[
    Run {
        targets: "--package dovetail-backends --lib",
        filters: "",
        left_out: &[],
        needs_linux: false,
    },
    // The ignored tests repeat others with `poll` and `select`.
    Run {
        targets: "--features slow-tests --test conformance",
        filters: "--include-ignored pollers:: disk::system",
        left_out: &[
            ("epoll", NAMES_POLLER),
            ("io_uring", NAMES_POLLER),
            ("fallbacks", NAMES_POLLER),
            ("encrypted_from_threads_to_threads", NAMES_POLLER),
        ],
        needs_linux: false,
    },
    Run {
        targets: "--features slow-tests --test commands",
        filters: "",
        left_out: &[
            (
                "debug_shows_the_memory_of_clients_and_of_the_allocator",
                JEMALLOC,
            ),
            ("memory::", SEPARATE),
        ],
        needs_linux: false,
    },
    Run {
        targets: "--features slow-tests --test commands",
        filters: "memory::",
        left_out: &[("memory_usage_of_every_type", JEMALLOC)],
        needs_linux: true,
    },
    Run {
        targets: "--features slow-tests --test portable",
        filters: "",
        left_out: &[],
        needs_linux: false,
    },
    Run {
        targets: "--features slow-tests --test process",
        filters: "test_server::",
        left_out: &[],
        needs_linux: false,
    },
    Run {
        targets: "--features slow-tests --test conformance",
        filters: "disk::space cold::",
        left_out: &[],
        needs_linux: true,
    },
    Run {
        targets: "--features slow-tests --test process --test persistence --test replication",
        filters: "",
        left_out: &[
            ("test_server::", SEPARATE),
            ("cpus::", REFUSED),
            ("oom_score::", REFUSED),
            ("the_title_of_the_process", REFUSED),
        ],
        needs_linux: true,
    },
];

pub(crate) fn test(workspace: &Workspace) -> Result<()> {
    let in_every_run = if IS_LINUX { &[] } else { LEFT_OUT_ON_MACOS };
    report(in_every_run);

    let mut failed = Vec::new();
    for run in RUNS {
        if run.needs_linux && !IS_LINUX {
            println!(
                "left out: {} {}, because it needs Linux",
                run.targets, run.filters
            );
        } else if !passes(workspace, run, in_every_run)? {
            failed.push(format!("{} {}", run.targets, run.filters));
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

fn report(left_out: &[LeftOut]) {
    for (name, reason) in left_out {
        println!("left out: {name}, because {reason}");
    }
}

/// Whether the tests of `run` pass, without those that it leaves out and those in `also_left_out`.
fn passes(workspace: &Workspace, run: &Run, also_left_out: &[LeftOut]) -> Result<bool> {
    report(run.left_out);

    // The build has a target folder of its own, because other suites use the ordinary server meanwhile.
    let mut command = cargo();
    command
        .current_dir(&workspace.root)
        .env("DOVETAIL_PORTABLE", "1")
        .args(["test", "--no-fail-fast", "--target-dir"])
        .arg(workspace.target.join("portable"))
        .args(run.targets.split(' '))
        .arg("--")
        .args(run.filters.split_whitespace());
    for (name, _) in run.left_out.iter().chain(also_left_out) {
        command.args(["--skip", name]);
    }
    Ok(command.status()?.success())
}
