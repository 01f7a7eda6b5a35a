//! A server for tests: as the program with `--test-server`, and as [`TestServer`] in a thread.
//!
//! Both get their configuration from [`Launch`]. The engine implements the `TEST.*` commands.

mod control;
mod fault;
mod folder;
pub(crate) mod harmless;
mod launch;
mod parent;

pub use fault::Fault;
pub(crate) use folder::empty as empty_folder;
pub(crate) use launch::{Kind, Launch, ReadyLine};
pub(crate) use parent::Parent;

use crate::backends::Backends;
use crate::error::{Error, typed};
use crate::in_process::Server;
use crate::invocation::Sources;
use crate::{config_file, lock};
use control::Control;
use dovetail_resp::Value;
use dovetail_seam::error::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Makes only the first [`TestServer`] of a process search for abandoned folders.
static REMOVE_ABANDONED: Once = Once::new();

/// A server for one test, in a thread of the test's process. Dropping the value stops it.
///
/// It listens on a free port of 127.0.0.1 and leaves no files. Many can run at once, each with its own clock.
///
/// If the server refuses a call, the [`Error`] has the kind [`ErrorKind::Invalid`]. If it has ended, the kind is
/// [`ErrorKind::Io`].
///
/// ```
/// # use dovetail_server::{Fault, TestServer};
/// # use std::time::Duration;
/// let server = TestServer::start()?;
/// let url = server.url(); // for any Redis client
///
/// server.freeze_clock()?;
/// server.advance_clock(Duration::from_secs(3600))?;
/// server.inject(Fault::disconnect().command("SET"))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct TestServer {
    address: SocketAddr,
    control: Mutex<Control>,
    server: Server,
}

impl TestServer {
    /// Starts an empty server, and returns when it is ready.
    ///
    /// # Errors
    /// When the system has no port, thread or temporary folder for it.
    pub fn start() -> Result<Self, Error> {
        Self::start_with(&[])
    }

    /// Like [`Self::start`], with `directives` as in a configuration file, such as `"notify-keyspace-events KEA"`.
    /// With `"loglevel notice"`, the server logs to standard error.
    ///
    /// # Errors
    /// Also [`ErrorKind::Invalid`] for a wrong directive, and for those that would change the test's process, such as `dir`.
    /// `maxmemory` needs [`CountingAllocator`](crate::CountingAllocator) as the global allocator.
    pub fn start_with(directives: &[&str]) -> Result<Self, Error> {
        // The test harness does not capture the server's log, so even warnings would clutter its output.
        let lines = ["loglevel nothing"].iter().chain(directives);
        let options = lines.map(|line| format!("--{}", line.trim()));
        let mut sources = Sources {
            options: options.map(String::into_bytes).collect(),
            ..Sources::default()
        };
        let launch = Launch::prepare(&mut sources, Kind::Server).map_err(typed)?;
        let folder = launch.folder().ok_or_else(|| {
            Error::invalid("dir: a TestServer keeps its files in a temporary folder. Use `Server` to keep them")
        })?;
        // A server in a static variable is never dropped, so each run of such tests leaves a folder.
        REMOVE_ABANDONED.call_once(|| folder::remove_abandoned(folder));

        let backends = Backends::default();
        let mut loaded = config_file::load(&sources, &backends).map_err(typed)?;
        launch.complete(&mut loaded).map_err(typed)?;
        let password = loaded.config.security.requirepass.expose().to_vec();
        let server = Server::spawn(loaded.config, backends, Some(Arc::new(launch)))?;

        let address = launch::local_address(server.addresses()).map_err(typed)?;
        let mut control = Control::new(address, password);
        // The first test command gives the connection its rights, before the test can change the users. If the directives
        // forbid it, each method reports that.
        let _ignored = control.call(&["TEST.CLOCK", "GET"]);
        Ok(Self {
            address,
            control: Mutex::new(control),
            server,
        })
    }

    /// The URL for a client, such as `redis://127.0.0.1:40123`. It has no password.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// The address on which the server listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The time of the server's clock, in whole milliseconds.
    ///
    /// # Errors
    /// When the server has ended or refuses the command.
    pub fn now(&self) -> Result<SystemTime, Error> {
        let reply = lock(&self.control).call(&["TEST.CLOCK", "GET"])?;
        let unix_ms = match &reply {
            Value::Array(fields) if let [_, Value::Integer(unix_ms), ..] = fields[..] => {
                u64::try_from(unix_ms).ok()
            }
            _ => None,
        };
        let unix_ms = unix_ms
            .ok_or_else(|| Error::new(ErrorKind::Io, format!("unexpected reply: {reply:?}")))?;
        Ok(UNIX_EPOCH + Duration::from_millis(unix_ms))
    }

    /// Stops the clock. From now on, keys expire only if you move it. Blocked clients still time out in real time.
    ///
    /// # Errors
    /// When the server has ended or refuses the command.
    pub fn freeze_clock(&self) -> Result<(), Error> {
        self.run(&["TEST.CLOCK", "FREEZE"])
    }

    /// Stops the clock at `time`, rounded down to a millisecond.
    ///
    /// # Errors
    /// Those of [`Self::set_clock`].
    pub fn freeze_clock_at(&self, time: SystemTime) -> Result<(), Error> {
        self.run(&["TEST.CLOCK", "FREEZE", &unix_millis(time)?])
    }

    /// Lets the clock run on from where it is.
    ///
    /// # Errors
    /// When the server has ended or refuses the command.
    pub fn resume_clock(&self) -> Result<(), Error> {
        self.run(&["TEST.CLOCK", "RESUME"])
    }

    /// Moves the clock forward by `duration`, rounded up to a millisecond. When this returns, expired keys are gone and
    /// blocked clients have timed out.
    ///
    /// # Errors
    /// When the server has ended or refuses the command, or the clock would pass the year 9999.
    pub fn advance_clock(&self, duration: Duration) -> Result<(), Error> {
        self.run(&["TEST.CLOCK", "ADVANCE", &whole_millis(duration)])
    }

    /// Sets the clock to `time`, rounded down to a millisecond. Going back makes TTLs longer, and restores no key.
    ///
    /// # Errors
    /// When the server has ended or refuses the command, or `time` is not in the years 1970 to 9999.
    pub fn set_clock(&self, time: SystemTime) -> Result<(), Error> {
        self.run(&["TEST.CLOCK", "SET", &unix_millis(time)?])
    }

    /// Sets up a fault. If several match a request, the oldest one hits it.
    ///
    /// # Errors
    /// When the server has ended, or the fault is invalid, for example because it names an unknown command.
    pub fn inject(&self, fault: Fault) -> Result<(), Error> {
        let args = fault.args;
        let mut command = vec!["TEST.FAULT"];
        command.extend(args.iter().map(String::as_str));
        self.run(&command)
    }

    /// Begins or ends an outage, in which the server keeps its data but closes the connection of every request.
    ///
    /// # Errors
    /// When the server has ended or refuses the command.
    pub fn set_outage(&self, is_on: bool) -> Result<(), Error> {
        self.run(&["TEST.FAULT", "OUTAGE", if is_on { "ON" } else { "OFF" }])
    }

    /// Removes all faults, and ends an outage and the delays that have begun.
    ///
    /// # Errors
    /// When the server has ended or refuses the command.
    pub fn clear_faults(&self) -> Result<(), Error> {
        self.run(&["TEST.FAULT", "CLEAR"])
    }

    /// Returns the server to its state at startup. Clients stay connected and subscribed, and blocked ones time out.
    ///
    /// # Errors
    /// When the server has ended, or is part of a replicated group or a cluster.
    pub fn reset(&self) -> Result<(), Error> {
        self.run(&["TEST.RESET"])
    }

    /// Stops the server, and waits for its end.
    ///
    /// # Errors
    /// When the server had failed or panicked.
    pub fn stop(self) -> Result<(), Error> {
        self.server.stop()
    }

    fn run(&self, command: &[&str]) -> Result<(), Error> {
        lock(&self.control).call(command).map(drop)
    }
}

/// The milliseconds of `duration`, rounded up.
fn whole_millis(duration: Duration) -> String {
    duration.as_nanos().div_ceil(1_000_000).to_string()
}

fn unix_millis(time: SystemTime) -> Result<String, Error> {
    let since = time.duration_since(UNIX_EPOCH);
    let since = since.map_err(|_| Error::invalid("the clock cannot show a time before 1970"))?;
    Ok(since.as_millis().to_string())
}
