//! `cargo x setup --clients`: installs the libraries for Java and Go that the suite `failover` runs.
//!
//! The suite has no network, and compiles its programs itself, because it takes most of them from the guide.

use std::path::Path;

use anyhow::{Context, Result};

use super::SCRIPTS;
use crate::install::kafka::maven_install;
use crate::install::programs::renew;
use crate::install::setup;
use crate::workspace::{Workspace, output_of, program, require};

/// Each library for Java gets a folder of its own, because they need different versions of Netty and SLF4J.
const JAVA: &[(&str, &[&str])] = &[
    ("spring-boot", SPRING_BOOT),
    ("spring-session", SPRING_SESSION),
    ("redisson", &["org.redisson:redisson:4.9.0"]),
    ("jedis", &["redis.clients:jedis:8.0.2"]),
];
const SPRING_BOOT: &[&str] = &[
    "org.springframework.boot:spring-boot-starter-data-redis:4.2.1",
    "org.apache.commons:commons-pool2:2.13.1",
];
/// With these, Spring Boot also starts a web server, so the programs that need no sessions do without them.
const SPRING_SESSION: &[&str] = &[
    "org.springframework.boot:spring-boot-starter-data-redis:4.2.1",
    "org.springframework.boot:spring-boot-starter-session-data-redis:4.2.1",
    "org.springframework.boot:spring-boot-starter-webmvc:4.2.1",
    "org.springframework.integration:spring-integration-redis:7.2.1",
    "com.bucket4j:bucket4j_jdk17-lettuce:8.19.0",
    "org.apache.commons:commons-pool2:2.13.1",
];

/// The packages that the programs import. `failover/go.mod` has their versions.
const GO_PACKAGES: &str = "github.com/FZambia/sentinel github.com/gomodule/redigo/redis \
    github.com/redis/go-redis/v9 github.com/redis/rueidis";

/// Installs what is missing. Returns quickly if nothing is.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    let folder = setup::folder(workspace).join("failover");

    require("javac", "default-jdk-headless")?;
    for (name, artifacts) in JAVA {
        renew(&folder.join(name), artifacts, "", maven_install).context(*name)?;
    }

    build_go_packages(workspace, &folder).context("the libraries for Go")
}

/// Downloads and compiles the packages, into the caches that `failover.sh` uses.
fn build_go_packages(workspace: &Workspace, folder: &Path) -> Result<()> {
    let mut go = program("env", "CGO_ENABLED=0 GOTOOLCHAIN=local go");
    go.args(["build", "-modcacherw"]);
    go.args(GO_PACKAGES.split_whitespace());
    go.env("GOMODCACHE", folder.join("go-modules"));
    go.env("GOCACHE", folder.join("go-cache"));
    go.current_dir(workspace.root.join(SCRIPTS).join("failover"));
    output_of(&mut go).map(drop)
}
