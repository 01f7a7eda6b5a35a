//! `cargo x client-suites`: runs the test suites of client libraries for PHP, Ruby, Perl and Go against a server.
//!
//! Shape: each row of [`CLIENTS`] has a script and a list of expected failures in `tests/ecosystem/client_suites`. This module
//! installs what the script needs and runs it in namespaces of its own. `results` judges its output.
//! The row `failover` runs the programs of the guide for clients instead, and also needs `cargo x setup` and its `--clients`.
//! The row `workers` runs job workers through failovers, and needs `cargo x setup --programs`.

pub(crate) mod libraries;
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
use crate::workspace::{Workspace, apt_install, output_of, program};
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
    /// The packages of Debian 12 that the tests need, separated by spaces.
    packages: &'static str,
    sources: &'static [Source],
    format: ResultFormat,
    /// How many tests must pass or fail. Several suites skip tests, and still succeed, if a server does not start.
    tests_min: usize,
}

const CLIENTS: &[Client] = &[
    Client {
        name: "phpredis",
        packages: "php-cli php-igbinary php-redis",
        sources: &[Source::new("bookworm", "php-redis", "5.3.7+4.3.0")],
        format: results::PHPREDIS,
        tests_min: 347,
    },
    Client {
        name: "redis-rb",
        packages: "ruby ruby-connection-pool ruby-minitest ruby-mocha",
        sources: &[
            Source::new("trixie", "ruby-redis", "5.3.0"),
            Source::new("trixie", "ruby-redis-client", "0.22.2"),
            Source::new("trixie", "ruby-redis-cluster-client", "0.10.0"),
        ],
        format: results::MINITEST,
        tests_min: 1278,
    },
    Client {
        name: "perl-redis",
        packages: "libio-socket-timeout-perl libio-string-perl libparallel-forkmanager-perl libtest-deep-perl \
                   libtest-fatal-perl libtest-sharedfork-perl libtest-tcp-perl libtry-tiny-perl",
        sources: &[Source::new("bookworm", "libredis-perl", "2.000")],
        format: results::TAP,
        tests_min: 283,
    },
    Client {
        name: "redigo",
        packages: "golang-github-mna-redisc-dev golang-github-stretchr-testify-dev golang-go",
        sources: &[Source::new(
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
        packages: "haproxy libredis-perl nodejs php-cli php-redis python3 python3-async-timeout ruby \
                   ruby-connection-pool",
        sources: &[
            Source::new("trixie", "php-nrk-predis", "2.4.0"),
            Source::new("trixie", "ruby-redis", "5.3.0"),
            Source::new("trixie", "ruby-redis-client", "0.22.2"),
        ],
        format: results::TAP,
        tests_min: 140,
    },
    // Celery, RQ and BullMQ, each with three kinds of fault.
    Client {
        name: "workers",
        packages: "nodejs python3 python3-async-timeout",
        sources: &[],
        format: results::TAP,
        tests_min: 9,
    },
];

/// The names of the clients, for the command line.
pub(crate) fn names() -> Vec<&'static str> {
    CLIENTS.iter().map(|client| client.name).collect()
}

/// What the suites need and this machine does not have.
pub(crate) fn missing() -> Option<&'static str> {
    // The expected results hold for the interpreters and libraries of this release.
    let release = fs::read_to_string("/etc/debian_version").unwrap_or_default();
    if !release.starts_with("12.") {
        return Some("this system is not Debian 12");
    }

    let attempt = output_of(program("unshare", NAMESPACES).arg("true"));
    attempt.is_err().then_some("no right to create namespaces")
}

/// Runs the suites of the clients in `chosen`, or of all clients if it is empty.
pub(crate) fn run(workspace: &Workspace, chosen: &[String]) -> Result<()> {
    if let Some(missing) = missing() {
        bail!("the client suites need root on Debian 12: {missing}");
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
    let mut packages = vec!["iproute2"];
    packages.extend(client.packages.split(' '));
    let states = output_of(program("dpkg-query", "-Wf ${db:Status-Status}\\n").args(&packages));
    if !states.is_ok_and(|states| states.lines().all(|state| state == "installed")) {
        apt_install(&packages)?;
    }

    let installed = setup::folder(workspace);
    let bin = scratch.join("bin");
    fs::create_dir(&bin)?;
    symlink(server, bin.join("redis-server"))?;
    let cli = installed.join("redis88/bin/redis-cli");
    symlink(cli, bin.join("redis-cli"))?;

    for source in client.sources {
        source.unpack(&installed.join("debian-sources"), scratch)?;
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

    // The interpreters must be Debian's, because only they find Debian's libraries.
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
