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

const NAMES_POLLER: &str = "it names a poller that only Linux has";
const JEMALLOC: &str = "it needs jemalloc's controls or size classes";
const REFUSED: &str = "only Linux has the feature; `portable::` tests that the server says so";

const RUNS: &[Run] = &[
    Run {
        targets: "--package dovetail-backends --lib",
        filters: "",
        left_out: &[],
        needs_linux: false,
    },
    // The ignored tests repeat others with `poll` and `select`.
    Run {
        targets: "--test conformance",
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
        targets: "--test commands",
        filters: "",
        left_out: &[
            (
                "debug_shows_the_memory_of_clients_and_of_the_allocator",
                JEMALLOC,
            ),
            (
                "memory::",
                "it depends on the allocator, so it runs separately",
            ),
        ],
        needs_linux: false,
    },
    Run {
        targets: "--test commands",
        filters: "memory::",
        left_out: &[("memory_usage_of_every_type", JEMALLOC)],
        needs_linux: true,
    },
    Run {
        targets: "--test process",
        filters: "portable::",
        left_out: &[],
        needs_linux: false,
    },
    Run {
        targets: "--test conformance",
        filters: "disk::space cold::",
        left_out: &[],
        needs_linux: true,
    },
    Run {
        targets: "--test process --test persistence --test replication",
        filters: "",
        left_out: &[
            ("cpus::", REFUSED),
            ("oom_score::", REFUSED),
            ("the_title_of_the_process", REFUSED),
        ],
        needs_linux: true,
    },
];

pub(crate) fn test(workspace: &Workspace) -> Result<()> {
    let mut failed = Vec::new();
    for run in RUNS {
        if run.needs_linux && !cfg!(target_os = "linux") {
            println!(
                "left out: {} {}, because it needs Linux",
                run.targets, run.filters
            );
        } else if !passes(workspace, run)? {
            failed.push(run.targets);
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

fn passes(workspace: &Workspace, run: &Run) -> Result<bool> {
    // The build has a target folder of its own, because other suites use the ordinary server meanwhile.
    let mut command = cargo();
    command
        .current_dir(&workspace.root)
        .args([
            "test",
            "--no-fail-fast",
            "--features",
            "portable",
            "--target-dir",
        ])
        .arg(workspace.target.join("portable"))
        .args(run.targets.split(' '))
        .arg("--")
        .args(run.filters.split_whitespace());
    for (name, reason) in run.left_out {
        command.args(["--skip", name]);
        println!("left out: {name}, because {reason}");
    }
    Ok(command.status()?.success())
}
