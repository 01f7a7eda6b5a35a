//! The server under test, as a process on a [`Machine`].

use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::process::{ReservedPort, TempDir, tail};
use dovetail_testkit::{Client, Info, Value, until};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::machine::Machine;

/// A program and its arguments.
#[derive(Clone, Debug)]
pub(crate) struct CommandLine {
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
}

impl CommandLine {
    /// Adds directives, which override earlier ones. The words are separated by single spaces.
    pub(crate) fn with(&self, directives: &str) -> Self {
        let mut line = self.clone();
        line.arguments
            .extend(directives.split(' ').map(str::to_owned));
        line
    }

    /// Starts a server, and waits until it has loaded its data.
    pub(crate) fn start(&self, machine: &Machine, port: &ReservedPort) -> Result<Server> {
        self.start_in(machine, "", port)
    }

    /// The same, with the files in `folder` of the machine's file system.
    pub(crate) fn start_in(
        &self,
        machine: &Machine,
        folder: &str,
        port: &ReservedPort,
    ) -> Result<Server> {
        let mut command = machine.command(&self.program)?;
        command.args(&self.arguments);
        command.args(["--bind", "127.0.0.1", "--port", &port.number().to_string()]);
        command.arg("--dir").arg(machine.dir().join(folder));
        command.stdin(Stdio::null()).process_group(0);

        // The log is not on the machine, so that it survives.
        let process = dovetail_testkit::Server::spawn(command, TempDir::new()?, port.number())?;
        let mut server = Server(process);
        server.0.wait_ready().context("the server does not start")?;
        Ok(server)
    }
}

/// A running server. Dropping it is `kill -9`, for its children too.
pub(crate) struct Server(dovetail_testkit::Server);

impl Server {
    pub(crate) fn client(&self) -> Result<Client> {
        self.0.client()
    }

    pub(crate) fn end_of_log(&self) -> String {
        tail(&self.0.log())
    }

    /// Sends a command, and fails if the reply is an error.
    pub(crate) fn ask(&self, line: &str) -> Result<Value> {
        self.client()?.run(line)
    }

    pub(crate) fn info(&self) -> Result<Info> {
        self.client()?.info_of("default")
    }

    /// Starts an AOF rewrite, unless the server has started one by itself.
    pub(crate) fn start_rewrite(&self) -> Result<()> {
        let reply = self.client()?.say("BGREWRITEAOF")?;
        let is_running = !reply.is_error() || reply.to_string().contains("in progress");
        ensure!(is_running, "BGREWRITEAOF: {reply}");
        Ok(())
    }

    pub(crate) fn is_rewriting(&self) -> Result<bool> {
        let info = self.info()?;
        Ok(info.number("aof_rewrite_scheduled")? + info.number("aof_rewrite_in_progress")? > 0)
    }

    pub(crate) fn await_rewrite(&self) -> Result<()> {
        until("the end of the AOF rewrite", || {
            Ok((!self.is_rewriting()?).then_some(()))
        })
    }

    /// Shuts the server down cleanly.
    pub(crate) fn stop(mut self) -> Result<()> {
        kill_process(self.pid()?, Signal::TERM)?;
        let code = self.0.wait_exit()?;
        ensure!(
            code == 0,
            "the server has stopped with code {code}:\n{}",
            self.end_of_log()
        );
        Ok(())
    }

    fn pid(&self) -> Result<Pid> {
        Pid::from_raw(self.0.pid().try_into()?).context("a process has an ID")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The ID of a process that has ended may belong to another one by now.
        if let (Ok(None), Ok(group)) = (self.0.poll_exit(), self.pid()) {
            kill_process_group(group, Signal::KILL).unwrap_or_default();
        }
    }
}
