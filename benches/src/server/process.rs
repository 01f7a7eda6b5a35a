//! Starts, watches and stops a server process on a free port of 127.0.0.1, in its own directory.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::process::{TempDir, free_port, tail};

use super::programs::{server_prefix, silent};
use super::systems::System;
use crate::load::{Client, wait_until};
use crate::measure::Process;

/// The time limits for a server's first PONG: if it starts empty, and if it has data to load.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a server may take to exit after SHUTDOWN.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The most attempts to start a server, each on another port, while the chosen port is in use.
const ATTEMPTS: usize = 3;

/// A running server. On drop it is killed, and its directory is removed.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) addr: SocketAddr,
    /// The time from the start of the process to the first PONG.
    pub(crate) ready_after: Duration,
    /// The process, whose CPU time and memory can be read.
    pub(crate) process: Process,
    child: dovetail_testkit::Server,
}

impl Server {
    /// Starts `system` and waits until it answers. An error message includes the end of the server's log.
    pub(crate) fn start(
        system: &System,
        mut directory: TempDir,
        core: Option<usize>,
    ) -> Result<Self> {
        ensure!(
            system.remote.is_none(),
            "this benchmark must start the server itself, so it cannot measure a remote one"
        );
        ensure!(!system.is_tls, "this benchmark cannot measure tls=yes");
        ensure!(
            system.shards == 0,
            "this benchmark cannot measure a cluster"
        );

        let timeout = match size_of_path(directory.path()) {
            0 => START_TIMEOUT,
            _ => LOAD_TIMEOUT,
        };

        let mut attempt = 1;
        loop {
            let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
            let begin = Instant::now();
            let mut server = Self::spawn(system, directory, core, addr)?;
            let ready = server.await_ping(timeout);
            server.ready_after = begin.elapsed();
            match ready {
                Ok(()) => return Ok(server),
                // Another process may have taken the port since it was found free.
                Err(_) if attempt < ATTEMPTS && server.log_tail().contains("in use") => {
                    attempt += 1
                }
                Err(error) => bail!("{error:#}; {}", server.log_tail()),
            }
            directory = server.crash();
        }
    }

    fn spawn(
        system: &System,
        directory: TempDir,
        core: Option<usize>,
        addr: SocketAddr,
    ) -> Result<Self> {
        let mut args = server_prefix(core);
        args.extend(system.command_on(addr.port()));
        let child = dovetail_testkit::Server::spawn(silent(&args), directory, addr.port());
        let child = child.with_context(|| format!("starting {}", args.join(" ")))?;
        Ok(Self {
            addr,
            ready_after: Duration::ZERO,
            process: Process(child.pid()),
            child,
        })
    }

    fn await_ping(&mut self, timeout: Duration) -> Result<()> {
        wait_until(timeout, "the server does not answer PING", || {
            self.answers_ping()
        })
    }

    fn answers_ping(&mut self) -> Result<bool> {
        if let Some(status) = self.child.poll_exit()? {
            bail!("it has exited with {status}");
        }
        let reply = self.client().and_then(|mut client| client.ask(&["PING"]));
        Ok(reply.is_ok_and(|reply| reply.text() == "PONG"))
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(self.addr).context("connecting to the server")
    }

    /// Whether the server has logged that it is an unoptimized build of Dovetail.
    pub(crate) fn is_unoptimized(&self) -> bool {
        self.child
            .log()
            .contains(dovetail_server::UNOPTIMIZED_WARNING)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.child.dir()
    }

    /// The total size of the files in the server's directory, in bytes, without its log of messages.
    pub(crate) fn data_bytes(&self) -> u64 {
        size_of_path(self.child.dir()).saturating_sub(size_of_path(self.child.log_path()))
    }

    /// The bytes that a folder in the server's directory takes on the disk. Holes in its files take none.
    pub(crate) fn space_of(&self, folder: &str) -> u64 {
        let path = self.child.dir().join(folder);
        sum_over_files(&path, |file| 512 * file.blocks())
    }

    /// Writes the changed pages of the files in a folder of the server's directory to the disk.
    pub(crate) fn sync_files(&self, folder: &str) {
        let entries = fs::read_dir(self.child.dir().join(folder));
        for entry in entries.into_iter().flatten().flatten() {
            // The server may have removed the file meanwhile.
            File::open(entry.path())
                .and_then(|file| file.sync_data())
                .ok();
        }
    }

    /// The total length of the files in a folder of the server.
    pub(crate) fn bytes_in(&self, folder: &str) -> u64 {
        let entries = fs::read_dir(self.child.dir().join(folder));
        let files = entries.into_iter().flatten().flatten();
        files
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .sum()
    }

    /// Kills the server, and waits until it has ended. Returns the directory with its files.
    pub(crate) fn crash(self) -> TempDir {
        self.child.into_dir()
    }

    /// Stops the server with SHUTDOWN and `option`, which is SAVE or NOSAVE. With both, the AOF is
    /// complete on disk. Returns the directory with its files.
    pub(crate) fn shut_down(mut self, option: &str) -> Result<TempDir> {
        // The server closes the connection, or replies with an error if it refuses to stop.
        let reply = self.client()?.ask(&["SHUTDOWN", option]).ok();
        let otherwise = format!("the server replied {reply:?} to SHUTDOWN and does not exit");
        wait_until(STOP_TIMEOUT, &otherwise, || {
            Ok(self.child.poll_exit()?.is_some())
        })?;
        let code = self.child.wait_exit()?;
        ensure!(
            code == 0,
            "the server exited with code {code}; {}",
            self.log_tail()
        );
        Ok(self.child.into_dir())
    }

    /// Kills the server if it still runs, and starts `system` with its files and its port.
    pub(crate) fn restart(self, system: &System, core: Option<usize>) -> Result<Self> {
        let port = self.addr.port();
        Self::start_on(system, self.crash(), core, port)
    }

    /// Like [`Self::start`], on a port that others already know.
    pub(super) fn start_on(
        system: &System,
        directory: TempDir,
        core: Option<usize>,
        port: u16,
    ) -> Result<Self> {
        let mut server = Self::spawn(system, directory, core, (Ipv4Addr::LOCALHOST, port).into())?;
        let ready = server.await_ping(LOAD_TIMEOUT);
        ready.with_context(|| server.log_tail())?;
        Ok(server)
    }

    /// Sends a signal by name, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        self.child.signal(name)
    }

    /// Kills the server and returns at once. Its clients notice when the kernel closes their connections.
    pub(crate) fn kill_now(&mut self) -> Result<()> {
        self.child.send_kill()
    }

    /// Runs `work`. If the server has exited meanwhile, the error reports the exit instead of the failure that the
    /// clients saw.
    pub(crate) fn watched<T>(&mut self, work: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let result = work(self);
        self.child.assert_alive()?;
        result
    }

    /// The end of the server's log, with an introduction for an error message.
    fn log_tail(&self) -> String {
        format!("the end of its log:\n{}", tail(&self.child.log()))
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
