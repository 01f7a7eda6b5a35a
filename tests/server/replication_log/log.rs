//! The broker of a test: NATS JetStream or Kafka.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use dovetail_tests::nats::Cluster;
use dovetail_tests::process::TempDir;

use crate::kafka::{Broker, run};

/// Declares each test for both logs. `on_kafka` takes any broker. `on_own_kafka` starts one that it can kill or damage.
/// The tests take a [`Log`], or the type that stands before `=>`.
macro_rules! each_log {
    ($($on:ident: $($name:ident),+;)+) => {
        each_log! { Log => $($on: $($name),+;)+ }
    };
    ($log:ident => $($on:ident: $($name:ident),+;)+) => {$($(
        mod $name {
            #[test]
            fn on_jetstream() -> anyhow::Result<()> {
                super::$name(super::$log::on_jetstream()?)
            }

            #[test]
            fn $on() -> anyhow::Result<()> {
                super::$name(super::$log::$on()?)
            }
        }
    )+)+};
}
pub(crate) use each_log;

pub(crate) enum Log {
    JetStream(Cluster),
    Kafka(Broker),
}

/// A topic or a stream of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Changes,
    Snapshots,
    Requests,
}

impl Part {
    pub(crate) const ALL: [Self; 3] = [Self::Changes, Self::Snapshots, Self::Requests];
}

/// Where the servers of a test find their log.
pub(crate) trait Place {
    /// The value of `replication-log`.
    fn addresses(&self) -> String;

    /// The value of `replication-log-name`.
    fn name(&self) -> &str {
        "dovetail"
    }
}

impl Place for Cluster {
    fn addresses(&self) -> String {
        Self::addresses(self)
    }
}

impl Place for Log {
    fn addresses(&self) -> String {
        match self {
            Self::JetStream(cluster) => cluster.addresses(),
            Self::Kafka(broker) => broker.addresses(),
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::JetStream(cluster) => cluster.name(),
            Self::Kafka(broker) => &broker.name,
        }
    }
}

impl Log {
    pub(crate) fn on_jetstream() -> Result<Self> {
        Cluster::start(1).map(Self::JetStream)
    }

    pub(crate) fn on_kafka() -> Result<Self> {
        Broker::any().map(Self::Kafka)
    }

    pub(crate) fn on_own_kafka() -> Result<Self> {
        Broker::start().map(Self::Kafka)
    }

    /// Sends the broker a signal, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        match self {
            Self::JetStream(cluster) => cluster.signal(0, name),
            Self::Kafka(broker) => broker.process()?.signal(name),
        }
    }

    /// Kills the broker, unless it has ended, and starts it with its files.
    pub(crate) fn restart(&mut self) -> Result<()> {
        match self {
            Self::JetStream(cluster) => {
                cluster.kill(0);
                cluster.restart(0)
            }
            Self::Kafka(broker) => broker.restart(),
        }
    }

    /// The folder with all that the broker stores.
    fn data(&self) -> Result<PathBuf> {
        Ok(match self {
            Self::JetStream(cluster) => cluster.dir(0).join("jetstream"),
            Self::Kafka(broker) => broker.process()?.dir().join("data"),
        })
    }

    /// Copies the files of the broker, as a snapshot of its disk would.
    pub(crate) fn back_up(&self) -> Result<TempDir> {
        self.signal("STOP")?;
        let backup = copy_of(&self.data()?);
        self.signal("CONT")?;
        backup
    }

    /// Kills the broker, and starts it with the files of a backup.
    pub(crate) fn restore(&mut self, backup: &TempDir) -> Result<()> {
        match self {
            Self::JetStream(cluster) => cluster.kill(0),
            Self::Kafka(broker) => {
                broker.process()?.signal("KILL")?;
                broker.await_exit()?;
            }
        }

        let data = self.data()?;
        fs::remove_dir_all(&data)?;
        copy_folder(backup.path(), &data)?;
        self.restart()
    }

    pub(crate) fn delete(&self, part: Part) -> Result<()> {
        match (self, part) {
            (Self::JetStream(cluster), Part::Changes) => {
                jetstream(cluster, "$JS.API.STREAM.DELETE.dovetail", "")
            }
            (Self::JetStream(cluster), Part::Snapshots) => {
                jetstream(cluster, "$JS.API.STREAM.DELETE.OBJ_dovetail-snapshots", "")
            }
            // NATS does not store requests.
            (Self::JetStream(_), Part::Requests) => Ok(()),
            (Self::Kafka(broker), Part::Changes) => broker.delete_topic("changes"),
            (Self::Kafka(broker), Part::Snapshots) => broker.delete_topic("snapshots"),
            (Self::Kafka(broker), Part::Requests) => broker.delete_topic("requests"),
        }
    }

    pub(crate) fn delete_message(&self, sequence: u64) -> Result<()> {
        match self {
            Self::JetStream(cluster) => {
                let request = format!("{{\"seq\":{sequence}}}");
                jetstream(cluster, "$JS.API.STREAM.MSG.DELETE.dovetail", &request)
            }
            Self::Kafka(broker) => broker.hide_record("changes", sequence - 1),
        }
    }

    /// Deletes the first snapshot, as retention would.
    pub(crate) fn delete_first_snapshot(&self) -> Result<()> {
        match self {
            Self::JetStream(cluster) => {
                jetstream(cluster, "$JS.API.STREAM.PURGE.OBJ_dovetail-snapshots", "")
            }
            Self::Kafka(broker) => broker.delete_records_before("snapshots", 1),
        }
    }

    /// The room that all snapshots take. For Kafka, each piece counts as a full one.
    pub(crate) fn snapshot_bytes(&self) -> Result<u64> {
        const KAFKA_PIECE_BYTES: u64 = 512 << 10;
        match self {
            Self::JetStream(cluster) => {
                let subject = "$JS.API.STREAM.INFO.OBJ_dovetail-snapshots";
                let info = cluster.client()?.command(subject, "")?;
                let (_, rest) = info.split_once("\"bytes\":").context("no size")?;
                Ok(rest.split(',').next().unwrap_or_default().parse()?)
            }
            Self::Kafka(broker) => Ok(broker.count_records("snapshots")? * KAFKA_PIECE_BYTES),
        }
    }

    /// Writes as another program would, to `changes` or `snapshots`.
    pub(crate) fn write(&self, ending: &str, text: &str) -> Result<()> {
        match self {
            Self::JetStream(cluster) => jetstream(cluster, &format!("dovetail.{ending}"), text),
            Self::Kafka(broker) => broker.produce(ending, text),
        }
    }
}

pub(crate) fn copy_of(folder: &Path) -> Result<TempDir> {
    let copy = TempDir::new()?;
    copy_folder(folder, copy.path())?;
    Ok(copy)
}

pub(crate) fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    run(Command::new("cp").arg("-R").arg(from.join(".")).arg(to))
}

fn jetstream(cluster: &Cluster, subject: &str, payload: &str) -> Result<()> {
    cluster.client()?.command(subject, payload).map(drop)
}
