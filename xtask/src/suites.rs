//! The suites of `cargo x test`, with the number of seconds that each may take on two cores.

/// The program that runs a command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// The cargo version of this repository.
    Cargo,
    /// This program.
    Xtask,
    /// A nightly cargo that builds with AddressSanitizer. Without a nightly toolchain, the suite is
    /// not run.
    Sanitizer,
    /// The sanitizer without its check for memory leaks.
    LeakySanitizer,
    /// Miri of a nightly cargo. Without a nightly toolchain, the suite is not run.
    Miri,
}

/// Tests that leak memory on purpose. `drain` never frees the memory, because only a process that
/// ends afterwards uses it.
const DRAINING: &str = "memory_order::";

/// A group of suites that run one after the other. Different lanes run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Suites that build or compute, and keep the processor busy.
    Works,
    /// Suites that mostly wait for downloads, servers and clients.
    Waits,
}

/// When a suite runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum When {
    /// In every run.
    Always,
    /// The suite runs with `--long`, or when the command line names it.
    Long,
}

/// One row of the table: a suite.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suite {
    /// The name of the suite on the command line.
    pub(crate) name: &'static str,
    /// The question that the suite answers.
    pub(crate) question: &'static str,
    /// The seconds that the suite may take on two cores, including the time to build.
    pub(crate) budget_s: u64,
    /// When the suite runs.
    pub(crate) when: When,
    /// The lane it runs on.
    pub(crate) lane: Lane,
    /// Suites that must pass before this one starts.
    pub(crate) needs: &'static [&'static str],
    /// The command lines of the suite, in order. `HOST` is replaced by the target triple of this machine.
    pub(crate) lines: &'static [Line],
    /// The store to which the servers of this suite spill all their values, as with `--tiered`.
    pub(crate) tiered: Option<&'static str>,
}

/// A program and its arguments.
pub(crate) type Line = (Program, &'static [&'static str]);

/// The budgets of all suites of a lane together may not exceed this many seconds.
pub(crate) const TOTAL_S: u64 = 15 * 60;

const fn suite(
    name: &'static str,
    budget_s: u64,
    question: &'static str,
    lines: &'static [Line],
) -> Suite {
    Suite {
        name,
        question,
        budget_s,
        when: When::Always,
        lane: Lane::Works,
        needs: &[],
        lines,
        tiered: None,
    }
}

impl Suite {
    const fn needs(mut self, needs: &'static [&'static str]) -> Self {
        self.needs = needs;
        self
    }

    /// Whether the suite runs the tests that are marked as ignored, and those only.
    pub(crate) fn runs_ignored(&self) -> bool {
        self.lines
            .iter()
            .any(|(_, words)| words.contains(&"--ignored"))
    }

    const fn long(mut self) -> Self {
        self.when = When::Long;
        self
    }

    const fn waits(mut self) -> Self {
        self.lane = Lane::Waits;
        self
    }
}

/// The suites that must pass before a suite can compare the built server with a real Redis.
const SERVERS: &[&str] = &["build", "setup"];

/// A suite that is one `[[test]]` target of `dovetail-tests`. It builds the whole workspace: cargo
/// then chooses the same features as for the unit tests and builds nothing twice.
macro_rules! target {
    ($name:literal, $budget_s:literal, $question:literal) => {
        suite(
            $name,
            $budget_s,
            $question,
            &[(
                Program::Cargo,
                &[
                    "test",
                    "--workspace",
                    "--exclude",
                    "dovetail-jetstream",
                    "--no-fail-fast",
                    "--test",
                    $name,
                ],
            )],
        )
    };
}

/// A suite that runs these `[[test]]` targets with servers that spill all their values to `$store`.
macro_rules! spilled {
    ($name:literal, $budget_s:literal, $store:literal, $($target:literal),+) => {
        Suite {
            tiered: Some($store),
            ..suite(
                $name,
                $budget_s,
                concat!("do clients notice nothing when each value is in the store ", $store, "?"),
                &[(
                    Program::Cargo,
                    &[
                        "test",
                        "--workspace",
                        "--exclude",
                        "dovetail-jetstream",
                        "--no-fail-fast",
                        $("--test", $target),+
                    ],
                )],
            )
        }
    };
}

/// A long suite that runs all tests of data and of copies with servers that spill all their values to `$store`.
macro_rules! all_spilled {
    ($name:literal, $store:literal) => {
        spilled!(
            $name,
            900,
            $store,
            "families",
            "types",
            "search",
            "differential",
            "clients",
            "process",
            "persistence",
            "replication",
            "cluster"
        )
        .long()
        .waits()
    };
}

/// The table, in the order in which the suites run.
pub(crate) const SUITES: &[Suite] = &[
    suite(
        "fmt",
        10,
        "is it formatted?",
        &[(Program::Cargo, &["fmt", "--all", "--check"])],
    ),
    suite(
        "tidy",
        10,
        "are the rules about layers, lengths and unsafe code kept?",
        &[(Program::Xtask, &["tidy"])],
    ),
    suite(
        "clippy",
        200,
        "are there warnings?",
        &[(
            Program::Cargo,
            &[
                "clippy",
                "--workspace",
                "--exclude",
                "dovetail-jetstream",
                "--all-targets",
                "--",
                "-D",
                "warnings",
            ],
        )],
    ),
    suite(
        "build",
        260,
        "does everything compile, the server and the programs of the tests?",
        &[
            (
                Program::Cargo,
                &[
                    "build",
                    "--workspace",
                    "--exclude",
                    "dovetail-jetstream",
                    "--bins",
                ],
            ),
            (
                Program::Cargo,
                &[
                    "test",
                    "--workspace",
                    "--exclude",
                    "dovetail-jetstream",
                    "--no-run",
                ],
            ),
        ],
    ),
    suite(
        "unit",
        110,
        "does each part do what its comment says?",
        &[
            (
                Program::Cargo,
                &[
                    "test",
                    "--workspace",
                    "--exclude",
                    "dovetail-jetstream",
                    "--no-fail-fast",
                    "--lib",
                    "--bins",
                    "--examples",
                ],
            ),
            (
                Program::Cargo,
                &[
                    "test",
                    "--workspace",
                    "--exclude",
                    "dovetail-jetstream",
                    "--no-fail-fast",
                    "--doc",
                ],
            ),
        ],
    ),
    suite(
        "generated",
        10,
        "are the generated files up to date?",
        &[(Program::Xtask, &["docs", "--check"])],
    ),
    suite(
        "memory-asan",
        110,
        "is the unsafe code sound under AddressSanitizer?",
        &[
            (
                Program::Sanitizer,
                &[
                    "test",
                    "--package",
                    "dovetail-memory",
                    "--tests",
                    "--target",
                    "HOST",
                    "--",
                    "--skip",
                    DRAINING,
                ],
            ),
            (
                Program::LeakySanitizer,
                &[
                    "test",
                    "--package",
                    "dovetail-memory",
                    "--lib",
                    "--target",
                    "HOST",
                    "--",
                    DRAINING,
                ],
            ),
        ],
    ),
    // The skipped tests make no system calls, and are slow with a sanitizer.
    suite(
        "backends-asan",
        70,
        "is the unsafe code around system calls sound under AddressSanitizer?",
        &[(
            Program::Sanitizer,
            &[
                "test",
                "--package",
                "dovetail-backends",
                "--lib",
                "--target",
                "HOST",
            ],
        )],
    ),
    // This covers the same code as `conformance`, which a run without `--long` tests without the sanitizer.
    suite(
        "conformance-asan",
        600,
        "do the pollers and the disk use memory correctly?",
        &[(
            Program::Sanitizer,
            &[
                "test",
                "--package",
                "dovetail-tests",
                "--test",
                "conformance",
                "--target",
                "HOST",
                "--",
                "--skip",
                "simulated::",
                "--skip",
                "persistence::crashes::",
                "--skip",
                "persistence::faults::",
                "--skip",
                "eviction::",
            ],
        )],
    )
    .long(),
    suite(
        "memory-miri",
        3_600,
        "is the unsafe code sound under Miri?",
        &[(
            Program::Miri,
            &["miri", "test", "--package", "dovetail-memory", "--lib"],
        )],
    )
    .long(),
    suite(
        "exchange",
        120,
        "do threads hand everything over, whatever the order of their steps?",
        &[(
            Program::Cargo,
            &[
                "test",
                "--manifest-path",
                "tests/model/Cargo.toml",
                "--target-dir",
                "target/model",
            ],
        )],
    )
    .long(),
    // Threads over the other pollers run the same code. `conformance-asan` tests them too.
    suite(
        "conformance",
        50,
        "does every implementation keep its seam's contract?",
        &[(
            Program::Cargo,
            &[
                "test",
                "--workspace",
                "--exclude",
                "dovetail-jetstream",
                "--no-fail-fast",
                "--test",
                "conformance",
                "--",
                "--skip",
                "select_with_threads::",
                "--skip",
                "fallbacks_and_threads::",
                "--skip",
                "epoll_with_threads_and_tls::",
            ],
        )],
    ),
    target!(
        "takes_part",
        30,
        "can a crate outside bring its own member of each seam?"
    )
    .needs(&["build"])
    .waits(),
    target!(
        "simulation",
        50,
        "do the promises hold with faults and crashes?"
    ),
    suite(
        "setup",
        60,
        "are the programs installed that the tests use?",
        &[(Program::Xtask, &["setup"])],
    )
    .waits(),
    suite(
        "setup-programs",
        180,
        "are the programs installed that use Redis?",
        &[(Program::Xtask, &["setup", "--programs"])],
    )
    .long()
    .waits(),
    suite(
        "setup-peers",
        300,
        "are the newer servers installed that long runs use?",
        &[(Program::Xtask, &["peers"])],
    )
    .long(),
    target!(
        "families",
        30,
        "is each reply, byte for byte, what a client expects?"
    )
    .needs(SERVERS)
    .waits(),
    target!("differential", 70, "does it answer as Redis does?")
        .needs(SERVERS)
        .waits(),
    suite(
        "newer-servers",
        60,
        "does it answer as Redis 8 and Valkey 9 do?",
        &[(
            Program::Cargo,
            &[
                "test",
                "--workspace",
                "--exclude",
                "dovetail-jetstream",
                "--no-fail-fast",
                "--test",
                "families",
                "--test",
                "differential",
                "--test",
                "process",
                "--test",
                "persistence",
                "--test",
                "replication",
                "--",
                "--ignored",
            ],
        )],
    )
    .needs(&["build", "setup-peers"])
    .long()
    .waits(),
    target!(
        "types",
        30,
        "do JSON, sketches and time series work with all other features?"
    )
    .needs(&["build"])
    .waits(),
    target!("search", 30, "do searches find the right documents?")
        .needs(&["build"])
        .waits(),
    suite(
        "real-modules",
        240,
        "do JSON, sketches, time series and search answer as in Redis, and do their data cross?",
        &[(
            Program::Cargo,
            &[
                "test",
                "--workspace",
                "--exclude",
                "dovetail-jetstream",
                "--no-fail-fast",
                "--test",
                "types",
                "--test",
                "search",
                "--",
                "--ignored",
            ],
        )],
    )
    .needs(&["build", "setup-peers"])
    .long()
    .waits(),
    target!("clients", 70, "do the client libraries work with it?")
        .needs(SERVERS)
        .waits(),
    target!(
        "process",
        50,
        "do options, signals and files work as documented?"
    )
    .needs(SERVERS)
    .waits(),
    target!(
        "persistence",
        45,
        "does the dataset survive restarts, kills, damaged files and full disks?"
    )
    .needs(SERVERS)
    .waits(),
    target!(
        "sentinel",
        20,
        "is a failed primary replaced, without losing acknowledged writes?"
    )
    .needs(SERVERS)
    .waits(),
    target!(
        "cluster",
        45,
        "does a cluster keep its data, whatever happens to its nodes?"
    )
    .needs(SERVERS)
    .waits(),
    target!(
        "replication",
        30,
        "do replicas of Dovetail and Redis stay in sync, whatever the network does?"
    )
    .needs(SERVERS)
    .waits(),
    // The client of NATS is large: only this suite builds it, and the server with it.
    suite(
        "replication-log",
        300,
        "do followers get every change through the log, whatever happens to it?",
        &[
            (
                Program::Cargo,
                &[
                    "build",
                    "--package",
                    "dovetail-server",
                    "--features",
                    "jetstream",
                    "--bin",
                    "dovetail-server-jetstream",
                ],
            ),
            (Program::Cargo, &["test", "--package", "dovetail-jetstream"]),
            (
                Program::Cargo,
                &[
                    "test",
                    "--workspace",
                    "--exclude",
                    "dovetail-jetstream",
                    "--no-fail-fast",
                    "--test",
                    "replication-log",
                ],
            ),
        ],
    )
    .needs(&["build", "setup", "setup-programs"])
    .long()
    .waits(),
    // LMDB and redb take a minute to build. `conformance` checks the code that their stores share, through the
    // example in benches/own.
    suite(
        "cold-libraries",
        400,
        "do the stores in LMDB and redb keep the contract of their seam?",
        &[
            (
                Program::Cargo,
                &[
                    "clippy",
                    "--package",
                    "dovetail-libraries",
                    "--all-features",
                    "--all-targets",
                    "--",
                    "-D",
                    "warnings",
                ],
            ),
            (
                Program::Cargo,
                &["test", "--package", "dovetail-libraries", "--all-features"],
            ),
        ],
    )
    .long(),
    suite(
        "index-libraries",
        900,
        "does the lab measure the indexes of hnsw_rs and USearch?",
        &[(
            Program::Cargo,
            &[
                "test",
                "--package",
                "dovetail-bench",
                "--lib",
                "--all-features",
                "indexes",
            ],
        )],
    )
    .long(),
    suite(
        "build-libraries",
        600,
        "does the server compile with the stores in LMDB and redb?",
        &[(
            Program::Cargo,
            &[
                "build",
                "--package",
                "dovetail-server",
                "--features",
                "lmdb,redb",
                "--target-dir",
                crate::tiered::LIBRARIES_TARGET,
            ],
        )],
    )
    .long(),
    spilled!("spilled", 60, "log", "families", "types", "search")
        .needs(SERVERS)
        .waits(),
    spilled!("spilled-simulation", 120, "memory", "simulation").long(),
    all_spilled!("spilled-log", "log").needs(SERVERS),
    all_spilled!("spilled-lmdb", "lmdb").needs(&["build", "setup", "build-libraries"]),
    all_spilled!("spilled-redb", "redb").needs(&["build", "setup", "build-libraries"]),
    target!(
        "programs",
        180,
        "do programs that use Redis do their work with it?"
    )
    .needs(&["build", "setup-programs"])
    .long()
    .waits(),
    suite(
        "package",
        900,
        "can it be installed where there is no Rust, and does it start there?",
        &[(
            Program::Xtask,
            &["package", "--check", "--profile", "release"],
        )],
    )
    .long(),
    target!("fuzz", 10, "can bytes from outside break it?")
        .needs(SERVERS)
        .waits(),
];

/// Finds a suite by its name.
pub(crate) fn find(name: &str) -> Option<&'static Suite> {
    SUITES.iter().find(|suite| suite.name == name)
}

#[cfg(test)]
mod tests {
    use super::{Lane, SUITES, TOTAL_S, When, find};

    #[test]
    fn the_budgets_fit_into_the_total() {
        for lane in [Lane::Works, Lane::Waits] {
            let own = SUITES.iter().filter(|suite| suite.lane == lane);
            let always = own.filter(|suite| suite.when == When::Always);
            let sum: u64 = always.map(|suite| suite.budget_s).sum();
            assert!(sum <= TOTAL_S, "{lane:?}: {sum} seconds of {TOTAL_S}");
        }
    }

    #[test]
    fn names_are_unique() {
        for suite in SUITES {
            let same = SUITES
                .iter()
                .filter(|other| other.name == suite.name)
                .count();
            assert_eq!(same, 1, "{}", suite.name);
        }
    }

    #[test]
    fn what_a_suite_needs_comes_before_it() {
        for (index, suite) in SUITES.iter().enumerate() {
            for need in suite.needs {
                let place = SUITES.iter().position(|other| other.name == *need);
                assert!(
                    place.is_some_and(|place| place < index),
                    "{} of {}",
                    need,
                    suite.name
                );
                assert!(find(need).is_some_and(|need| need.needs.is_empty()));
            }
        }
    }
}
