//! A replica loses power during and after full resyncs, while its primary stays up.
//!
//! `WAITAOF` promises that writes are on the replica's disk. After a cut, the replica must have them without its primary. It must
//! then catch up, which shows whether the replication offset in its files belongs to their data.

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::process::ReservedPort;
use dovetail_testkit::until;

use super::{Scenario, WRITES};
use crate::lists::{self, Writers};
use crate::machine::{FileSystem, Machine, Volume};
use crate::promises::{LIVE, Promised, Promises};
use crate::server::{CommandLine, Server};

pub(crate) struct Replica {
    primary: Server,
    primary_port: ReservedPort,
    _primary_machine: Machine,
    port: ReservedPort,
}

impl Scenario for Replica {
    fn new(command: &CommandLine) -> Result<Self> {
        let volume = Volume {
            file_system: FileSystem::Ext4,
            sector_bytes: 4096,
        };
        let machine = Machine::boot(volume, &volume.format()?)?;
        let primary_port = ReservedPort::new()?;
        let command = command.with("--appendonly no --repl-diskless-sync-delay 0");
        Ok(Self {
            primary: command.start(&machine, &primary_port)?,
            primary_port,
            _primary_machine: machine,
            port: ReservedPort::new()?,
        })
    }

    /// The first resync of a series finds an empty replica. All others replace data that were promised.
    fn run(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promises: &mut Promises,
    ) -> Result<()> {
        let command = command.with(&format!(
            "--replicaof 127.0.0.1 {}",
            self.primary_port.number()
        ));
        let mut writers = Writers::connect(&self.primary)?;
        for _ in 0..2 {
            self.outrun_backlog(&mut writers)?;
            let resyncs = self.primary.info()?.number("sync_full")?;
            let _replica = command.start(&machines[0], &self.port)?;
            for _ in 0..3 {
                writers.write(WRITES, |_, _| ())?;
                self.await_fsync_of_replica()?;
                promises.confirm_all(LIVE, writers.lengths());
                promises.aim_cut();
            }
            ensure!(
                self.primary.info()?.number("sync_full")? > resyncs,
                "there was no full resync"
            );
        }
        Ok(())
    }

    fn verify(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promised: &Promised,
    ) -> Result<()> {
        let nobody = ReservedPort::new()?;
        let command = command.with(&format!("--replicaof 127.0.0.1 {}", nobody.number()));
        let replica = command.start(&machines[0], &self.port)?;
        // Before its first resync is on the disk, a replica has promised nothing, and refuses reads.
        let refuses_reads = replica
            .client()?
            .say("DBSIZE")?
            .text()
            .starts_with("LOADING");
        if !refuses_reads || promised[LIVE].iter().any(|length| *length > 0) {
            lists::check(&replica, promised[LIVE])?;
        }

        replica.ask(&format!(
            "REPLICAOF 127.0.0.1 {}",
            self.primary_port.number()
        ))?;
        let all = lists::lengths_on(&self.primary)?;
        let offset = self.primary.info()?.number("master_repl_offset")?;
        let caught_up = until("the replica catches up", || {
            let info = replica.info()?;
            let is_linked = info.text("master_link_status")? == "up";
            Ok((is_linked && info.number("slave_repl_offset")? >= offset).then_some(()))
        });
        caught_up.with_context(|| replica.end_of_log())?;
        lists::check(&replica, all).context("after the replica has caught up")
    }
}

impl Replica {
    /// Writes until the backlog has nothing that a replica has received so far.
    fn outrun_backlog(&self, writers: &mut Writers) -> Result<()> {
        let primary = &self.primary;
        let offset = primary.info()?.number("master_repl_offset")?;
        primary.ask("CONFIG SET repl-backlog-size 16kb")?;
        until("the backlog drops its start", || {
            writers.write(1, |_, _| ())?;
            primary.ask(&format!("SET filler {}", "x".repeat(16 << 10)))?;
            let is_dropped = primary.info()?.number("repl_backlog_first_byte_offset")? > offset + 1;
            Ok((is_dropped || primary.info()?.number("repl_backlog_active")? == 0).then_some(()))
        })?;
        primary.ask("CONFIG SET repl-backlog-size 10mb").map(drop)
    }

    /// Waits until all writes so far are on the replica's disk.
    fn await_fsync_of_replica(&self) -> Result<()> {
        // `WAITAOF` waits for the last write of its own connection.
        let mut client = self.primary.client()?;
        client.expect("SET probe 1", "+OK\r\n")?;
        client.expect("WAITAOF 0 1 0", "*2\r\n:0\r\n:1\r\n")
    }
}
