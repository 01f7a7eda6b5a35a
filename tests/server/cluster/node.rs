//! A Dovetail node on real sockets: the cluster bus without a server for clients beside it.

use anyhow::{Context, Result};
use dovetail_backends::poller::{ListenSocket, POLLERS, Sockets, choose, run_machine};
use dovetail_backends::sys::{clock, socket};
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_cluster::{BusOptions, ClusterBus, ClusterHost, ClusterRecord, NodeAddress, Settings};
use dovetail_config::BackendParameters;
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::{HostError, LoopHost};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, OpenOptions, SystemError};
use dovetail_tests::process::free_port;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

/// Something that the thread of the node does with its bus.
type Task = Box<dyn FnOnce(&mut ClusterBus) + Send>;

/// A running node. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct DovetailNode {
    tasks: Option<Sender<Task>>,
    thread: Option<JoinHandle<()>>,
}

impl DovetailNode {
    /// Starts a new node with this node timeout.
    pub(crate) fn start(node_timeout: Micros) -> Result<Self> {
        let bus_port = free_port()?;
        let (tasks, receiver) = channel();
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, bus_port));
        let listener = socket::listen_tcp(to, 64)?;
        let thread = std::thread::spawn(move || {
            let parts = BusOptions {
                host: Box::new(MemoryHost),
                record: ClusterRecord::default(),
                settings: Settings {
                    node_timeout,
                    ..Settings::default()
                },
                address: NodeAddress {
                    ip: None,
                    name: None,
                    port: 1,
                    secondary_port: 0,
                    bus_port,
                },
                seed: u64::from(bus_port),
                tls: false,
            };
            let mut machine = TaskMachine {
                bus: ClusterBus::new(parts, clock::now()),
                tasks: receiver,
                is_over: false,
            };
            let mut host = ListenHost {
                listeners: vec![(ListenerId::clients(0), listener)],
            };
            let epoll = choose(POLLERS, "epoll").expect("there is epoll");
            let sockets = Sockets::new().expect("there are descriptors");
            run_machine(
                POLLERS,
                &epoll,
                sockets,
                OpenOptions::expecting(16),
                &BackendParameters::default(),
                &mut machine,
                &mut host,
            )
            .expect("epoll works");
        });
        Ok(Self {
            tasks: Some(tasks),
            thread: Some(thread),
        })
    }

    /// Calls `run` with the bus, on the thread of the node.
    pub(crate) fn with<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut ClusterBus) -> T + Send + 'static,
    ) -> Result<T> {
        let (reply, replies) = channel();
        let task: Task = Box::new(move |bus| {
            // Without a receiver the test is over.
            drop(reply.send(run(bus)));
        });
        let tasks = self.tasks.as_ref().context("the node runs")?;
        tasks.send(task).ok().context("the node has ended")?;
        replies.recv().context("the node has ended")
    }
}

impl Drop for DovetailNode {
    fn drop(&mut self) {
        self.tasks = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
            && !std::thread::panicking()
        {
            panic!("the node has panicked");
        }
    }
}

/// The file is not kept: these nodes do not restart.
#[derive(Debug)]
struct MemoryHost;

impl ClusterHost for MemoryHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, _text: &str) -> Result<(), HostError> {
        Ok(())
    }
}

struct ListenHost {
    listeners: Vec<(ListenerId, ListenSocket)>,
}

impl LoopHost<ListenSocket> for ListenHost {
    fn now(&mut self) -> Now {
        clock::now()
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, ListenSocket)> {
        std::mem::take(&mut self.listeners)
    }

    fn on_listen_failed(&mut self, _listener: ListenerId, error: SystemError) {
        panic!("the poller does not take the listener: {error}");
    }
}

/// The bus, with tasks between its turns.
struct TaskMachine {
    bus: ClusterBus,
    tasks: Receiver<Task>,
    is_over: bool,
}

impl Machine for TaskMachine {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.bus.start(now, poller, out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.bus.on_event(now, event, out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.bus.on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        loop {
            match self.tasks.try_recv() {
                Ok(task) => task(&mut self.bus),
                Err(std::sync::mpsc::TryRecvError::Empty) => break,
                Err(std::sync::mpsc::TryRecvError::Disconnected) => {
                    self.is_over = true;
                    break;
                }
            }
        }
        self.bus.end_iteration(now, out);
        self.bus.check();
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        self.bus.drain_replies(send);
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        self.bus.wait_timeout(now)
    }

    fn is_finished(&self) -> bool {
        self.is_over || self.bus.is_finished()
    }
}
