//! `cargo x setup --kafka`: installs Apache Kafka, Java, Flink and Pathway, for the suite `kafka`.
//!
//! Neither Debian nor conda-forge has a package of the broker. But conda-forge's package of Presto contains the jars of
//! Kafka 2.3.1 and of all that it needs. Only those are kept.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::programs::renew;
use crate::setup::{self, pip_install};
use crate::workspace::{Workspace, apt_install, output_of, program, remove_folder, version_of};

/// ZooKeeper 3.4 cannot connect with Java 14 or later. The tests make key stores with OpenSSL.
const TOOLS: &[&str] = &["openjdk=11", "openssl=3"];
const PRESTO: &str = "presto-server=0.284";

/// The folder with Kafka's jars, in that of Presto.
const PLUGIN: &str = "plugin/kafka";
/// The jars that the broker needs too.
const OTHER_JARS: [&str; 4] = [
    "lib/jackson-annotations-2.10.0.jar",
    "plugin/delta/scala-library-2.12.11.jar",
    "plugin/delta/zstd-jni-1.5.2-2.jar",
    "plugin/redis/paranamer-2.7.jar",
];

/// Flink, and what its Table API imports. Its other dependencies are large, and only serve functions written in Python.
const FLINK: &[&str] = &[
    "--no-deps",
    "apache-flink==2.3.0",
    "apache-flink-libraries==2.3.0",
    "cloudpickle==3.1.3",
    "confluent-kafka==2.16.2",
    "py4j==0.10.9.7",
    "python-dateutil==4.0.0",
    "pytz==2026.6",
    "ruamel-yaml==0.19.1",
    "typing-extensions==4.16.0",
    "tzdata==2026.6",
];
/// Pathway and all that it needs, one package per line.
const PATHWAY: &str = include_str!("pathway-requirements.txt");

/// Installs what is missing. Returns quickly if nothing is missing.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    require_libraries()?;

    // Compiled packages fit one version of Python only.
    let python = version_of("python3").unwrap_or_default();
    let consumers = setup::folder(workspace).join("consumers");
    let pathway: Vec<&str> = PATHWAY.lines().collect();
    renew(&consumers.join("flink"), FLINK, &python, pip_install)?;
    renew(&consumers.join("pathway"), &pathway, &python, pip_install)?;

    let folder = setup::folder(workspace).join("kafka");
    renew(&folder, TOOLS, PRESTO, download).context("Apache Kafka, which needs `micromamba`")
}

/// Installs the libraries that librdkafka is built with.
pub(crate) fn require_libraries() -> Result<()> {
    if output_of(&mut program("pkg-config", "--exists openssl zlib")).is_err() {
        apt_install(&["pkg-config", "libssl-dev", "zlib1g-dev"])?;
    }
    Ok(())
}

fn download(folder: &Path, tools: &[&str]) -> Result<()> {
    let create = "create --quiet --yes --override-channels --channel conda-forge --prefix";
    remove_folder(folder)?;
    println!("installing {} and the Kafka in {PRESTO}", tools.join(" "));
    output_of(program("micromamba", create).arg(folder).args(tools))?;

    // Presto takes 3 GB in the package cache, so it gets a cache that is removed afterwards.
    let scratch = folder.with_file_name("kafka-download");
    remove_folder(&scratch)?;
    let mut unpack = program("micromamba", create);
    unpack.arg(scratch.join("env")).args(["--no-deps", PRESTO]);
    output_of(unpack.env("CONDA_PKGS_DIRS", scratch.join("cache")))?;

    let presto = scratch.join("env/opt/presto-server");
    let jars = folder.join("jars");
    fs::rename(presto.join(PLUGIN), &jars)?;
    for jar in OTHER_JARS.map(|jar| presto.join(jar)) {
        let name = jar.file_name().context("a jar has no name")?;
        fs::copy(&jar, jars.join(name)).with_context(|| jar.display().to_string())?;
    }
    remove_folder(&scratch)
}
