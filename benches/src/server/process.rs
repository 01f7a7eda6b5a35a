//! Starts, watches and stops a server process on a free port of 127.0.0.1, in its own directory.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use super::programs::{Running, server_prefix, silent};
use super::systems::System;
use crate::load::{Client, Reply, wait_until};
use crate::measure::Process;

/// The time limits for a server's first PONG: if it starts empty, and if it has data to load.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a server may take to exit after SHUTDOWN.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The file in the server's directory that gets its standard output and error.
const LOG: &str = "log";

/// The most bytes of a server's log in an error message.
const LOG_SHOWN: usize = 2_000;

/// The most attempts to start a server, each on another port, while the chosen port is in use.
const ATTEMPTS: usize = 3;

/// A temporary directory that is removed on drop.
#[derive(Debug)]
pub(crate) struct ScratchDir {
    pub(crate) path: PathBuf,
}

impl ScratchDir {
    /// Creates a directory inside `parent`, so that the data lie on its disk.
    pub(crate) fn create_in(parent: &Path) -> Result<Self> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let path = std::path::absolute(parent)?
            .join(format!("dovetail-bench-{}-{number}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("creating {}", path.display()))?;
        Ok(Self { path })
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // If this fails, the system removes the files later, as it does with all temporary files.
        fs::remove_dir_all(&self.path).ok();
    }
}

/// A running server. On drop it is killed, and its directory is removed.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) addr: SocketAddr,
    /// The time from the start of the process to the first PONG.
    pub(crate) ready_after: Duration,
    /// The process, whose CPU time and memory can be read.
    pub(crate) process: Process,
    child: Running,
    directory: ScratchDir,
}

impl Server {
    /// Starts `system` and waits until it answers. An error message includes the end of the server's log.
    pub(crate) fn start(
        system: &System,
        mut directory: ScratchDir,
        core: Option<usize>,
    ) -> Result<Self> {
        let timeout = match size_of_path(&directory.path) {
            0 => START_TIMEOUT,
            _ => LOAD_TIMEOUT,
        };
        let mut attempt = 1;
        loop {
            let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
            let mut args = server_prefix(core);
            args.extend(system.command_on(addr.port()));
            let log = File::create(directory.path.join(LOG))?;
            let mut command = silent(&args);
            command.current_dir(&directory.path);
            command.stdout(log.try_clone()?).stderr(log);
            let begin = Instant::now();
            let child = command.spawn();
            let child = child.with_context(|| format!("starting {}", args.join(" ")))?;
            let mut server = Self {
                addr,
                ready_after: Duration::ZERO,
                process: Process(child.id()),
                child: Running(child),
                directory,
            };
            let ready = wait_until(timeout, "the server does not answer PING", || {
                server.answers_ping()
            });
            server.ready_after = begin.elapsed();
            match ready {
                Ok(()) => return Ok(server),
                Err(_) if attempt < ATTEMPTS && server.log_tail().contains("in use") => {
                    attempt += 1
                }
                Err(error) => bail!("{error:#}; {}", server.log_tail()),
            }
            directory = server.directory;
        }
    }

    fn answers_ping(&mut self) -> Result<bool> {
        if let Some(status) = self.child.0.try_wait()? {
            bail!("it has exited with {status}");
        }
        let reply = self.client().and_then(|mut client| client.ask(&["PING"]));
        Ok(matches!(reply, Ok(Reply::Text(Some(text))) if text == b"PONG"))
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(self.addr).context("connecting to the server")
    }

    /// The total size of the files in the server's directory, in bytes, without its log of messages.
    pub(crate) fn data_bytes(&self) -> u64 {
        let path = &self.directory.path;
        size_of_path(path).saturating_sub(size_of_path(&path.join(LOG)))
    }

    /// The bytes that a folder in the server's directory takes on the disk. Holes in its files take none.
    pub(crate) fn space_of(&self, folder: &str) -> u64 {
        let path = self.directory.path.join(folder);
        sum_over_files(&path, |file| 512 * file.blocks())
    }

    /// Writes the changed pages of the files in a folder of the server's directory to the disk.
    pub(crate) fn sync_files(&self, folder: &str) {
        let entries = fs::read_dir(self.directory.path.join(folder));
        for entry in entries.into_iter().flatten().flatten() {
            // The server may have removed the file meanwhile.
            File::open(entry.path()).and_then(|it| it.sync_data()).ok();
        }
    }

    /// Kills the server, and waits until it has ended. Returns the directory with its files.
    pub(crate) fn crash(self) -> ScratchDir {
        drop(self.child);
        self.directory
    }

    /// Stops the server with SHUTDOWN and `option`, which is SAVE or NOSAVE. With both, the AOF is
    /// complete on disk. Returns the directory with its files.
    pub(crate) fn shut_down(mut self, option: &str) -> Result<ScratchDir> {
        // The server closes the connection, or replies with an error if it refuses to stop.
        let reply = self.client()?.ask(&["SHUTDOWN", option]).ok();
        let otherwise = format!("the server replied {reply:?} to SHUTDOWN and does not exit");
        wait_until(STOP_TIMEOUT, &otherwise, || {
            Ok(self.child.0.try_wait()?.is_some())
        })?;
        let status = self.child.0.wait()?;
        ensure!(
            status.success(),
            "the server exited with {status}; {}",
            self.log_tail()
        );
        Ok(self.directory)
    }

    /// Kills the server and returns at once. Its clients notice when the kernel closes their connections.
    pub(crate) fn kill_now(&mut self) -> Result<()> {
        self.ensure_alive()?;
        Ok(self.child.0.kill()?)
    }

    /// Runs `work`. If the server has exited meanwhile, the error reports the exit instead of the failure that the
    /// clients saw.
    pub(crate) fn watched<T>(&mut self, work: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let result = work(self);
        self.ensure_alive()?;
        result
    }

    fn ensure_alive(&mut self) -> Result<()> {
        match self.child.0.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("the server has exited with {status}; {}", self.log_tail()),
        }
    }

    /// The end of the server's log, with an introduction for an error message.
    fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.directory.path.join(LOG)).unwrap_or_default();
        let tail = log.get(log.len().saturating_sub(LOG_SHOWN)..);
        format!("the end of its log:\n{}", tail.unwrap_or(&log).trim())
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

/// A port on which nothing listens now.
pub(crate) fn free_port() -> Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("finding a free port")?;
    Ok(listener.local_addr()?.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Kind;

    fn scratch() -> ScratchDir {
        ScratchDir::create_in(&std::env::temp_dir()).unwrap()
    }

    #[test]
    fn directory_size_includes_files_in_subdirectories() {
        let directory = scratch();
        let below = directory.path.join("appendonlydir");
        fs::create_dir_all(&below).unwrap();
        fs::write(below.join("base"), [0; 7]).unwrap();
        fs::write(below.join("tail"), [0; 5]).unwrap();
        let paths = [&directory.path, &below.join("tail"), &below.join("none")];
        assert_eq!(paths.map(|at| size_of_path(at)), [12, 5, 0]);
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
