//! The parameters of a deployment, apart from those that make a system: replicas, their network, and the first files.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_testkit::process::TempDir;

use super::ack::ACK;
use crate::parameters::{Millis, Parameter, Role};
use crate::plugins::LOG;
use crate::round::Trial;

pub(crate) const REPLICAS: Parameter<Option<usize>> = Parameter::new(
    "replicas",
    "",
    "replicas of each primary; `ack` or `delay` alone gives it two",
)
.within(0.0, 100.0)
.with_role(Role::Data);

pub(crate) const DELAY: Parameter<Option<Millis>> = Parameter::new(
    "delay",
    "",
    "one-way network delay between servers, and to the emulated broker, in milliseconds",
)
.within(0.0, 200.0)
.with_role(Role::Data);

pub(crate) const BROKER: Parameter<Option<&str>> = Parameter::new(
    "broker",
    "",
    "a nats:// or kafka:// URL for ack=log, instead of the emulated broker; the server needs that feature",
)
.checked_by(without_login)
.only_with(ACK, &[LOG])
.with_role(Role::Setting);

pub(crate) const RDB: Parameter<Option<&str>> =
    Parameter::new("rdb", "", "an RDB file that each server loads at its start")
        .with_role(Role::Data);

pub(crate) const NULL: Parameter<bool> = Parameter::switch(
    "null",
    "also measure the null responder, a server that stores nothing",
);

/// What a deployment has besides its system.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    pub(crate) replicas: Option<usize>,
    /// With a delay, even one of 0, the servers reach each other through proxies.
    pub(crate) delay: Option<Duration>,
    pub(crate) broker: Option<String>,
    pub(crate) files: Files,
}

/// What the primary loads at its start.
#[derive(Debug, Default)]
pub(crate) enum Files {
    #[default]
    None,
    /// A copy of this file.
    Rdb(PathBuf),
    /// A directory that a server of the same system has written.
    Folder(TempDir),
}

impl Setup {
    pub(crate) fn of(trial: Trial<'_>) -> Self {
        Self {
            replicas: trial.get(REPLICAS),
            delay: trial.get(DELAY),
            broker: trial.get(BROKER).map(str::to_owned),
            files: trial
                .get(RDB)
                .map_or(Files::None, |path| Files::Rdb(path.into())),
        }
    }
}

fn without_login(url: &str) -> Result<String> {
    ensure!(
        !["@", "password", "secret", ".pem="]
            .iter()
            .any(|part| url.contains(part)),
        "the report would show the login in broker=: use a test broker that needs none"
    );
    Ok(url.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_of_a_broker_is_refused_without_being_quoted() {
        for url in ["nats://me:sesame@log", "kafka://log?sasl.password=sesame"] {
            let error = without_login(url).unwrap_err();
            assert!(!error.to_string().contains("sesame"));
        }
        without_login("nats://log:4222").unwrap();
    }
}
