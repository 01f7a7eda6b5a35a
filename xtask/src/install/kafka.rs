//! Installs Apache Kafka from Maven Central: the broker for every run of CI, and with `cargo x setup --kafka` also its
//! tools, Flink and Pathway, for the suite `kafka`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::install::programs::renew;
use crate::install::setup::{self, pip_install, pip_install_for_old_python, start_afresh};
use crate::workspace::{Workspace, apt_install, output_of, program, require, version_of};

/// Kafka brings no implementation of its logging interface, and the tests read its log.
const LOGGER: &str = "org.slf4j:slf4j-simple:1.7.36";
const BROKER: &[&str] = &["org.apache.kafka:kafka_2.13:4.4.0", LOGGER];
/// The tools that change ACLs. They depend on all of Kafka Connect, so only the long suite gets them.
const TOOLS: &[&str] = &["org.apache.kafka:kafka-tools:4.4.0", LOGGER];

/// Flink, and what its Table API imports. Its other dependencies are large, and only serve functions written in Python.
const FLINK: &[&str] = &[
    "python=3.13",
    "--no-deps",
    "apache-flink==2.4.0",
    "apache-flink-libraries==2.4.0",
    "cloudpickle==3.1.3",
    "confluent-kafka==2.17.0",
    "py4j==0.10.9.7",
    "python-dateutil==4.0.0",
    "pytz==2026.6",
    "ruamel-yaml==0.19.1",
    "typing-extensions==4.16.0",
    "tzdata==2026.6",
];
/// Pathway and all that it needs, one package per line.
const PATHWAY: &str = include_str!("pathway-requirements.txt");

/// Installs the broker in `folder`, and what it takes to run it and to compile its client.
pub(crate) fn install_broker(folder: &Path) -> Result<()> {
    require_libraries()?;
    require("java", "default-jre-headless")?;
    renew(folder, BROKER, "", maven_install)
}

/// Installs what only the suite `kafka` needs. Returns quickly if nothing is missing.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    // The tests make key stores with it.
    require("openssl", "openssl")?;

    // Compiled packages fit one version of Python only.
    let python = version_of("python3").unwrap_or_default();
    let consumers = setup::folder(workspace).join("consumers");
    let pathway: Vec<&str> = PATHWAY.lines().collect();
    renew(
        &consumers.join("flink"),
        FLINK,
        "",
        pip_install_for_old_python,
    )?;
    renew(&consumers.join("pathway"), &pathway, &python, pip_install)?;

    let tools = setup::folder(workspace).join("kafka-tools");
    renew(&tools, TOOLS, "", maven_install).context("the tools of Apache Kafka")
}

/// Installs the libraries that librdkafka is built with.
pub(crate) fn require_libraries() -> Result<()> {
    if output_of(&mut program("pkg-config", "--exists openssl zlib")).is_err() {
        apt_install(&["pkg-config", "libssl-dev", "zlib1g-dev"])?;
    }
    Ok(())
}

/// Replaces the folder by one whose `jars` has these artifacts, given as `GROUP:NAME:VERSION`, and all that they need.
pub(crate) fn maven_install(folder: &Path, artifacts: &[&str]) -> Result<()> {
    require("mvn", "maven")?;
    start_afresh(folder)?;
    println!("installing {}", artifacts.join(" "));

    let mut dependencies = String::new();
    for artifact in artifacts {
        let (group, rest) = artifact.split_once(':').context("no name")?;
        let (name, version) = rest.split_once(':').context("no version")?;
        dependencies += &format!(
            "<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version></dependency>"
        );
    }
    let project = format!(
        "<project><modelVersion>4.0.0</modelVersion>\
         <groupId>dovetail</groupId><artifactId>tests</artifactId><version>0</version>\
         <dependencies>{dependencies}</dependencies></project>"
    );
    fs::write(folder.join("pom.xml"), project)?;

    let copy = "--quiet --batch-mode dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=jars";
    output_of(program("mvn", copy).current_dir(folder)).map(drop)
}
