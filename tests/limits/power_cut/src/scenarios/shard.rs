//! All three members of a shard lose power at the same moment, also while they found the shard or replace a killed primary.
//!
//! They must then elect a primary by themselves, which takes writes and has each write that any primary had confirmed.

use anyhow::{Context as _, Result, anyhow};
use dovetail_testkit::process::ReservedPort;
use dovetail_testkit::until;

use super::Scenario;
use super::single::write;
use crate::lists::{Contents, Writers};
use crate::machine::Machine;
use crate::promises::{LIVE, Promised, Promises};
use crate::server::{CommandLine, Server};

pub(crate) struct Shard {
    ports: Vec<ReservedPort>,
}

impl Scenario for Shard {
    const MACHINES: usize = 3;

    fn new(_: &CommandLine) -> Result<Self> {
        let ports = (0..Self::MACHINES).map(|_| ReservedPort::new());
        Ok(Self {
            ports: ports.collect::<Result<_>>()?,
        })
    }

    fn run(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promises: &mut Promises,
    ) -> Result<()> {
        let mut members = self.start_all(command, machines)?;
        write_on_primary(&members, promises)?;
        for member in &members {
            // A member refuses while it loads a snapshot.
            until("the start of a rewrite", || Ok(member.start_rewrite().ok()))?;
        }
        write_on_primary(&members, promises)?;
        members.iter().try_for_each(Server::await_rewrite)?;

        // Without the votes of both others, the shard could not do without its primary.
        for member in &members {
            let has_vote = || Ok((member.info()?.number("quorum_has_vote")? == 1).then_some(()));
            until("each member has a vote", has_vote).with_context(|| logs(&members))?;
        }
        let killed = write_on_primary(&members, promises)?;
        promises.aim_cut();
        drop(members.remove(killed));
        write_on_primary(&members, promises)?;
        promises.aim_cut();

        members.push(self.start(command, machines, killed)?);
        write_on_primary(&members, promises)?;
        write_on_primary(&members, promises)?;
        promises.aim_cut();
        Ok(())
    }

    fn verify(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promised: &Promised,
    ) -> Result<()> {
        let members = self.start_all(command, machines)?;
        let (_, contents) = on_primary(&members, Contents::read)?;
        contents
            .check(promised[LIVE])
            .with_context(|| logs(&members))
    }
}

impl Shard {
    fn start_all(&self, command: &CommandLine, machines: &[Machine]) -> Result<Vec<Server>> {
        let members = (0..Self::MACHINES).map(|member| self.start(command, machines, member));
        members.collect()
    }

    fn start(&self, command: &CommandLine, machines: &[Machine], member: usize) -> Result<Server> {
        let addresses = self
            .ports
            .iter()
            .map(|port| format!("127.0.0.1:{}", port.number()));
        let addresses = Vec::from_iter(addresses).join(" ");
        let command = command.with(&format!("--quorum-members {addresses}"));
        command.start(&machines[member], &self.ports[member])
    }
}

/// Returns the index of the primary.
fn write_on_primary(members: &[Server], promises: &mut Promises) -> Result<usize> {
    let written = on_primary(members, |primary| {
        let mut writers = Writers::connect(primary)?;
        let written = write(&mut writers, promises);
        writers.disconnect();
        written
    });
    Ok(written?.0)
}

/// Runs `work` on the member that takes writes, and returns its index too. A busy machine can cause an election at any time, so
/// any error leads to another attempt.
fn on_primary<T>(
    members: &[Server],
    mut work: impl FnMut(&Server) -> Result<T>,
) -> Result<(usize, T)> {
    let mut last_error = anyhow!("no member is the primary");
    let done = until("a primary that serves", || {
        for (index, member) in members.iter().enumerate() {
            if member.ask("SET probe 1").is_ok() {
                match work(member) {
                    Ok(result) => return Ok(Some((index, result))),
                    Err(error) => last_error = error,
                }
            }
        }
        Ok(None)
    });
    done.context(last_error).with_context(|| logs(members))
}

fn logs(members: &[Server]) -> String {
    let logs = Vec::from_iter(members.iter().map(Server::end_of_log));
    format!("the members' logs end with:\n{}", logs.join("\n\n"))
}
