//! A server that runs in a thread of another program, for tests and benchmarks.

use crate::assemble::{Assembly, Settings};
use crate::backends::Backends;
use crate::daemon::Launcher;
use crate::error::{Error, typed};
use crate::host::StopSource;
use crate::logging::{Log, Role};
use crate::startup::log_ignored_settings;
use crate::supervisor::Supervisor;
use crate::test_server::Launch;
use dovetail_backends::sys::alloc::Account;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_config::{Config, Facility};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::poller::Wake as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::JoinHandle;

/// A running server. Dropping the value stops it.
#[derive(Debug)]
pub struct Server {
    addresses: Vec<SocketAddr>,
    end: Arc<AtomicBool>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

/// Sent by the server's thread when its listeners are open.
struct Started {
    addresses: Vec<SocketAddr>,
    waker: Arc<Waker>,
}

impl Server {
    /// Starts a server with `config` and returns when its listeners are open. The server then loads its data. If that
    /// fails, it ends, and [`Self::stop`] returns the error.
    ///
    /// Signal handlers, working directory and descriptor limit of the process are not changed. The log goes
    /// where `config` says; `loglevel nothing` disables it.
    ///
    /// `maxmemory` needs [`CountingAllocator`](crate::CountingAllocator) as the global allocator of the program.
    ///
    /// # Errors
    /// [`ErrorKind::Locked`] if an address is in use. [`ErrorKind::Invalid`] if `config` asks for something that this server
    /// cannot do, such as `daemonize`, or `maxmemory` without that allocator. CONFIG SET refuses the same values. [`Error`]
    /// lists all kinds.
    pub fn start(config: Config) -> Result<Self, Error> {
        Self::start_with(config, Backends::default())
    }

    /// Like [`Self::start`], with other `backends`, such as a module of your own.
    ///
    /// # Errors
    /// Those of [`Self::start`].
    pub fn start_with(config: Config, backends: Backends) -> Result<Self, Error> {
        Self::spawn(config, backends, None)
    }

    /// Starts the thread. A test server has its ports and its folder in `test`.
    pub(crate) fn spawn(
        config: Config,
        backends: Backends,
        test: Option<Arc<Launch>>,
    ) -> Result<Self, Error> {
        let end = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&end);
        let (sender, receiver) = mpsc::channel();
        let thread = std::thread::Builder::new()
            .name("dovetail".to_owned())
            .spawn(move || run_server(config, backends, test, flag, &sender))
            .map_err(|why| Error::io(format!("Can't start the server's thread: {why}"), why))?;
        match receiver.recv() {
            Ok(Started { addresses, waker }) => Ok(Self {
                addresses,
                end,
                waker,
                thread: Some(thread),
            }),
            // The thread ended before its listeners were open: its result has the reason.
            Err(_) => join(thread).and(Err(Error::new(
                ErrorKind::Io,
                "the server ended during its start",
            ))),
        }
    }

    /// The addresses of the server's TCP listeners.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stops the server as SIGTERM does, and waits for its end.
    ///
    /// # Errors
    /// When the server had failed or panicked. The kind is [`ErrorKind::Damaged`] if it could not load its data.
    pub fn stop(mut self) -> Result<(), Error> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Error> {
        self.end.store(true, Ordering::SeqCst);
        self.waker.wake();
        self.thread.take().map_or(Ok(()), join)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Callers that need the result call `stop`.
        let _ignored = self.end();
    }
}

fn join(thread: JoinHandle<anyhow::Result<()>>) -> Result<(), Error> {
    match thread.join() {
        Ok(ended) => ended.map_err(typed),
        Err(_) => Err(Error::new(ErrorKind::Io, "the server's thread panicked")),
    }
}

/// Makes relative file names start in `dir`. They do so by themselves only in a process whose working directory that is.
fn place_files_in_dir(config: &mut Config) {
    let dir = config.process.dir.clone();
    if dir == Config::default().process.dir {
        return;
    }

    for name in [
        &mut config.logging.logfile,
        &mut config.security.aclfile,
        &mut config.cluster.cluster_config_file,
        &mut config.network.unixsocket,
    ] {
        if !name.is_empty() && !name.as_bytes().starts_with(b"/") {
            *name = [dir.as_bytes(), b"/", name.as_bytes()]
                .concat()
                .as_slice()
                .into();
        }
    }
}

/// The body of the server's thread: starts the server, sends its addresses to `sender`, and runs it
/// until `flag` is set.
fn run_server(
    mut config: Config,
    backends: Backends,
    test: Option<Arc<Launch>>,
    flag: Arc<AtomicBool>,
    sender: &mpsc::Sender<Started>,
) -> anyhow::Result<()> {
    // Count this server's memory separately from that of the embedding program.
    let _entered = Account::open().enter();
    if test.is_none() {
        place_files_in_dir(&mut config);
    }
    let mut log = Log::open(&config)?;
    if test.is_some() {
        log.use_stderr();
    }
    log.set_role(Role::Primary);
    // The process is shared, so refuse the settings that need one for the server alone.
    config.declare_missing(Facility::OwnProcess);
    log_ignored_settings(&config, &log);

    let settings = Settings {
        config,
        config_file: None,
        log,
        supervisor: Supervisor::Unsupervised,
        launcher: Launcher::default(),
        // The folder of a test server must outlive the engine.
        test: test.clone(),
    };
    // The two `None`: this server cannot restart the process or set its title.
    let assembly = Assembly::new(settings, StopSource::Flag(flag), None, None, backends)?;

    let opened = Started {
        addresses: assembly.event_loop.addresses(),
        waker: assembly.event_loop.sockets.waker(),
    };
    // This cannot fail: `start` waits for the message.
    let _ignored = sender.send(opened);
    assembly.run()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_backends::poller::POLLERS;
    use dovetail_config::{Addresses, LogLevel, SavePoints, Text};
    use dovetail_seam::poller::SystemError;
    use std::error::Error as _;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    fn config(poller: &str) -> Config {
        let free = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = Config::default();
        config.network.port = free.local_addr().unwrap().port();
        config.network.bind = Addresses(vec![Text::from("127.0.0.1")]);
        config.logging.loglevel = LogLevel::Nothing;
        config.persistence.save = SavePoints(Vec::new());
        config.network.poller = poller.into();
        config
    }

    #[test]
    fn server_answers_and_stops_with_every_available_poller() {
        for entry in POLLERS.iter().filter(|entry| (entry.probe)().is_ok()) {
            let server = Server::start(config(entry.name)).unwrap();
            let mut client = TcpStream::connect(server.addresses()[0]).unwrap();
            client.write_all(b"PING\r\n").unwrap();
            let mut pong = [0; 7];
            client.read_exact(&mut pong).unwrap();
            assert_eq!(&pong, b"+PONG\r\n", "{}", entry.name);
            server.stop().unwrap();
        }
    }

    #[test]
    fn start_fails_if_the_port_is_in_use() {
        let config = config("epoll");
        let taken = TcpListener::bind(("127.0.0.1", config.network.port)).unwrap();
        let error = Server::start(config).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Locked);
        assert!(error.message().ends_with("uses this address."), "{error}");
        assert!(error.source().unwrap().is::<SystemError>());
        drop(taken);
    }
}
