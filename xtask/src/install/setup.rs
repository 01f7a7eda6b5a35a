//! Installs the programs that the tests use: Redis 7.0 and 8.8, Valkey 9.1, Apache Kafka, redis-py, and packages for Node, all
//! into the target folder. NATS, Java and Maven come from the system's packages.
//!
//! If one cannot be installed, the run fails: without it, the tests would prove less.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::install::kafka;
use crate::install::redis;
use crate::workspace::{
    Workspace, apt_install, is_installed, output_of, program, remove_folder, require,
};

const REDIS_PY: &str = "8.2.1";

/// The packages for Node, with their versions: ioredis, and node-redis, whose package is called redis.
const NODE: &[(&str, &str)] = &[("ioredis", "6.2.0"), ("redis", "6.4.0")];

/// The folder of Redis and the client libraries: `redis/bin` and `redis88/bin` have the programs, PYTHONPATH contains
/// `python/`, and `node/` has the `node_modules`.
pub(crate) fn folder(workspace: &Workspace) -> PathBuf {
    workspace.target.join("clients")
}

/// Installs the missing programs. Returns quickly if none is missing.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    let folder = folder(workspace);
    redis::install(&folder.join("redis")).context("Redis 7.0, for files and replication")?;
    redis::install_oracle(&folder.join("redis88"))
        .context("Redis 8.8, which the tests compare with")?;
    redis::install_valkey(&folder.join("valkey91")).context("Valkey 9.1, for a migration")?;
    kafka::install_broker(&folder.join("kafka"))
        .context("Apache Kafka, for the replication log")?;
    require("nats-server", "nats-server").context("NATS, for the replication log")?;
    redis_py(&folder.join("python")).context("redis-py, which the client tests run")?;
    node(&folder.join("node")).context("packages for Node, which the client tests run")
}

fn redis_py(folder: &Path) -> Result<()> {
    if !folder.join(format!("redis-{REDIS_PY}.dist-info")).is_dir() {
        pip_install(folder, &[&format!("redis=={REDIS_PY}")])?;
    }
    let mut python = program("python3", "-c");
    python.arg("import redis; print(redis.__version__)");
    let printed = output_of(python.env("PYTHONPATH", folder))?;
    let version = printed.trim();
    ensure!(version == REDIS_PY, "python3 finds redis-py {version}");
    println!("redis-py {REDIS_PY}");
    Ok(())
}

/// Replaces the folder by one with these packages for Python.
pub(crate) fn pip_install(folder: &Path, packages: &[&str]) -> Result<()> {
    if output_of(Command::new("python3").args(["-m", "pip", "--version"])).is_err() {
        apt_install(&["python3", "python3-pip"])?;
    }
    start_afresh(folder)?;
    run_pip(Path::new("python3"), folder, packages)
}

/// Like [`pip_install`], for packages that have no build for a current Python. The list begins with an older one from
/// conda-forge, such as `python=3.13`, which goes into `interpreter` beside them.
pub(crate) fn pip_install_for_old_python(folder: &Path, list: &[&str]) -> Result<()> {
    let (python, packages) = list.split_first().context("no version of Python")?;
    start_afresh(folder)?;
    let interpreter = folder.join("interpreter");
    conda_install(&interpreter, python)?;
    run_pip(&interpreter.join("bin/python3"), folder, packages)
}

fn run_pip(python: &Path, folder: &Path, packages: &[&str]) -> Result<()> {
    println!("installing {}", packages.join(" "));
    let mut pip = program(python, "-m pip install --quiet --disable-pip-version-check");
    pip.args(["--no-cache-dir", "--root-user-action=ignore", "--target"]);
    output_of(pip.arg(folder).args(packages)).map(drop)
}

fn node(folder: &Path) -> Result<()> {
    let installed =
        |name: &str| version_in(&folder.join(format!("node_modules/{name}/package.json")));
    let is_there =
        |(name, version): &(&str, &str)| installed(name).is_some_and(|found| found == *version);
    if !NODE.iter().all(is_there) {
        let pinned = |(name, version): &(&str, &str)| format!("{name}@{version}");
        let packages: Vec<String> = NODE.iter().map(pinned).collect();
        npm_install(folder, &Vec::from_iter(packages.iter().map(String::as_str)))?;
    }
    for (name, version) in NODE {
        let found = installed(name).with_context(|| format!("npm has installed no {name}"))?;
        ensure!(found == *version, "npm has installed {name} {found}");
        let load = format!("require('{name}')");
        output_of(Command::new("node").current_dir(folder).args(["-e", &load]))?;
        println!("{name} {version} for Node");
    }
    Ok(())
}

/// Replaces the folder by one with these packages for Node. Options of npm may be among them.
pub(crate) fn npm_install(folder: &Path, packages: &[&str]) -> Result<()> {
    if !is_installed("node") || !is_installed("npm") {
        apt_install(&["nodejs", "npm"])?;
    }
    start_afresh(folder)?;
    println!("installing {}", packages.join(" "));
    let options =
        "install --silent --no-audit --no-fund --no-package-lock --ignore-scripts --prefix";
    output_of(program("npm", options).arg(folder).args(packages)).map(drop)
}

/// Replaces the folder by one with a package from conda-forge, such as `redis-server=7.0.*`.
pub(crate) fn conda_install(folder: &Path, package: &str) -> Result<()> {
    // micromamba refuses a folder that it has not made.
    remove_folder(folder)?;
    let options = "create --quiet --yes --override-channels --channel conda-forge --prefix";
    output_of(program("micromamba", options).arg(folder).arg(package)).map(drop)
}

/// Replaces the folder by one with a Rust toolchain from conda-forge. It leaves out the C compiler that these packages depend
/// on, so build scripts use the system's.
pub(crate) fn conda_install_rust(folder: &Path, packages: &[&str]) -> Result<()> {
    remove_folder(folder)?;
    println!("installing {}", packages.join(" "));
    let options =
        "create --quiet --yes --no-deps --override-channels --channel conda-forge --prefix";
    output_of(program("micromamba", options).arg(folder).args(packages)).map(drop)
}

fn version_in(package: &Path) -> Option<String> {
    let text = fs::read_to_string(package).ok()?;
    let json: serde_json::Value = serde_json::from_str(&text).ok()?;
    json["version"].as_str().map(str::to_string)
}

/// Empties the folder, so that no files of an older version remain.
pub(crate) fn start_afresh(folder: &Path) -> Result<()> {
    remove_folder(folder)?;
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::version_in;

    #[test]
    fn a_package_that_is_not_there_has_no_version() {
        assert_eq!(version_in("no/such/package.json".as_ref()), None);
    }
}
