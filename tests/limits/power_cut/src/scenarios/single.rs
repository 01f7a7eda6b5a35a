//! One server, with AOF rewrites, a `kill -9` and a clean stop. Each reply promises that its write is durable.

use anyhow::Result;
use dovetail_testkit::process::ReservedPort;

use super::{Scenario, WRITES};
use crate::lists::{self, Writers};
use crate::machine::Machine;
use crate::promises::{LIVE, Promised, Promises};
use crate::server::{CommandLine, Server};

pub(crate) struct Single {
    pub(super) port: ReservedPort,
}

impl Scenario for Single {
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
        write_across_rewrite(&server, &mut writers, promises)?;
        server.start_rewrite()?;
        write(&mut writers, promises)?;
        writers.leave_writes_in_flight()?;
        drop(server);

        let server = command.start(&machines[0], &self.port)?;
        let mut writers = Writers::connect(&server)?;
        write_across_rewrite(&server, &mut writers, promises)?;
        writers.leave_writes_in_flight()?;
        server.stop()?;
        promises.aim_cut();
        Ok(())
    }

    fn verify(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promised: &Promised,
    ) -> Result<()> {
        let server = command.start(&machines[0], &self.port)?;
        lists::check(&server, promised[LIVE])
    }
}

/// A few writes, each of which its reply promises.
pub(super) fn write(writers: &mut Writers, promises: &mut Promises) -> Result<()> {
    writers.write(WRITES, |list, length| promises.confirm(list, length))
}

/// Writes before, during and after an AOF rewrite.
pub(super) fn write_across_rewrite(
    server: &Server,
    writers: &mut Writers,
    promises: &mut Promises,
) -> Result<()> {
    write(writers, promises)?;
    server.start_rewrite()?;
    write(writers, promises)?;
    server.await_rewrite()?;
    write(writers, promises)?;
    promises.aim_cut();
    Ok(())
}
