//! The device fails one write of the AOF, and the server is killed before a rewrite has replaced that file.
//!
//! The page cache still has the lost bytes. A server that loads them from there and appends behind them leaves a hole in its
//! AOF, which shows only after the cut.

use anyhow::{Result, ensure};
use dovetail_testkit::until;

use super::Scenario;
use super::single::{Single, write};
use crate::lists::Writers;
use crate::machine::Machine;
use crate::promises::{Promised, Promises};
use crate::server::CommandLine;

const UNLUCKY: &[u8] = b"UNLUCKY";
/// The value must fill whole pages, because the next append writes the last page again.
const REPEATS: usize = 2000;

pub(crate) struct FailedWrite(Single);

impl Scenario for FailedWrite {
    const ROUNDS: usize = 1;

    fn new(command: &CommandLine) -> Result<Self> {
        Single::new(command).map(Self)
    }

    fn run(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promises: &mut Promises,
    ) -> Result<()> {
        let (machine, port) = (&machines[0], &self.0.port);
        let with_slow_rewrites = command.with("--rdb-key-save-delay 1000000");
        let server = with_slow_rewrites.start(machine, port)?;
        write(&mut Writers::connect(&server)?, promises)?;

        machine.file.fail_write_of(UNLUCKY);
        // Dovetail replies with an error, and Redis exits.
        let _ignored = server
            .client()?
            .call(&[b"SET", &b"note"[..], &UNLUCKY.repeat(REPEATS)]);
        ensure!(
            !machine.file.is_failure_pending(),
            "the write has not reached the device"
        );
        drop(server);

        let server = command.start(machine, port)?;
        until("a write after the restart", || {
            Ok(server.ask("SET probe 1").ok())
        })?;
        promises.spare_the_past();
        let mut writers = Writers::connect(&server)?;
        write(&mut writers, promises)?;
        promises.aim_cut();
        write(&mut writers, promises)?;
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
        self.0.verify(command, machines, promised)
    }
}
