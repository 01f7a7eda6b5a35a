//! The suites of `cargo x test`: plain `cargo test`, and the checks that need more than it may ask for.

use crate::release::package::shipped_features;

/// The program that runs a command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// The cargo version of this repository.
    Cargo,
    /// The same cargo, for tests that mount file systems. Without the right to do that, the suite is not run.
    CargoAsRoot,
    /// The same cargo, for tests that also create memory cgroups and loop devices. Without those, the suite is not run.
    CargoWithCgroups,
    /// The same cargo, for tests that serve a loop device through FUSE. Without those, the suite is not run.
    CargoWithFuse,
    /// The same cargo, for tests that open a page in a browser. Without `chromium` on the PATH, the suite is not run.
    CargoWithChromium,
    /// This program.
    Xtask,
    /// This program, for suites that create namespaces. Without the right to do that, the suite is not run.
    XtaskAsRoot,
    /// This program, for suites that need Debian's packages. Without root on Debian 12, the suite is not run.
    XtaskAsDebianRoot,
    /// A cargo that builds with AddressSanitizer.
    Sanitizer,
    /// The sanitizer without its check for memory leaks.
    LeakySanitizer,
    /// Miri of a nightly cargo. Without a nightly toolchain, the suite is not run.
    Miri,
}

/// One row of the table: a suite. If two rows have the same name, `--long` selects the long one instead of the other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suite {
    /// The name of the suite on the command line.
    pub(crate) name: &'static str,
    /// The question that the suite answers.
    pub(crate) question: &'static str,
    /// Whether it runs only with `--long`, or when the command line names it.
    pub(crate) is_long: bool,
    /// Whether it only installs or builds something for other suites, so that `--list` leaves it out.
    pub(crate) is_hidden: bool,
    /// Whether its tests run at the depth `quick`, also with `--long`: its build is not optimized, or it repeats other suites.
    pub(crate) is_quick: bool,
    /// Whether it mostly waits for downloads, servers and clients. Such suites run beside those that compute.
    pub(crate) waits: bool,
    /// Suites that must pass before this one starts.
    pub(crate) needs: &'static [&'static str],
    /// The command lines of the suite, in order.
    pub(crate) lines: &'static [Line],
    /// The store to which the servers of this suite spill all their values, as with `--tiered`.
    pub(crate) tiered: Option<&'static str>,
    /// The compressor with which the servers of this suite compress all their strings, as with `--compressed`.
    pub(crate) compressed: Option<&'static str>,
}

/// A program and its arguments, separated by spaces. `HOST` stands for the target triple of this machine.
pub(crate) type Line = (Program, &'static str);

const fn suite(name: &'static str, question: &'static str, lines: &'static [Line]) -> Suite {
    Suite {
        name,
        question,
        is_long: false,
        is_hidden: false,
        is_quick: false,
        waits: false,
        needs: &[],
        lines,
        tiered: None,
        compressed: None,
    }
}

impl Suite {
    const fn needs(mut self, needs: &'static [&'static str]) -> Self {
        self.needs = needs;
        self
    }

    const fn long(mut self) -> Self {
        self.is_long = true;
        self
    }

    const fn hidden(mut self) -> Self {
        self.is_hidden = true;
        self
    }

    /// Whether there is both a short and a long row with this name.
    pub(crate) fn has_two_forms(&self) -> bool {
        let mut all = SUITES.iter();
        all.any(|other| other.name == self.name && other.is_long != self.is_long)
    }

    const fn quick(mut self) -> Self {
        self.is_quick = true;
        self
    }

    const fn waits(mut self) -> Self {
        self.waits = true;
        self
    }

    const fn tiered(mut self, store: &'static str) -> Self {
        self.tiered = Some(store);
        self
    }

    const fn compressed(mut self, compressor: &'static str) -> Self {
        self.compressed = Some(compressor);
        self
    }
}

/// The command lines of a suite with one line, whose parts are joined by spaces.
macro_rules! one {
    ($program:ident, $first:expr $(, $part:expr)*) => {
        &[(Program::$program, concat!($first $(, " ", $part)*))]
    };
}

/// Selects the optimized build. All suites that use it have the same features, so cargo builds nothing twice.
macro_rules! optimized {
    () => {
        concat!(
            "--profile ci --features dovetail-server/chinese,dovetail-server/phonetic,",
            "dovetail-server/jetstream,dovetail-server/kafka,dovetail-server/slow-tests"
        )
    };
}

/// The beginning of a command line that runs `[[test]]` targets in the optimized build, also their slow tests. With the
/// whole workspace, cargo chooses the same features as for the suite `tools`.
macro_rules! test_optimized {
    () => {
        concat!(
            "test --no-fail-fast --workspace --features cdc,slow-tests ",
            optimized!()
        )
    };
}

/// The same beginning, for tasks that run a test program themselves.
pub(crate) const TEST_OPTIMIZED: &str = test_optimized!();

/// Runs all tests of these `[[test]]` targets, also the ignored ones, except those that need the peers of long runs.
macro_rules! targets {
    ($($name:literal),+) => {
        one!(Cargo, test_optimized!(), $(concat!("--test ", $name),)+ "-- --include-ignored --skip with_peers_")
    };
}

/// Selects the targets of plain `cargo test` that the optimized build runs again, because they have a depth, slow tests or
/// tests with prerequisites.
macro_rules! deep_targets {
    () => {
        concat!(
            "--test commands --test types --test search --test process --test persistence --test replication",
            " --test complexity --test simulation --test conformance --test memory-unit --test indexes-unit"
        )
    };
}

/// Selects the libraries whose unit tests the optimized build runs again, because some have a depth or need io_uring. All
/// other unit tests, and the doctests, run only in plain `cargo test`.
macro_rules! deep_libraries {
    () => {
        concat!(
            "--package dovetail-aof --package dovetail-quorum --package dovetail-dataset --package dovetail-lua",
            " --package dovetail-core --package dovetail-backends"
        )
    };
}

/// Selects the targets with `test = false` that every run has.
macro_rules! unselected {
    () => {
        concat!(
            "--test differential --test operations --test clients --test sentinel --test cluster --test fuzz",
            " --test replication-log --test stress --test small-machine --test status-page"
        )
    };
}

/// Selects the packages of the suite `tools`.
macro_rules! tools {
    () => {
        concat!(
"--package dovetail-bench --package dovetail-plugins --package dovetail-embedded-stores",
" --package dovetail-simulator --package dovetail-cdc --package dovetail-log",
" --package dovetail-tests --package dovetail-testkit --package dovetail-history",
" --package dovetail-power-cut --package xtask")
    };
}

/// Selects all packages for clippy and rustdoc, with the features that we ship. `dovetail-module-tests` has no code of its own.
macro_rules! linted {
    () => {
        concat!(
            optimized!(),
            " --config .cargo/without-librdkafka.toml",
            " --workspace --exclude dovetail-module-tests --features cdc,slow-tests,",
            shipped_features!()
        )
    };
}

/// A suite that is one `[[test]]` target with `test = false`.
macro_rules! target {
    ($name:literal, $question:literal) => {
        suite($name, $question, targets!($name))
            .needs(SERVERS)
            .waits()
    };
}

/// The options of a build with the sanitizer. Its reports name the lines of our own code, and the functions of the rest.
macro_rules! sanitized {
    () => {
        "--lib --target HOST --config profile.dev.package.'*'.debug=false"
    };
}

/// Runs the tests of `dovetail-memory` that `$filter` selects. Without optimization they take minutes.
macro_rules! sanitized_memory {
    ($filter:literal) => {
        concat!(
            "test --package dovetail-memory ",
            sanitized!(),
            " --config profile.dev.package.dovetail-memory.opt-level=1 -- --include-ignored ",
            $filter
        )
    };
}

/// A long suite that runs all tests of data and of copies with servers that spill all their values to `store`.
const fn all_spilled(name: &'static str, store: &'static str) -> Suite {
    let lines = targets!(
        "commands",
        "types",
        "search",
        "differential",
        "clients",
        "process",
        "persistence",
        "replication",
        "cluster"
    );
    suite(name, SPILLED, lines).tiered(store).long().waits()
}

/// The question of the suites whose servers spill all their values.
const SPILLED: &str = "do clients notice nothing when each value is in a cold store?";

/// The question of the suites that run random scripts of operations.
const OPERATIONS: &str =
    "do restarts, crashes, failovers and swaps of the program end as on Redis?";

/// The question of the suites that run the tests of libraries for search, JSON, time series, sketches and vector sets.
const MODULE_CLIENTS: &str =
    "do the clients' own tests for search, JSON and the other modules pass?";

/// The question of the suites that limit the memory and the disk of both servers.
const SMALL_MACHINE: &str =
    "is a container or a disk that is large enough for Redis large enough for Dovetail?";

/// The question of the suites that cut the power below a file system.
const POWER_CUT: &str =
    "after a power failure, does a server start by itself, with every write that it had confirmed?";

/// The question of the suites that run a broker.
const REPLICATION_LOG: &str =
    "do followers get every change through the log, while servers and brokers fail?";

/// The question of the suites that saturate a server.
const STRESS: &str =
    "does a saturated server stay useful, with a background job and a slow peer or disk?";

/// The suites that must pass before a suite can compare the built server with a real Redis.
const SERVERS: &[&str] = &["build", "setup"];

/// The table, in the order in which the suites run.
pub(crate) const SUITES: &[Suite] = &[
    suite(
        "setup",
        "are the programs installed that the tests use?",
        one!(Xtask, "setup"),
    )
    .hidden()
    .waits(),
    suite(
        "build",
        "do the optimized programs and the tests compile that plain `cargo test` does not select?",
        &[
            (
                Program::Cargo,
                concat!(test_optimized!(), " --no-run ", unselected!()),
            ),
            // With the packages of the suite `tools`, cargo chooses the features with which it has built the engine.
            (
                Program::Cargo,
                concat!("build ", optimized!(), " ", tools!(), " --bin dovetail-simulator"),
            ),
        ],
    )
    .hidden(),
    suite(
        "cargo-test",
        "does plain `cargo test` pass?",
        one!(Cargo, "test --no-fail-fast"),
    )
    .quick(),
    suite(
        "full-depth",
        "do the integration tests, also the slow ones, pass in the optimized build, with all their seeds, rounds and sizes?",
        one!(Cargo, test_optimized!(), deep_targets!()),
    ),
    suite("fmt", "is it formatted?", one!(Cargo, "fmt --all --check")),
    suite(
        "tidy",
        "are the rules about lengths, headers and unfinished work kept?",
        one!(Xtask, "tidy"),
    ),
    suite(
        "one-build",
        "do all programs and tests share one build of the libraries?",
        one!(Xtask, "one-build"),
    ),
    suite(
        "book",
        "does the documentation build as a site, with every page listed and no broken link?",
        one!(Xtask, "book --check"),
    )
    .waits(),
    suite(
        "audit",
        "are the licences and sources of all dependencies allowed, and do the workflows pass their linters?",
        &[(Program::Xtask, "audit dependencies"), (Program::Xtask, "audit workflows")],
    )
    .waits(),
    suite(
        "lint",
        "do the Python, shell and JavaScript files pass their linters?",
        &[(Program::Xtask, "lint")],
    )
    .waits(),
    // The libraries are in this suite because cargo would choose other features for them alone, and compile them again.
    // The second line has the doctests of the libraries whose other tests `cargo test` runs through another package.
    suite(
        "tools",
        "do the benchmarks, their plugins, the replication log, the test harness and `cargo x` pass their tests, and the engine its unit tests at full depth?",
        &[
            (
                Program::Cargo,
                concat!("test --no-fail-fast ", optimized!(), " ", tools!(), " ", deep_libraries!(), " --tests -- --include-ignored"),
            ),
            (
                Program::Cargo,
                concat!(
                    "test --no-fail-fast ",
                    optimized!(),
                    " --doc ",
                    tools!(),
                    " --package dovetail-conformance --package dovetail-indexes --package dovetail-json",
                    " --package dovetail-search --package dovetail-sketches --package dovetail-timeseries",
                    " --package dovetail-vectorset --package dovetail-memory"
                ),
            ),
        ],
    )
    // `dovetail-bench` measures the `dovetail-server` beside it, which must not be an old one.
    .needs(&["build"]),
    suite(
        "generated",
        "are the generated files up to date?",
        one!(Xtask, "docs --check"),
    ),
    // `--all-targets` leaves out the targets with `test = false`.
    suite(
        "clippy",
        "does everything compile without warnings, with the features of the packages?",
        &[
            (
                Program::Cargo,
                concat!("clippy ", linted!(), " --all-targets -- -D warnings"),
            ),
            (
                Program::Cargo,
                concat!("clippy ", linted!(), " ", unselected!(), " --test guides --test portable --test programs -- -D warnings"),
            ),
        ],
    ),
    suite(
        "rustdoc",
        "do all links in the documentation of the code resolve?",
        one!(Cargo, "doc --no-deps --keep-going --document-private-items", linted!()),
    ),
    suite(
        "asan",
        "is the unsafe code for memory, Lua's C API and system calls sound under AddressSanitizer?",
        &[
            (Program::Sanitizer, sanitized_memory!("--skip memory_order::")),
            // These tests leak on purpose: only a process that ends afterwards uses `drain`.
            (Program::LeakySanitizer, sanitized_memory!("memory_order::")),
            // Scripts run on a stack of their own, which the sanitizer has to be told about.
            (
                Program::Sanitizer,
                concat!(
                    "test --package dovetail-lua --package dovetail-backends --features corosensei/sanitizer ",
                    sanitized!(),
                    " -- --include-ignored"
                ),
            ),
        ],
    ),
    // The skipped tests make no system calls, and are slow with a sanitizer.
    suite(
        "conformance-asan",
        "do the pollers and the disk use memory correctly?",
        one!(
            Sanitizer,
            "test --package dovetail-conformance --features slow-tests", sanitized!(), "-- --include-ignored",
            "--skip simulated:: --skip persistence::crashes:: --skip a_crash_at_any_disk_call --skip persistence::faults:: --skip eviction::"
        ),
    )
    .long(),
    // Without `--include-ignored`, the slow tests would not run. The skipped one needs more speed than Miri has.
    suite(
        "memory-miri",
        "is the unsafe code sound under Miri?",
        one!(
            Miri,
            "miri test --package dovetail-memory --lib -- --include-ignored",
            "--skip the_number_of_templates_is_limited_and_unused_ones_are_freed"
        ),
    )
    .long(),
    suite(
        "exchange",
        "do threads hand everything over, whatever the order of their steps?",
        one!(
            Cargo,
            "test --manifest-path tests/model/Cargo.toml --target-dir target/model"
        ),
    )
    .long(),
    suite(
        "setup-programs",
        "are the programs installed that use Redis?",
        one!(Xtask, "setup --programs"),
    )
    .hidden()
    .long()
    .waits(),
    suite(
        "setup-kafka",
        "are Kafka's tools, Flink and Pathway installed?",
        one!(Xtask, "setup --kafka"),
    )
    .hidden()
    .long(),
    suite(
        "setup-peers",
        "are the newer servers installed that long runs use?",
        one!(Xtask, "peers"),
    )
    .hidden()
    .long(),
    // The three skipped pollers run the same code as others with threads. `conformance-asan` tests them.
    suite(
        "ignored",
        "do the tests pass that plain `cargo test` ignores: with Redis, and over the other pollers?",
        one!(
            Cargo,
            test_optimized!(),
            deep_targets!(),
            "-- --ignored --skip with_peers_ --skip with_root_ --skip with_valgrind_",
            "--skip select_with_threads:: --skip fallbacks_and_threads:: --skip epoll_with_threads_and_tls::"
        ),
    )
    .needs(SERVERS)
    .waits(),
    suite(
        "root",
        "does it work in a container, on a full file system, and with real cuts of the network?",
        one!(
            CargoAsRoot,
            test_optimized!(),
            deep_targets!(),
            "-- --ignored with_root_"
        ),
    )
    .needs(SERVERS)
    .waits(),
    target!("differential", "does it answer as Redis does?"),
    suite("operations", OPERATIONS, one!(Cargo, test_optimized!(), "--test operations"))
        .needs(SERVERS)
        .waits(),
    suite("operations", OPERATIONS, one!(Cargo, test_optimized!(), "--test operations -- --include-ignored"))
        .needs(SERVERS)
        .long(),
    target!("clients", "do the client libraries work with it?"),
    suite("module-clients", MODULE_CLIENTS, one!(XtaskAsRoot, "client-suites redis-py"))
        .needs(SERVERS)
        .waits(),
    suite(
        "module-clients",
        MODULE_CLIENTS,
        one!(XtaskAsRoot, "client-suites redis-py redisvl redis-om langgraph go-redis"),
    )
    .needs(SERVERS)
    .long()
    .waits(),
    suite(
        "status-page",
        "does the status page tell the truth in a browser, also in an outage and on a phone?",
        one!(CargoWithChromium, test_optimized!(), "--test status-page"),
    )
    .needs(&["build"])
    .waits(),
    suite(
        "python",
        "does the Python package work, and do RQ, limits and BullMQ follow the test clock?",
        one!(Xtask, "python"),
    )
    .needs(SERVERS)
    .waits(),
    target!(
        "sentinel",
        "does Sentinel replace a failed primary?"
    ),
    target!(
        "cluster",
        "does a cluster keep its data, whatever happens to its nodes?"
    ),
    target!("fuzz", "can bytes from outside break it?"),
    suite(
        "replication-log",
        REPLICATION_LOG,
        one!(
            Cargo,
            test_optimized!(),
            "--test replication-log -- failures:: recovery::a_backup_is_restored_after_the_log_was_deleted --skip random_failures::"
        ),
    )
    .needs(SERVERS)
    .waits(),
    suite(
        "stress",
        STRESS,
        one!(Cargo, test_optimized!(), "--test stress -- --ignored"),
    ),
    suite(
        "small-machine",
        SMALL_MACHINE,
        one!(CargoWithCgroups, test_optimized!(), "--test small-machine -- --ignored"),
    )
    .needs(SERVERS),
    suite(
        "power-cut",
        POWER_CUT,
        one!(CargoWithFuse, "run --package dovetail-power-cut -- --short"),
    )
    .needs(&["build"])
    .waits(),
    suite("spilled", SPILLED, targets!("commands", "types", "search"))
        .tiered("log")
        .needs(SERVERS)
        .waits(),
    suite(
        "compressed",
        "do clients notice nothing when each string is compressed?",
        one!(Cargo, test_optimized!(), "--test commands --test types --test search"),
    )
    .compressed("lz4")
    .quick()
    .needs(SERVERS)
    .waits(),
    suite(
        "peers",
        "does it answer as Redis 8, its modules and Valkey 9 do, and do their data cross?",
        one!(Cargo, test_optimized!(), unselected!(), "--test commands --test types --test search --test process --test persistence --test replication", "-- --ignored with_peers_"),
    )
    .needs(&["build", "setup", "setup-peers"])
    .long()
    .waits(),
    suite(
        "replication-log",
        REPLICATION_LOG,
        one!(Cargo, test_optimized!(), "--test replication-log -- --skip on_kafka --skip on_own_kafka"),
    )
    .needs(&["build", "setup", "setup-programs"])
    .long()
    .waits(),
    suite(
        "kafka",
        "do followers, Flink and Pathway get every change through Kafka?",
        &[
            (Program::Cargo, "test --profile ci --package dovetail-kafka --all-features"),
            (
                Program::Cargo,
                concat!(test_optimized!(), " --test replication-log -- on_kafka on_own_kafka --test-threads 2"),
            ),
        ],
    )
    .needs(&["build", "setup", "setup-kafka", "setup-programs"])
    .long()
    .waits(),
    // redb takes half a minute to build. The suite `tools` checks the code that all such stores share, through the
    // example in benches/plugins.
    suite(
        "optional-libraries",
        "do the Cargo features for redb, Zstandard, hnsw_rs, USearch and redis-rs work?",
        &[
            (
                Program::Cargo,
                "clippy --package dovetail-embedded-stores --all-features --all-targets -- -D warnings",
            ),
            (
                Program::Cargo,
                "test --profile ci --package dovetail-embedded-stores --all-features",
            ),
            (
                Program::Cargo,
                "clippy --package dovetail-backends --no-default-features --features zstd --all-targets -- -D warnings",
            ),
            (
                Program::Cargo,
                "test --profile ci --package dovetail-backends --no-default-features --features zstd --lib cold::compression",
            ),
            (
                Program::Cargo,
                "test --profile ci --package dovetail-conformance --features dovetail-backends/zstd --lib compressors",
            ),
            (
                Program::Cargo,
                "test --profile ci --package dovetail-bench --lib --features index-libraries indexes",
            ),
            (Program::Cargo, "test --package dovetail-simulator --features redis --doc"),
        ],
    )
    .long(),
    suite(
        "complexity",
        "does the cost of each command grow no faster than declared?",
        targets!("complexity"),
    )
    .long(),
    suite(
        "accounting",
        "do the benchmarks report the CPU time and the written bytes that the kernel charges?",
        one!(
            Cargo,
            "test --profile ci --package dovetail-bench --test accounting -- --test-threads=1 --nocapture"
        ),
    )
    .long(),
    // It has a target folder of its own, because other suites use the ordinary server meanwhile.
    suite(
        "build-libraries",
        "does the server compile with the store in redb, and with Zstandard?",
        one!(
            Cargo,
            "build",
            optimized!(),
            "--package dovetail-server --features redb,zstd --target-dir target/libraries"
        ),
    )
    .hidden()
    .long(),
    // Its target folder has the same reason.
    suite(
        "no-default-features",
        "does the server work without the modules, TLS and jemalloc?",
        &[
            (
                Program::Cargo,
                "clippy --no-default-features --target-dir target/minimal -- -D warnings",
            ),
            (
                Program::Cargo,
                "test --no-default-features --target-dir target/minimal --package dovetail-backends --lib alloc::",
            ),
            (
                Program::Cargo,
                "test --no-default-features --target-dir target/minimal --package dovetail-server --features slow-tests --test process -- without_tls:: evicting::on_epoll",
            ),
        ],
    )
    .quick()
    .long(),
    suite(
        "portable",
        "does the server work with the fallbacks that macOS uses?",
        &[
            (
                Program::Cargo,
                "clippy --config env.DOVETAIL_PORTABLE='1' --package dovetail-backends --all-targets --target-dir target/portable -- -D warnings",
            ),
            (Program::Xtask, "portable"),
        ],
    )
    .quick()
    .long(),
    suite("macos", "do the programs link for macOS?", one!(Xtask, "macos")).long(),
    suite("spilled-simulation", SPILLED, targets!("simulation"))
        .tiered("memory")
        .long(),
    all_spilled("spilled", "log").needs(SERVERS),
    all_spilled("spilled-redb", "redb").needs(&["build", "setup", "build-libraries"]),
    target!("programs", "do programs that use Redis do their work with it?")
        .needs(&["build", "setup", "setup-programs"])
        .long(),
    suite(
        "guides",
        "do the commands in the operations guides work, with tiering and compression off and on?",
        &[
            (Program::XtaskAsDebianRoot, "setup --guides"),
            (Program::CargoAsRoot, concat!(test_optimized!(), " --test guides")),
        ],
    )
    .needs(SERVERS)
    .long()
    .waits(),
    suite(
        "fakeredis-projects",
        "do the tests of public projects end with the stand-in for fakeredis as they do with fakeredis?",
        one!(Xtask, "fakeredis-projects"),
    )
    .needs(SERVERS)
    .long()
    .waits(),
    suite(
        "advised-applications",
        "does `advise` predict what Django, cacheops, dogpile.cache, Rails and Laravel recompute with half the memory?",
        &[
            (
                Program::Cargo,
                concat!("build ", optimized!(), " ", tools!(), " --bin dovetail-bench"),
            ),
            (Program::XtaskAsDebianRoot, "advised-applications"),
        ],
    )
    .needs(SERVERS)
    .long()
    .waits(),
    suite(
        "client-suites",
        "do the test suites of clients for PHP, Ruby, Perl and Go pass, as far as they do with Redis, and do clients follow a failover?",
        &[
            (Program::XtaskAsDebianRoot, "setup --clients"),
            (Program::XtaskAsDebianRoot, "client-suites phpredis redis-rb perl-redis redigo failover workers"),
        ],
    )
    .needs(&["build", "setup", "setup-programs"])
    .long()
    .waits(),
    suite(
        "simulator-scenarios",
        "do Celery, RQ and other libraries end in the simulator as on Redis, unless it refuses them?",
        one!(XtaskAsDebianRoot, "simulator-scenarios"),
    )
    .needs(SERVERS)
    .long()
    .waits(),
    suite(
        "install",
        "does the README's command install working programs from a git URL?",
        &[(Program::Cargo, "build --release"), (Program::Xtask, "git-install")],
    )
    .long(),
    suite(
        "wheel",
        "does the wheel install and work where there is no compiler?",
        one!(Xtask, "wheel --check --profile release"),
    )
    .long(),
    suite(
        "package",
        "can it be installed where there is no Rust, and does it start there?",
        one!(Xtask, "package static deb --check --profile release"),
    )
    .long(),
    suite(
        "containers",
        "does the image replace Redis's on Docker, and does the Helm chart work on Kubernetes?",
        one!(XtaskAsDebianRoot, "containers"),
    )
    .long(),
    suite(
        "arm64",
        "does the packaged server work on arm64, with pages of 16 and 64 KiB?",
        one!(Xtask, "arm64"),
    )
    .long(),
    suite(
        "small-machine",
        SMALL_MACHINE,
        &[
            (Program::CargoWithCgroups, "build --release"),
            (Program::CargoWithCgroups, "test --test small-machine"),
            (Program::Xtask, "linux61"),
        ],
    )
    .needs(&["setup", "setup-peers"])
    .long(),
    suite(
        "power-cut",
        POWER_CUT,
        &[
            (Program::CargoWithFuse, "build --release"),
            (Program::CargoWithFuse, "run --package dovetail-power-cut"),
            (
                Program::CargoWithFuse,
                concat!(test_optimized!(), " --config env.DOVETAIL_DISK='direct' --test persistence -- --include-ignored --skip with_peers_"),
            ),
        ],
    )
    .needs(SERVERS)
    .long(),
    // It measures times, so it comes after the suites that build.
    suite(
        "verdicts",
        "do the verdicts and figures of the four comparisons hold for Django, BullMQ, Celery, Socket.IO and three more applications?",
        &[
            (Program::Cargo, "build --release --package dovetail-bench --package dovetail-server"),
            (Program::XtaskAsDebianRoot, "verdicts"),
        ],
    )
    .long(),
    // It needs two cores to saturate the server, so it comes last.
    suite(
        "stress",
        STRESS,
        &[
            (Program::Cargo, "build --release"),
            (Program::Cargo, "test --test stress"),
        ],
    )
    .long(),
];

/// Finds a suite by its name, in its short form if it has two.
pub(crate) fn find(name: &str) -> Option<&'static Suite> {
    SUITES.iter().find(|suite| suite.name == name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{SUITES, find};

    const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

    #[test]
    fn each_library_with_a_depth_runs_at_full_depth() {
        let workspace = include_str!("../../../Cargo.toml");
        let packages = workspace
            .lines()
            .filter_map(|line| line.split_once(" = { path = \""));
        for (name, rest) in packages {
            let (folder, _) = rest.split_once('"').unwrap();
            let manifest = fs::read_to_string(format!("{ROOT}/{folder}/Cargo.toml")).unwrap();
            if folder.starts_with("tests") || !manifest.contains("dovetail-test-depth") {
                continue;
            }

            let as_library = format!("--package {name} ");
            let as_target = format!("--test {}-unit ", name.trim_start_matches("dovetail-"));
            let selected = concat!(deep_libraries!(), " ", deep_targets!(), " ");
            assert!(
                selected.contains(&as_library) || selected.contains(&as_target),
                "{name}"
            );
        }
    }

    #[test]
    fn each_form_of_a_suite_has_one_row() {
        for suite in SUITES {
            let same = SUITES
                .iter()
                .filter(|other| (other.name, other.is_long) == (suite.name, suite.is_long))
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

    #[test]
    fn each_target_runs_in_the_optimized_build() {
        let manifest = concat!(
            include_str!("../../../server/Cargo.toml"),
            include_str!("../../../tests/optimized/Cargo.toml")
        );
        for target in manifest.split("[[test]]\nname = \"").skip(1) {
            let (name, rest) = target.split_once('"').unwrap();
            if rest.contains("test = false") {
                assert!(find(name).is_some(), "{name}");
            } else {
                assert!(
                    deep_targets!().split(' ').any(|word| word == name),
                    "{name}"
                );
            }
        }
    }
}
