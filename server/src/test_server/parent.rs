//! Ends a test server with the process that started it.
//!
//! Two threads watch, so that a busy event loop does not matter. One waits for the end of standard input. The other checks
//! the parent's process id, because a forked child of the parent may keep the pipe open.

use super::folder;
use dovetail_backends::sys::process as system;
use dovetail_config::{Config, Text};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

const CHECK_PERIOD: Duration = Duration::from_millis(50);

/// The process that has started this one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parent {
    pid: u32,
    /// Whether the end of standard input ends the server.
    holds_stdin: bool,
}

impl Parent {
    /// Notes the parent. `is_stdin_config` says that standard input has the configuration, and so ends at once.
    pub(crate) fn find(is_stdin_config: bool) -> Self {
        Self {
            pid: parent_id(),
            holds_stdin: !is_stdin_config && is_stdin_pipe().unwrap_or(false),
        }
    }

    /// Starts the threads that end this process. They first remove its private `folder`, its unix socket and its pid file.
    pub(crate) fn watch(self, folder: Option<&Path>, config: &Config) -> io::Result<()> {
        // The threads of a stopped process see nothing. But the kernel continues a stopped process group when it loses its
        // parent. On a terminal the server stays in its group, so that Ctrl-C reaches it.
        if !io::stdin().is_terminal() {
            // This fails only if the process has a group of its own already.
            let _ignored = system::lead_group();
        }

        let leftovers = Leftovers::of(folder, config);
        if self.holds_stdin {
            exit_after("stdin", leftovers.clone(), || {
                // An error ends the input too.
                let _ignored = io::copy(&mut io::stdin(), &mut io::sink());
            })?;
        }

        let folder = leftovers.folder.clone();
        exit_after("parent", leftovers, move || {
            // In this thread, the search does not delay the start.
            if let Some(own) = folder {
                folder::remove_abandoned(&own);
            }
            while parent_id() == self.pid {
                thread::sleep(CHECK_PERIOD);
            }
        })
    }
}

/// What a regular end of the server would remove.
#[derive(Clone, Debug)]
struct Leftovers {
    folder: Option<PathBuf>,
    files: Vec<PathBuf>,
}

impl Leftovers {
    fn of(folder: Option<&Path>, config: &Config) -> Self {
        let names = [&config.network.unixsocket, &config.process.pidfile];
        let names = names.into_iter().filter(|name| !name.is_empty());
        let path = |name: &Text| PathBuf::from(OsStr::from_bytes(name.as_bytes()));
        Self {
            folder: folder.map(PathBuf::from),
            files: names.map(path).collect(),
        }
    }

    fn remove(&self) {
        for file in &self.files {
            crate::process::remove_own_file(file);
        }
        if let Some(folder) = &self.folder {
            folder::remove(folder);
        }
    }
}

/// Whether standard input is a pipe, or a socket as under Node.js. A terminal or a file says nothing about the parent.
fn is_stdin_pipe() -> io::Result<bool> {
    let stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let kind = stdin.metadata()?.file_type();
    Ok(kind.is_fifo() || kind.is_socket())
}

/// Starts a thread that ends the process when `wait` returns.
fn exit_after(
    name: &str,
    leftovers: Leftovers,
    wait: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let thread = thread::Builder::new().name(name.to_owned());
    let watcher = thread.spawn(move || {
        wait();
        leftovers.remove();
        system::exit_now(0)
    });
    watcher.map(drop)
}
