//! Ends a test server with the process that started it.
//!
//! Two threads watch, so that a busy event loop does not matter. One waits for the end of standard input. The other checks
//! the parent's process id, because a forked child of the parent may keep the pipe open.

use super::folder;
use dovetail_backends::sys::process as system;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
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

    /// Starts the threads that end this process, and remove its private `folder` first.
    pub(crate) fn watch(self, folder: Option<&Path>) -> io::Result<()> {
        // The threads of a stopped process see nothing. But the kernel continues a stopped process group when it loses its
        // parent. On a terminal the server stays in its group, so that Ctrl-C reaches it.
        if !io::stdin().is_terminal() {
            // This fails only if the process has a group of its own already.
            let _ignored = system::lead_group();
        }

        if self.holds_stdin {
            exit_after("stdin", folder, || {
                // An error ends the input too.
                let _ignored = io::copy(&mut io::stdin(), &mut io::sink());
            })?;
        }
        exit_after("parent", folder, move || {
            folder::remove_abandoned();
            while parent_id() == self.pid {
                thread::sleep(CHECK_PERIOD);
            }
        })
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
    folder: Option<&Path>,
    wait: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let folder = folder.map(PathBuf::from);
    let thread = thread::Builder::new().name(name.to_owned());
    let watcher = thread.spawn(move || {
        wait();
        if let Some(folder) = folder {
            folder::remove(&folder);
        }
        system::exit_now(0)
    });
    watcher.map(drop)
}
