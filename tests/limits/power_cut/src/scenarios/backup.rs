//! Hot backups of a busy server. When `HOTBACKUP` replies, the backup is on disk, with each write that was confirmed before it.

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::process::ReservedPort;

use super::Scenario;
use super::single::{write, write_across_rewrite};
use crate::lists::{self, Writers};
use crate::machine::Machine;
use crate::promises::{Promised, Promises};
use crate::server::{CommandLine, Server};

pub(crate) struct Backup {
    port: ReservedPort,
}

impl Scenario for Backup {
    const ROUNDS: usize = 1;

    fn new(_: &CommandLine) -> Result<Self> {
        Ok(Self {
            port: ReservedPort::new()?,
        })
    }

    fn run(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promises: &mut Promises,
    ) -> Result<()> {
        let server = command.start(&machines[0], &self.port)?;
        let mut writers = Writers::connect(&server)?;
        write(&mut writers, promises)?;
        promises.spare_the_past();

        // Later writes would flush the journal of the file system, and so hide a missing fsync of the backup.
        back_up(&server, "idle", &mut writers, promises, |_, _| Ok(()))?;
        write_across_rewrite(&server, &mut writers, promises)?;
        back_up(&server, "busy", &mut writers, promises, write)?;
        write_across_rewrite(&server, &mut writers, promises)
    }

    /// The server starts first, because it shares files with the backups. A start from a backup verifies its checksums.
    fn verify(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promised: &Promised,
    ) -> Result<()> {
        for (folder, lengths) in promised {
            let server = command.start_in(&machines[0], folder, &self.port);
            let checked = server.and_then(|server| lists::check(&server, *lengths));
            checked.with_context(|| format!("in the folder /{folder}"))?;
        }
        Ok(())
    }
}

fn back_up(
    server: &Server,
    name: &str,
    writers: &mut Writers,
    promises: &mut Promises,
    meanwhile: fn(&mut Writers, &mut Promises) -> Result<()>,
) -> Result<()> {
    let confirmed = writers.lengths();
    let mut operator = server.client()?;
    operator.send(&["HOTBACKUP", name])?;
    meanwhile(writers, promises)?;

    let reply = operator.read()?;
    ensure!(!reply.is_error(), "HOTBACKUP: {reply}");
    promises.confirm_all(&format!("backups/{name}"), confirmed);
    promises.aim_cut();
    Ok(())
}
