//! The event loop of a server or a sentinel: its poller, its sockets, and what the loop needs from the process.

use crate::error::Error;
use crate::listeners::Listeners;
use crate::logging::Log;
use crate::resources::Resources;
use crate::test_server::Launch;
use crate::tls::{OutgoingFailures, ServerTls};
use crate::watchdog::Heartbeat;
use anyhow::Result;
use dovetail_backends::poller::choose::Chosen;
use dovetail_backends::poller::{ListenSocket, PollerEntry, Sockets, choose, run_machine};
use dovetail_backends::sys::{clock, socket};
use dovetail_base::{ListenerId, Now};
use dovetail_config::{BackendParameters, Config};
use dovetail_seam::host::LoopHost;
use dovetail_seam::log_event;
use dovetail_seam::machine::Machine;
use dovetail_seam::poller::{OpenOptions, RingFeatures, SystemError};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::rc::Rc;
use std::sync::Arc;

/// An event loop that does not run yet.
#[derive(Debug)]
pub(crate) struct EventLoop {
    pub(crate) poller: Chosen,
    /// The pollers that CONFIG SET can switch to.
    pollers: &'static [PollerEntry],
    ring: RingFeatures,
    /// CONFIG SET cannot change the parameters of pollers.
    parameters: BackendParameters,
    pub(crate) sockets: Sockets,
    pub(crate) host: ServerLoopHost,
}

impl EventLoop {
    /// Chooses one of `pollers`, and reads the TLS certificates. Opens no listener yet.
    pub(crate) fn new(
        config: &Config,
        log: &Log,
        pollers: &'static [PollerEntry],
        outgoing: OutgoingFailures,
    ) -> Result<Self> {
        let poller = choose(pollers, config.network.poller.as_str())
            .map_err(|why| Error::unsupported(format!("Can't start the poller: {why}")))?;
        let tls = ServerTls::start(&config.tls, log, outgoing)
            .map_err(|why| why.wrap(format!("Can't set up TLS: {why}")))?;

        Ok(Self {
            poller,
            pollers,
            ring: RingFeatures {
                is_multishot: config.network.io_uring_multishot,
                has_try_sends: config.network.io_uring_try_sends,
                is_deferred: config.network.io_uring_defer_taskrun,
            },
            parameters: config.process.backend_parameters.clone(),
            sockets: Sockets::new()?.with_tls(Arc::<ServerTls>::clone(&tls)),
            host: ServerLoopHost {
                heartbeat: Heartbeat::default(),
                log: log.clone(),
                listeners: Rc::default(),
                unsent_bytes_max: Resources::now().unsent_bytes_max(),
                tls,
            },
        })
    }

    /// Opens the listeners. A test server has reserved its ports in `test`.
    pub(crate) fn listen(&self, config: &Config, test: Option<&Launch>) -> Result<()> {
        let reserved = test.map(Launch::take_reserved).unwrap_or_default();
        *self.host.listeners.borrow_mut() = Listeners::open(config, reserved, &self.host.log)?;
        Ok(())
    }

    /// The TCP addresses on which clients can connect.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.host.listeners.borrow().addresses()
    }

    /// Runs `machine` until it stops, and then removes the file of the unix socket. The poller reserves memory for
    /// `expected` connections. Fails if the poller fails, or if the sockets are lost in a switch to another poller.
    pub(crate) fn run(mut self, machine: &mut dyn Machine, expected: usize) -> Result<()> {
        let options = OpenOptions {
            ring: self.ring,
            ..OpenOptions::expecting(expected)
        };
        let ended = run_machine(
            self.pollers,
            &self.poller,
            self.sockets,
            options,
            &self.parameters,
            machine,
            &mut self.host,
        );
        self.host.listeners.borrow_mut().remove_files();
        Ok(ended?)
    }
}

/// Gives the event loop access to the process, such as its clock, listeners and certificates.
#[derive(Debug)]
pub(crate) struct ServerLoopHost {
    /// Tells the watchdog that the event loop is not blocked.
    pub(crate) heartbeat: Heartbeat,
    pub(crate) log: Log,
    pub(crate) listeners: Rc<RefCell<Listeners>>,
    /// See [`Resources::unsent_bytes_max`].
    unsent_bytes_max: Option<u32>,
    pub(crate) tls: Arc<ServerTls>,
}

impl LoopHost<ListenSocket> for ServerLoopHost {
    fn now(&mut self) -> Now {
        self.heartbeat.beat();
        clock::now()
    }

    fn needs_encryption(&self) -> bool {
        self.tls.is_on()
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, ListenSocket)> {
        let new = self.listeners.borrow_mut().take_new_sockets();
        for (id, listener) in &new {
            if self.unsent_bytes_max.is_some() && !id.purpose.is_for_nodes() {
                socket::limit_unsent(listener.as_fd(), self.unsent_bytes_max);
            }
        }
        new
    }

    fn on_finished(&mut self) {
        self.listeners.borrow().refuse_connections();
    }

    fn on_open_failed(&mut self, name: &str, error: SystemError, fallback: &str) {
        let line = format!("Can't open the poller {name}: {error}. Using {fallback} instead");
        self.log.line(log_event::POLLER_FAILED, &line);
    }

    fn on_listen_failed(&mut self, listener: ListenerId, fault: SystemError) {
        self.listeners.borrow_mut().remove(listener);
        let line = format!("Closed a listening socket that the poller can't use: {fault}");
        self.log.line(log_event::LISTEN_FAILED, &line);
    }
}
