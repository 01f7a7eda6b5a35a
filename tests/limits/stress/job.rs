//! The background jobs: how an operator starts each one, and sees that it is done.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::{Client, Info, Value};

use crate::data;
use crate::servers::{MAXMEMORY, Servers};
use crate::trouble::{Pace, Trouble};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    Snapshot,
    Rewrite,
    FullSync,
    Eviction,
    Defragmentation,
    SlotMigration,
    Indexing,
    /// What a server with tiering does in place of eviction.
    Spilling,
}

pub(crate) const JOBS: [(&str, Job); 8] = [
    ("snapshot", Job::Snapshot),
    ("rewrite", Job::Rewrite),
    ("full-sync", Job::FullSync),
    ("eviction", Job::Eviction),
    ("defragmentation", Job::Defragmentation),
    ("slot-migration", Job::SlotMigration),
    ("indexing", Job::Indexing),
    ("spilling", Job::Spilling),
];

impl Job {
    /// Whether it sends the dataset, and the writes meanwhile, to another server.
    pub(crate) fn has_receiver(self) -> bool {
        matches!(self, Self::FullSync | Self::SlotMigration)
    }

    /// Creates the work of the jobs that the server begins by itself, and holds them back until [`Self::start`].
    pub(crate) fn prepare(self, primary: &mut Client) -> Result<()> {
        let more_room = format!("CONFIG SET maxmemory {}", MAXMEMORY * 3 / 2);
        match self {
            Self::Eviction | Self::Spilling => {
                primary.run(&more_room)?;
                data::add_cache_entries(primary)
            }
            Self::Defragmentation => {
                primary.run(&format!("{more_room} activedefrag no"))?;
                data::add_cache_entries(primary)?;
                data::thin_out_cache_entries(primary)
            }
            Self::Snapshot
            | Self::Rewrite
            | Self::FullSync
            | Self::SlotMigration
            | Self::Indexing => Ok(()),
        }
    }

    pub(crate) fn start(self, servers: &Servers, trouble: Trouble) -> Result<RunningJob> {
        let mut primary = servers.primary.client()?;
        let before = primary.info_of("default")?;
        let mut tell_primary = |line: &str| primary.run(line).map(drop);

        match self {
            Self::Snapshot => tell_primary("BGSAVE SCHEDULE")?,
            Self::Rewrite => tell_primary("BGREWRITEAOF")?,
            Self::FullSync if trouble == Trouble::Replica(Pace::Slow) => {
                servers
                    .receiver()
                    .follow(servers.primary.public_address())?;
            }
            Self::FullSync => {
                let direct = (Ipv4Addr::LOCALHOST, servers.primary.port());
                servers.receiver().follow(direct.into())?;
            }
            Self::Eviction | Self::Spilling => {
                tell_primary(&format!("CONFIG SET maxmemory {MAXMEMORY}"))?
            }
            Self::Defragmentation => tell_primary(&format!(
                "CONFIG SET maxmemory {MAXMEMORY} activedefrag yes"
            ))?,
            Self::SlotMigration => {
                let target = servers.receiver().id()?;
                tell_primary(&format!(
                    "CLUSTER MIGRATESLOTS SLOTSRANGE 0 16383 NODE {target}"
                ))?;
            }
            Self::Indexing => tell_primary("FT.CREATE titles PREFIX 1 doc: SCHEMA title TEXT")?,
        }

        let client = if self == Self::FullSync {
            servers.receiver().client()?
        } else {
            primary
        };
        Ok(RunningJob {
            job: self,
            client,
            before,
            has_migrated: false,
        })
    }
}

pub(crate) struct RunningJob {
    job: Job,
    /// A connection to the server that knows when the job is done.
    client: Client,
    /// The state of the primary before the job.
    before: Info,
    /// The source cannot be asked again later, while it loads the data of its new primary.
    has_migrated: bool,
}

impl RunningJob {
    /// Whether the job has succeeded. Fails if the server has given it up.
    pub(crate) fn is_done(&mut self) -> Result<bool> {
        let info = self.client.info_of("default")?;
        let has_grown = |name| anyhow::Ok(info.number(name)? > self.before.number(name)?);

        Ok(match self.job {
            Job::Snapshot => {
                ensure!(
                    info.text("rdb_last_bgsave_status")? == "ok",
                    "the snapshot has failed"
                );
                has_grown("rdb_last_save_time")?
            }
            Job::Rewrite => {
                ensure!(
                    info.text("aof_last_bgrewrite_status")? == "ok",
                    "the rewrite has failed"
                );
                has_grown("aof_rewrites")? && info.number("aof_rewrite_in_progress")? == 0
            }
            Job::FullSync => info.text("master_link_status")? == "up",
            Job::Eviction | Job::Spilling => {
                // Each write can take the server a little above the limit again.
                let limit = MAXMEMORY + MAXMEMORY / 50;
                info.number("used_memory")? <= limit + info.number("mem_not_counted_for_evict")?
            }
            Job::Defragmentation => {
                has_grown("active_defrag_hits")? && info.number("active_defrag_running")? == 0
            }
            Job::SlotMigration if self.has_migrated => true,
            Job::SlotMigration => {
                let tasks = self.client.run("CLUSTER GETSLOTMIGRATIONS")?;
                let task = tasks.elements().first().context("no migration is known")?;
                match field(task, "state")?.text().as_str() {
                    "failed" | "cancelled" => {
                        bail!(
                            "the migration has failed: {}",
                            field(task, "message")?.text()
                        )
                    }
                    state => self.has_migrated = state == "success",
                }
                self.has_migrated
            }
            Job::Indexing => {
                let index = self.client.run("FT.INFO titles")?;
                field(&index, "indexing")?.integer() == Some(0)
            }
        })
    }
}

/// A field of a reply that alternates names and values.
fn field<'a>(map: &'a Value, name: &str) -> Result<&'a Value> {
    let mut fields = map.elements().as_chunks::<2>().0.iter();
    let field = fields.find(|field| field[0].text() == name);
    Ok(&field.with_context(|| format!("{map} has no field {name}"))?[1])
}
