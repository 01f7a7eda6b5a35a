//! The server program: reads the configuration, assembles the components and runs the event loop.
//!
//! | module | what it does |
//! | --- | --- |
//! | `startup` | the start and the end of the program |
//! | `command_line` | the definition of the command lines: options and their help |
//! | `invocation` | parses the arguments of the server into the task that they ask for |
//! | `container` | recognizes a container, and finds its server |
//! | `files` | lists the files that a configuration names |
//! | `health` | asks a running server how it is |
//! | `config_file` | reads the configuration from files, standard input and options; rewrites the file |
//! | `backends` | the registry of backends, in which directives find them by name |
//! | `assemble` | creates the components of a server and runs them |
//! | `listeners` | the listening sockets |
//! | `cluster` | the file of a node of a cluster, and its cluster bus |
//! | `replication_log` | the log through which changes travel to other servers |
//! | `cold` | the store for cold values |
//! | `event_loop` | the poller and the sockets, of a server or a sentinel |
//! | `host` | what the engine needs from the process |
//! | `watchdog` | reports an event loop that is blocked |
//! | `logging` | the server's log |
//! | `syslog` | the log of the system, which gets the lines, too |
//! | `title` | the title of the process |
//! | `oom_score` | the score by which the kernel chooses a process to kill when memory runs out |
//! | `process` | pid file, limit of descriptors, kernel settings |
//! | `daemon` | continues in the background |
//! | `supervisor` | notifies systemd or upstart |
//! | `tls` | the certificates in use |
//! | `resources` | how much memory and CPU time the server may use |
//! | `cdc` | opens the sink for change data capture |
//! | `restart` | starts the program again in the same process |
//! | `panic` | writes a bug report when the program panics or gets a fatal signal |
//! | `sentinel` | the same program as a sentinel |
//! | `in_process` | a server in a thread of another program |
//! | `error` | the typed errors that such a program gets |
//! | `test_server` | `--test-server`, and the same server in a thread of a test |
//!
//! This package neither parses requests nor handles connections: the engine does.

#![forbid(unsafe_code)]

mod assemble;
mod backends;
mod cdc;
mod cluster;
mod cold;
pub mod command_line;
mod config_file;
mod container;
mod daemon;
mod error;
mod event_loop;
mod files;
mod health;
mod host;
mod in_process;
mod invocation;
mod listeners;
mod logging;
mod oom_score;
mod panic;
mod process;
mod replication_log;
mod resources;
mod restart;
mod secrets;
mod sentinel;
mod startup;
mod supervisor;
mod syslog;
mod test_server;
mod title;
mod tls;
mod watchdog;

pub use backends::{BackendError, Backends, OpenSink, SinkEntry};
pub use config_file::config_problems;
pub use dovetail_backends::sys::alloc::Counting as CountingAllocator;
pub use dovetail_seam::error::ErrorKind;
pub use dovetail_seam::replication::LinkEntry;
pub use error::Error;
pub use in_process::Server;
pub use startup::{UNOPTIMIZED_WARNING, main, main_with};
pub use test_server::{Fault, TestServer};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex`, also if a thread has panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
