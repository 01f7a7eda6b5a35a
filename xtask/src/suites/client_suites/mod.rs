//! `cargo x client-suites`: runs the test suites of client libraries against a server.
//!
//! Shape: each row of [`CLIENTS`] has a script and a list of expected failures in `tests/ecosystem/client_suites`. This module
//! installs what the script needs and runs it in namespaces of its own. `results` judges its output.
//! The row `failover` runs the programs of the guide for clients instead, and also needs `cargo x setup` and its `--clients`.
//! The row `workers` runs job workers through failovers, and needs `cargo x setup --programs`.

mod languages;
pub(crate) mod libraries;
mod packages;
mod results;
mod sources;

use std::env;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};

use crate::install::redis;
use crate::install::setup::{self, start_afresh};
use crate::workspace::{Workspace, output_of, program, require};
use languages::Language;
use packages::Packages;
use results::{ResultFormat, Results};
use sources::Source;

/// The folder of the scripts and lists, relative to the root.
const SCRIPTS: &str = "tests/ecosystem/client_suites";

/// The options of `unshare`. When the script ends, the kernel ends all processes in its PID namespace.
const NAMESPACES: &str = "--net --pid --fork --kill-child --mount-proc";

/// The test suite of a client library.
struct Client {
    /// The name on the command line, of the script, and of the list of expected failures.
    name: &'static str,
    packages: Packages,
    /// The languages that the script takes from the caller's `PATH`. Any other is Debian's, which finds Debian's libraries.
    languages: &'static [Language],
    sources: &'static [Source],
    format: ResultFormat,
    /// How many tests must pass or fail. Several suites skip tests, and still succeed, if a server does not start.
    tests_min: usize,
}

const CLIENTS: &[Client] = &[
    Client {
        name: "redis-py",
        packages: Packages::Python("redis-py"),
        languages: &[Language::Python],
        sources: &[Source::Pypi("redis==8.2.1")],
        format: results::PLAIN,
        tests_min: 1070,
    },
    Client {
        name: "redisvl",
        packages: Packages::Python("frameworks"),
        languages: &[Language::Python],
        sources: &[Source::Pypi("redisvl==0.30.0")],
        format: results::PLAIN,
        tests_min: 592,
    },
    Client {
        name: "redis-om",
        packages: Packages::Python("frameworks"),
        languages: &[Language::Python],
        sources: &[Source::Pypi("redis-om==1.2.0")],
        format: results::PLAIN,
        tests_min: 282,
    },
    Client {
        name: "langgraph",
        packages: Packages::Python("frameworks"),
        languages: &[Language::Python],
        sources: &[],
        format: results::PLAIN,
        tests_min: 66,
    },
    Client {
        name: "go-redis",
        packages: Packages::GoTests("github.com/redis/go-redis/v9@v9.24.1"),
        languages: &[Language::Python],
        sources: &[],
        format: results::PLAIN,
        tests_min: 399,
    },
    Client {
        name: "phpredis",
        packages: Packages::Debian("php-cli php-igbinary php-redis"),
        languages: &[],
        sources: &[Source::debian("bookworm", "php-redis", "5.3.7+4.3.0")],
        format: results::PHPREDIS,
        tests_min: 347,
    },
    Client {
        name: "redis-rb",
        packages: Packages::Debian("ruby ruby-connection-pool ruby-minitest ruby-mocha"),
        languages: &[],
        sources: &[
            Source::debian("trixie", "ruby-redis", "5.3.0"),
            Source::debian("trixie", "ruby-redis-client", "0.22.2"),
            Source::debian("trixie", "ruby-redis-cluster-client", "0.10.0"),
        ],
        format: results::MINITEST,
        tests_min: 1278,
    },
    Client {
        name: "perl-redis",
        packages: Packages::Debian(
            "libio-socket-timeout-perl libio-string-perl libparallel-forkmanager-perl libtest-deep-perl \
             libtest-fatal-perl libtest-sharedfork-perl libtest-tcp-perl libtry-tiny-perl",
        ),
        languages: &[],
        sources: &[Source::debian("bookworm", "libredis-perl", "2.000")],
        format: results::TAP,
        tests_min: 283,
    },
    Client {
        name: "redigo",
        packages: Packages::Debian(
            "golang-github-mna-redisc-dev golang-github-stretchr-testify-dev golang-go",
        ),
        languages: &[],
        sources: &[Source::debian(
            "trixie",
            "golang-github-gomodule-redigo",
            "1.9.2",
        )],
        format: results::GO,
        tests_min: 157,
    },
    // The programs of docs/operations/failover-clients.md: 16 in each of five scenarios, 15 on a frozen host, one with a
    // password, and 44 counts.
    Client {
        name: "failover",
        packages: Packages::Debian(
            "haproxy libredis-perl php-cli php-redis ruby ruby-connection-pool",
        ),
        languages: &[
            Language::Go,
            Language::Java,
            Language::Node,
            Language::Python,
        ],
        sources: &[
            Source::debian("trixie", "php-nrk-predis", "2.4.0"),
            Source::debian("trixie", "ruby-redis", "5.3.0"),
            Source::debian("trixie", "ruby-redis-client", "0.22.2"),
        ],
        format: results::TAP,
        tests_min: 140,
    },
    // Celery, RQ and BullMQ, each with three kinds of fault.
    Client {
        name: "workers",
        packages: Packages::None,
        languages: &[Language::Node],
        sources: &[],
        format: results::TAP,
        tests_min: 9,
    },
];

/// The names of the clients, for the command line.
pub(crate) fn names() -> Vec<&'static str> {
    CLIENTS.iter().map(|client| client.name).collect()
}

/// What the suites with Debian's packages need, and this machine does not have.
pub(crate) fn missing_for_debian() -> Option<&'static str> {
    // The expected results hold for the interpreters and libraries of this release.
    let release = fs::read_to_string("/etc/debian_version").unwrap_or_default();
    if !release.starts_with("12.") {
        return Some("this system is not Debian 12");
    }
    missing_for_namespaces()
}

/// What every suite needs, if this machine does not have it.
pub(crate) fn missing_for_namespaces() -> Option<&'static str> {
    let attempt = output_of(program("unshare", NAMESPACES).arg("true"));
    attempt.is_err().then_some("no right to create namespaces")
}

/// Runs the suites of the clients in `chosen`, or of all clients if it is empty.
pub(crate) fn run(workspace: &Workspace, chosen: &[String]) -> Result<()> {
    if let Some(missing) = missing_for_namespaces() {
        bail!("the client suites need root: {missing}");
    }
    let server = server(workspace)?;
    let redis = setup::folder(workspace).join("redis88");
    redis::install_oracle(&redis).context("Redis 8.8, for redis-cli")?;
    println!("testing {}", server.display());

    let is_chosen =
        |client: &&Client| chosen.is_empty() || chosen.iter().any(|name| name == client.name);
    let mut failed = Vec::new();
    for client in CLIENTS.iter().filter(is_chosen) {
        if let Err(error) = test(workspace, client, &server) {
            println!("{}: {error:#}", client.name);
            failed.push(client.name);
        }
    }

    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// The server under test: the program named by `DOVETAIL_SERVER`, or else that of the optimized build.
fn server(workspace: &Workspace) -> Result<PathBuf> {
    let built = || workspace.target.join("ci/dovetail-server");
    let path = env::var_os("DOVETAIL_SERVER").map_or_else(built, PathBuf::from);
    path.canonicalize().with_context(|| {
        format!(
            "there is no {}: set DOVETAIL_SERVER, or run `cargo x test --only client-suites`, which builds the server",
            path.display()
        )
    })
}

/// Runs the suite of one client, and fails unless its results are the expected ones.
fn test(workspace: &Workspace, client: &Client, server: &Path) -> Result<()> {
    let list = workspace.read(&format!("{SCRIPTS}/{}.txt", client.name))?;
    let expected = results::expected_failures(&list)?;

    // The tests create Unix sockets here. A path in the target folder can be too long for them.
    let scratch = tempfile::TempDir::with_prefix("dovetail-client-suite-")?;
    let logs = workspace.target.join("x/client-suites").join(client.name);
    prepare(workspace, client, server, scratch.path())?;
    let output = run_script(workspace, client, scratch.path(), &logs)?;

    let results = Results::parse(&output, &client.format)?;
    let problems = results.problems(&expected, client.tests_min);
    println!("test result: {}: {results}", client.name);
    ensure!(
        problems.is_empty(),
        "unexpected results; the logs are in {}\n    {}",
        logs.display(),
        problems.join("\n    ")
    );
    Ok(())
}

/// Installs what is missing, and fills `scratch` with the sources and with a folder `bin` for `PATH`.
fn prepare(workspace: &Workspace, client: &Client, server: &Path, scratch: &Path) -> Result<()> {
    require("ip", "iproute2")?;
    client.packages.install(workspace, client.name)?;

    let installed = setup::folder(workspace);
    let bin = scratch.join("bin");
    fs::create_dir(&bin)?;
    symlink(server, bin.join("redis-server"))?;
    let cli = installed.join("redis88/bin/redis-cli");
    symlink(cli, bin.join("redis-cli"))?;
    for language in client.languages {
        language.link_into(&bin)?;
    }

    for source in client.sources {
        source.unpack(&installed.join("sources"), scratch)?;
    }
    Ok(())
}

/// Runs a client's script and returns its output, which is also kept in `logs`.
fn run_script(
    workspace: &Workspace,
    client: &Client,
    scratch: &Path,
    logs: &Path,
) -> Result<String> {
    start_afresh(logs)?;
    let log = logs.join("output.log");
    let out = File::create(&log)?;

    let path = format!("{}/bin:/usr/bin:/usr/sbin", scratch.display());
    let script = format!("{SCRIPTS}/{}.sh", client.name);
    let mut bash = program("unshare", NAMESPACES);
    bash.arg("bash").arg(workspace.root.join(&script));
    bash.current_dir(scratch).env("PATH", path);
    bash.env("TMPDIR", scratch).env("LOGS", logs);
    bash.env("INSTALLED", setup::folder(workspace));
    bash.stdin(Stdio::null());

    let status = bash.stderr(out.try_clone()?).stdout(out).status()?;
    ensure!(
        status.success(),
        "{script} failed ({status}); see {}",
        log.display()
    );
    Ok(String::from_utf8_lossy(&fs::read(log)?).into_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::{CLIENTS, SCRIPTS, results};
    use crate::suites::table::SUITES;

    #[test]
    fn some_suite_runs_each_client() {
        let lines = SUITES.iter().flat_map(|suite| suite.lines);
        let lists = lines.filter_map(|(_, line)| line.strip_prefix("client-suites "));
        let named: Vec<&str> = lists.flat_map(str::split_whitespace).collect();
        for client in CLIENTS {
            assert!(named.contains(&client.name), "{}", client.name);
        }
    }

    #[test]
    fn each_client_has_a_script_and_a_valid_list() {
        let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
        for client in CLIENTS {
            let file = xtask.with_file_name(SCRIPTS).join(client.name);
            assert!(file.with_extension("sh").is_file(), "{}", client.name);
            let list = fs::read_to_string(file.with_extension("txt")).unwrap();
            results::expected_failures(&list).unwrap();
        }
    }
}
