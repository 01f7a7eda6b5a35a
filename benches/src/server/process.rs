//! Starts, watches and stops a server process on a free port of 127.0.0.1, in its own directory.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use dovetail_testkit::Node;
use dovetail_testkit::node::logs;
use dovetail_testkit::process::{LOG_FILE, TempDir};

use super::systems::System;
use crate::load::{Client, Endpoint, wait_until};
use crate::measure::{CoreSet, Process};

/// The time limits for a server's first PONG: if it starts empty, and if it has data to load.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// A running server that is measured. On drop it is killed, and its directory is removed.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) addr: SocketAddr,
    /// The time from the start of the process to the first PONG; 0 if a group has started it.
    pub(crate) ready_after: Duration,
    /// The process, whose CPU time and memory can be read.
    pub(crate) process: Process,
    node: Node,
}

impl Server {
    /// Starts `system` and waits until it answers. An error message includes the end of the server's log.
    pub(crate) fn start(
        system: &System,
        directory: TempDir,
        core: Option<CoreSet>,
    ) -> Result<Self> {
        Self::start_on(system.node(directory, core)?)
    }

    /// Starts the server of a node. The kit's own wait polls too rarely to give the time of a start.
    pub(super) fn start_on(mut node: Node) -> Result<Self> {
        let timeout = match size_of_path(node.dir()) {
            0 => START_TIMEOUT,
            _ => LOAD_TIMEOUT,
        };

        let begin = Instant::now();
        node.spawn()?;
        let mut server = Self::of(node)?;
        let ready = wait_until(timeout, "the server does not answer PING", || {
            server.answers_ping()
        });
        server.ready_after = begin.elapsed();
        match ready {
            Ok(()) => Ok(server),
            Err(error) => bail!("{error:#}{}", logs([&server.node])),
        }
    }

    /// The server that runs on a node.
    pub(super) fn of(node: Node) -> Result<Self> {
        Ok(Self {
            addr: (Ipv4Addr::LOCALHOST, node.port()).into(),
            ready_after: Duration::ZERO,
            process: Process::of(&node)?,
            node,
        })
    }

    fn answers_ping(&mut self) -> Result<bool> {
        if let Some(status) = self.node.server_mut()?.poll_exit()? {
            bail!("it has exited with {status}");
        }
        let reply = self.client().and_then(|mut client| client.ask(&["PING"]));
        Ok(reply.is_ok_and(|reply| reply.text() == "PONG"))
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(self.addr).context("connecting to the server")
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// After a restart of the node, `process` is no longer its process.
    pub(super) fn node_mut(&mut self) -> &mut Node {
        &mut self.node
    }

    pub(crate) fn directory(&self) -> &Path {
        self.node.dir()
    }

    /// The total size of the files in the server's directory, in bytes, without its log of messages.
    pub(crate) fn data_bytes(&self) -> u64 {
        let log = self.node.dir().join(LOG_FILE);
        size_of_path(self.node.dir()).saturating_sub(size_of_path(&log))
    }

    /// The bytes that a folder in the server's directory takes on the disk. Holes in its files take none.
    pub(crate) fn space_of(&self, folder: &str) -> u64 {
        let path = self.node.dir().join(folder);
        sum_over_files(&path, |file| 512 * file.blocks())
    }

    /// Writes the changed pages of the files in a folder of the server's directory to the disk.
    pub(crate) fn sync_files(&self, folder: &str) {
        let entries = fs::read_dir(self.node.dir().join(folder));
        for entry in entries.into_iter().flatten().flatten() {
            // The server may have removed the file meanwhile.
            File::open(entry.path())
                .and_then(|file| file.sync_data())
                .ok();
        }
    }

    /// The total length of the files in a folder of the server.
    pub(crate) fn bytes_in(&self, folder: &str) -> u64 {
        let entries = fs::read_dir(self.node.dir().join(folder));
        let files = entries.into_iter().flatten().flatten();
        files
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .sum()
    }

    /// Kills the server, and waits until it has ended. Returns the directory with its files.
    pub(crate) fn crash(self) -> TempDir {
        self.node.into_dir()
    }

    /// Stops the server with SHUTDOWN and `option`, which is SAVE or NOSAVE. With both, the AOF is
    /// complete on disk. Returns the directory with its files.
    pub(crate) fn shut_down(mut self, option: &str) -> Result<TempDir> {
        // The server closes the connection, or replies with an error if it refuses to stop.
        let reply = self.client()?.ask(&["SHUTDOWN", option]).ok();
        self.node
            .await_stop()
            .with_context(|| format!("after the reply {reply:?} to SHUTDOWN"))?;
        Ok(self.node.into_dir())
    }

    /// Kills the server if it still runs, and starts it again with its files and its port.
    pub(crate) fn restart(self) -> Result<Self> {
        Self::start_on(self.node)
    }

    /// Kills the server and returns at once. Its clients notice when the kernel closes their connections.
    pub(crate) fn kill_now(&mut self) -> Result<()> {
        self.node.send_kill()
    }

    /// Runs `work`. If the server has exited meanwhile, the error reports the exit instead of the failure that the
    /// clients saw.
    pub(crate) fn watched<T>(&mut self, work: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let result = work(self);
        self.node.server_mut()?.assert_alive()?;
        result
    }
}

impl Process {
    /// The process that runs on a node.
    pub(crate) fn of(node: &Node) -> Result<Self> {
        Ok(Self(node.server()?.pid()))
    }
}

impl From<&Server> for Endpoint {
    fn from(server: &Server) -> Self {
        server.addr.into()
    }
}

impl From<&Node> for Endpoint {
    fn from(node: &Node) -> Self {
        SocketAddr::from((Ipv4Addr::LOCALHOST, node.port())).into()
    }
}

/// The size of a file, or of all files below a directory, in bytes; 0 if the path does not exist.
fn size_of_path(path: &Path) -> u64 {
    sum_over_files(path, fs::Metadata::len)
}

fn sum_over_files(path: &Path, bytes_of: fn(&fs::Metadata) -> u64) -> u64 {
    let Ok(described) = fs::metadata(path) else {
        return 0;
    };
    if described.is_file() {
        return bytes_of(&described);
    }
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries
        .map(|entry| sum_over_files(&entry.path(), bytes_of))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Kind;

    fn scratch() -> TempDir {
        TempDir::new().unwrap()
    }

    #[test]
    fn directory_size_includes_files_in_subdirectories() {
        let directory = scratch();
        let below = directory.path().join("appendonlydir");
        fs::create_dir_all(&below).unwrap();
        fs::write(below.join("base"), [0; 7]).unwrap();
        fs::write(below.join("tail"), [0; 5]).unwrap();
        let paths = [directory.path(), &below.join("tail"), &below.join("none")];
        assert_eq!(paths.map(size_of_path), [12, 5, 0]);
    }

    #[test]
    fn error_for_an_exited_server_contains_its_log() {
        let system = System::new(
            "sick",
            Kind::Peer,
            ["sh", "-c", "echo no such luck; exit 3", "{port}"],
        );
        let error = Server::start(&system, scratch(), None).unwrap_err();
        assert!(error.to_string().contains("no such luck"), "{error:#}");
    }
}
