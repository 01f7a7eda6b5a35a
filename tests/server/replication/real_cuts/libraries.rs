//! Runs the operations of a history through redis-py and ioredis, which find the primary as they do in an application.
//!
//! Shape: each library runs in a script of this folder. The script reads an operation as a line of JSON, which is a list of
//! commands, and writes the reply in RESP. Several commands are a transaction, whose reply is that of `EXEC`.

use std::fmt;
use std::io::{Read as _, Write as _};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_history::{Operation, Outcome, Reply};
use dovetail_tests::Value;
use dovetail_tests::programs::{node, python};

use super::deployment::{NAME, addr};

#[derive(Clone, Copy, Debug)]
pub(super) enum Library {
    RedisPy,
    Ioredis,
}

impl Library {
    pub(super) const ALL: [Self; 2] = [Self::RedisPy, Self::Ioredis];
}

impl fmt::Display for Library {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::RedisPy => "redis-py",
            Self::Ioredis => "ioredis",
        })
    }
}

/// The running script of a library. Dropping it ends the script.
#[derive(Debug)]
pub(super) struct Process {
    library: Library,
    child: Child,
    requests: ChildStdin,
    replies: ChildStdout,
}

impl Process {
    /// Starts the script, and waits until it has loaded the library. It asks these hosts for the primary.
    pub(super) fn start(library: Library, hosts: Range<usize>) -> Result<Self> {
        let (mut command, script) = match library {
            Library::RedisPy => (python()?, "client.py"),
            Library::Ioredis => (node()?, "client.js"),
        };
        let folder = Path::new(dovetail_tests::SOURCES).join("server/replication/real_cuts");
        command.arg(folder.join(script)).arg(NAME);
        command.args(hosts.map(|host| addr(host).to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut child = command.spawn()?;
        let mut process = Self {
            library,
            requests: child.stdin.take().context("a pipe")?,
            replies: child.stdout.take().context("a pipe")?,
            child,
        };
        process.read_reply()?;
        Ok(process)
    }

    /// Lets the library run an operation.
    ///
    /// # Panics
    /// When the script has ended.
    pub(super) fn run(&mut self, operation: &Operation) -> Outcome {
        let commands = operation.commands();
        let reply = self.exchange(&commands);
        let reply = reply.unwrap_or_else(|why| panic!("{}: {why}", self.library));

        // Only the last reply decides, and the libraries hide the others.
        let mut replies = vec![Reply::Nil; commands.len() - 1];
        replies.push(Reply::from(&reply));
        operation.outcome(&replies)
    }

    fn exchange(&mut self, commands: &[Vec<String>]) -> Result<Value> {
        // For printable ASCII, the debug format is JSON.
        let line = format!("{commands:?}\n");
        self.requests.write_all(line.as_bytes())?;
        self.read_reply()
    }

    fn read_reply(&mut self) -> Result<Value> {
        let mut received = Vec::new();
        let mut chunk = [0; 4096];
        loop {
            let length = self.replies.read(&mut chunk)?;
            ensure!(length > 0, "the script of {} has ended", self.library);
            received.extend(&chunk[..length]);
            let decoded = Value::decode(&received).map_err(|why| anyhow!("{why:?}"))?;
            if let Some((reply, _)) = decoded {
                return Ok(reply);
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
