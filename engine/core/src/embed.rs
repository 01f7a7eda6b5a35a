//! The embedded engine: a library without sockets and a process, for one caller.

use crate::commands::SERVER_FAMILIES;
use crate::{Engine, EngineOptions, StartError};
use dovetail_base::{ConnId, ListenerId, Now};
use dovetail_command::Spec;
use dovetail_config::{Config, Facility, Selector, UnknownBackend};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_memory::HeapPages;
use dovetail_resp::{ReplyBuf, Value, ValueReader};
use dovetail_seam::compression::{CompressorEntry, compressor_names};
use dovetail_seam::disk::NullDisk;
use dovetail_seam::eviction::{PolicyEntry, maxmemory_policies, tiered_policies};
use dovetail_seam::host::{
    AllocatorHost, ConfigHost, ForkHost, HostError, LogHost, NetworkHost, ProcessHost, ProcessInfo,
};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::{Action, Machine, Outbox};
use dovetail_seam::parameters::Tunable;
use dovetail_seam::persistence::{PersistenceEntry, backend_names};
use dovetail_seam::poller::{Endpoint, Event, SocketInfo, SystemError};
use dovetail_seam::replication::{AckPolicyEntry, replication_modes};
use std::cell::RefCell;
use std::rc::Rc;

/// Enough room for the line ends and lengths that RESP adds for each argument.
const FRAMING_BYTES: usize = 24;

/// A host without a process: it logs nothing, and refuses every operation that needs a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullHost;

impl LogHost for NullHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl ProcessHost for NullHost {}

impl AllocatorHost for NullHost {}

impl ForkHost for NullHost {}

impl NetworkHost for NullHost {
    fn parse_endpoint(&mut self, _name: &str, _port: u16) -> Result<Endpoint, HostError> {
        Err(HostError::no_process())
    }
}

impl ConfigHost for NullHost {}

impl EngineOptions {
    /// The minimal arguments for `Engine::new`: no disk, no process, and the default configuration.
    #[must_use]
    pub fn bare(families: &'static [&'static [Spec]], seed: u64) -> Self {
        Self {
            server_families: SERVER_FAMILIES,
            families,
            modules: &[],
            indexes: &[],
            http_endpoints: &[],
            config: Config::default(),
            seed,
            pages: Rc::new(HeapPages),
            host: Box::new(NullHost),
            identity: ProcessInfo::default(),
            disk: Rc::new(RefCell::new(NullDisk)),
            persistence: &[],
            policies: &[],
            compressors: &[],
            cold: None,
            ack_policies: &[],
            replication_link: None,
            change_sink: None,
            outside_backends: Vec::new(),
            cluster: None,
            clock_ns: || 0,
            debugs_scripts: false,
        }
    }

    /// Limits the directives that select a backend of the engine to those that it has.
    pub(crate) fn register_backends(&mut self) -> Result<(), UnknownBackend> {
        let config = &mut self.config;
        config.register_backends(Selector::Persistence, backend_names(self.persistence))?;
        config.register_backends(Selector::MaxmemoryPolicy, maxmemory_policies(self.policies))?;
        config.register_backends(Selector::TieredPolicy, tiered_policies(self.policies))?;
        config.register_backends(Selector::Compressor, compressor_names(self.compressors))?;
        config.register_backends(Selector::AckPolicy, replication_modes(self.ack_policies))
    }

    /// The backends of all seams that have parameters.
    pub(crate) fn tunables(&self) -> Vec<Tunable> {
        let mut all = self.outside_backends.clone();
        all.extend(self.persistence.iter().map(PersistenceEntry::tunable));
        all.extend(self.policies.iter().map(PolicyEntry::tunable));
        all.extend(self.ack_policies.iter().map(AckPolicyEntry::tunable));
        all.extend(self.compressors.iter().map(CompressorEntry::tunable));
        all.retain(|backend| !backend.parameters.is_empty());
        all
    }

    /// Makes the configuration refuse the values that an engine with these options cannot carry out.
    pub(crate) fn declare_missing_facilities(&mut self) {
        let facilities = [
            (Facility::MemoryCounter, self.host.counts_memory()),
            (Facility::Persistence, !self.persistence.is_empty()),
            (Facility::ColdStore, self.cold.is_some()),
            (Facility::ChangeSink, self.change_sink.is_some()),
            (Facility::ClusterBus, self.cluster.is_some()),
            (Facility::ReplicationLink, self.replication_link.is_some()),
        ];
        for (facility, is_present) in facilities {
            if !is_present {
                self.config.declare_missing(facility);
            }
        }
    }
}

/// An engine with one client: the caller. If the engine closes the connection, a new one is made.
#[derive(Debug)]
pub struct Embedded {
    engine: Engine,
    out: Outbox,
    caller: ConnId,
    /// The bytes received so far of a large argument, and its full length.
    filling: Option<(Vec<u8>, usize)>,
}

impl Embedded {
    /// Starts an engine for one caller.
    ///
    /// # Errors
    /// As [`Engine::new`], and if the configuration needs sockets or a process, as `port` and `logfile` do. CONFIG SET
    /// refuses the same values.
    pub fn new(mut options: EngineOptions, now: Now) -> Result<Self, StartError> {
        for facility in [
            Facility::OwnProcess,
            Facility::ServerHost,
            Facility::Network,
        ] {
            options.config.declare_missing(facility);
        }

        let mut engine = Engine::new(options)?;
        let mut out = Outbox::default();
        // "none" is the name of the poller, as INFO shows it.
        engine.start(now, "none", &mut out);
        let caller = ConnId {
            slot: 0,
            generation: 0,
        };
        let mut embedded = Self {
            engine,
            out,
            caller,
            filling: None,
        };
        embedded.connect(now);
        Ok(embedded)
    }

    fn connect(&mut self, now: Now) {
        let here = Endpoint::Unix(String::new());
        let socket_info = Box::new(SocketInfo {
            peer: here.clone(),
            local: here,
            descriptor: -1,
        });
        let event = Event::Accepted {
            conn: self.caller,
            listener: ListenerId::clients(0),
            socket_info,
            certificate_users: None,
        };
        self.engine.on_event(now, event, &mut self.out);
    }

    /// The error that ended the engine, if there was one: the stored dataset cannot be loaded.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.engine.failure()
    }

    /// The databases, for reading values without a command. With a store for cold values, read them through
    /// `Tier::with_value`.
    #[must_use]
    pub fn keyspace(&self) -> &Keyspace {
        &self.engine.server.keyspace
    }

    /// Runs one request made of `argv` and returns the bytes of its reply.
    pub fn call(&mut self, now: Now, argv: &[&[u8]]) -> Vec<u8> {
        let len = argv.iter().map(|arg| arg.len() + FRAMING_BYTES).sum();
        let mut wire = Vec::with_capacity(len);
        if !argv.is_empty() {
            dovetail_aof::write::command(&mut wire, argv);
        }
        self.raw(now, &mut wire)
    }

    /// Like [`Self::call`], with parsed replies. Most commands have exactly one. A command that blocks has none: its reply
    /// comes with a later call.
    pub fn query(&mut self, now: Now, argv: &[&[u8]]) -> Vec<Value> {
        let mut reader = ValueReader::new(usize::MAX);
        reader.push(&self.call(now, argv));
        let mut values = Vec::new();
        loop {
            match reader.pull() {
                Ok(Some(value)) => values.push(value),
                Ok(None) => return values,
                // The engine writes valid RESP, so only the limit on nesting can refuse it.
                Err(_) => {
                    values.push(Value::Error(b"ERR the reply is nested too deeply".to_vec()));
                    return values;
                }
            }
        }
    }

    /// Passes bytes to the engine as a client would send them, and returns all replies.
    pub fn raw(&mut self, now: Now, wire: &mut [u8]) -> Vec<u8> {
        let mut answer = Vec::new();
        self.receive(now, wire);
        loop {
            self.engine.end_iteration(now, &mut self.out);
            self.refuse_to_connect();
            // A streamed reply goes on only after its last slice was taken.
            if self.engine.is_busy() && !self.engine.server.clients.is_streaming(self.caller) {
                continue;
            }
            self.engine.drain_replies(&mut |_, reply: &mut ReplyBuf| {
                reply.append_to(&mut answer);
                0
            });
            if !self.engine.is_busy() {
                break;
            }
        }
        #[cfg(test)]
        self.engine.check();
        self.act(now);
        answer
    }

    /// Gives the bytes of requests to the engine, as a poller would. If the engine has asked for a buffer
    /// to be filled with a large argument, the bytes go there first.
    fn receive(&mut self, now: Now, wire: &mut [u8]) {
        let mut rest = wire;
        while !rest.is_empty() {
            let Some((mut buffer, wanted)) = self.filling.take() else {
                let event = Event::Received {
                    conn: self.caller,
                    bytes: rest,
                };
                self.engine.on_event(now, event, &mut self.out);
                self.act(now);
                return;
            };

            let (part, after) = rest.split_at_mut((wanted - buffer.len()).min(rest.len()));
            buffer.extend_from_slice(part);
            rest = after;
            if buffer.len() < wanted {
                self.filling = Some((buffer, wanted));
            } else {
                let event = Event::Filled {
                    conn: self.caller,
                    buffer,
                };
                self.engine.on_event(now, event, &mut self.out);
                self.act(now);
            }
        }
    }

    /// Carries out the actions that the engine has requested, in place of a poller.
    fn act(&mut self, now: Now) {
        self.refuse_to_connect();
        for action in std::mem::take(&mut self.out.actions) {
            match action {
                Action::Fill { buffer, wanted, .. } => {
                    debug_assert!(self.filling.is_none(), "one argument at a time is filled");
                    self.filling = Some((buffer, wanted));
                }
                Action::Close(conn, _) => {
                    debug_assert_eq!(conn, self.caller, "there is only one client");
                    self.filling = None;
                    let result = Ok(());
                    self.engine
                        .on_event(now, Event::Closed { conn, result }, &mut self.out);
                    self.caller.generation = self.caller.generation.wrapping_add(1);
                    self.connect(now);
                }
                _ => {}
            }
        }
    }

    /// Reports that connections to other servers cannot be opened: there is no poller.
    fn refuse_to_connect(&mut self) {
        let error = SystemError::unsupported("this engine has no network");
        self.out.actions.retain(|action| {
            if let Action::Connect { ticket, .. } = action {
                self.engine.on_connect_started(*ticket, Err(error));
            }
            !matches!(action, Action::Connect { .. })
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_commands::FAMILIES;

    fn at(millis: u64) -> Now {
        Now {
            monotonic: dovetail_base::Micros::from_millis(millis),
            unix_us: millis * 1000,
        }
    }

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_request_is_answered() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1)).unwrap();
        assert_eq!(text(engine.call(at(1), &[b"SET", b"k", b"v"])), "+OK\r\n");
        assert_eq!(text(engine.call(at(1), &[b"GET", b"k"])), "$1\r\nv\r\n");
        assert_eq!(text(engine.call(at(1), &[b"INCR", b"n"])), ":1\r\n");
        let unknown = "-ERR unknown command 'nosuch', with args beginning with: 'a' \r\n";
        assert_eq!(text(engine.call(at(1), &[b"nosuch", b"a"])), unknown);
    }

    #[test]
    fn a_closed_connection_is_replaced_by_a_new_one() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1)).unwrap();
        engine.call(at(1), &[b"SET", b"k", b"v"]);
        engine.call(at(1), &[b"SELECT", b"5"]);
        assert_eq!(text(engine.call(at(1), &[b"QUIT"])), "+OK\r\n");
        assert_eq!(text(engine.call(at(1), &[b"GET", b"k"])), "$1\r\nv\r\n");
        let bad = text(engine.raw(at(1), b"*1\r\n!\r\n".to_vec().as_mut_slice()));
        assert!(bad.starts_with("-ERR Protocol error"), "{bad}");
        assert_eq!(text(engine.call(at(1), &[b"PING"])), "+PONG\r\n");
    }

    #[test]
    fn pipelined_requests_are_answered_in_order() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1)).unwrap();
        let mut wire = Vec::new();
        let mut expected = String::new();
        for n in 0..100 {
            wire.extend_from_slice(b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n");
            expected.push_str(&format!(":{}\r\n", n + 1));
        }
        assert_eq!(text(engine.raw(at(1), &mut wire)), expected);
    }

    #[test]
    fn a_request_received_in_two_pieces_gets_one_reply() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1)).unwrap();
        let wire = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nhello\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
        for cut in 1..wire.len() {
            let mut first = wire[..cut].to_vec();
            let mut second = wire[cut..].to_vec();
            let mut answer = engine.raw(at(1), &mut first);
            answer.extend(engine.raw(at(1), &mut second));
            assert_eq!(text(answer), "+OK\r\n$5\r\nhello\r\n", "cut at {cut}");
        }
    }

    #[test]
    fn exec_runs_all_queued_commands_or_none() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1)).unwrap();
        let mut wire = b"MULTI\r\nSET a 1\r\nINCR a\r\nEXEC\r\n".to_vec();
        let expected = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:2\r\n";
        assert_eq!(text(engine.raw(at(1), &mut wire)), expected);
        let mut wire = b"MULTI\r\nSET a 1 x y\r\nnosuch\r\nEXEC\r\nGET a\r\n".to_vec();
        let answer = text(engine.raw(at(1), &mut wire));
        assert!(
            answer.ends_with(
                "-EXECABORT Transaction discarded because of previous errors.\r\n$1\r\n2\r\n"
            ),
            "{answer}"
        );
    }

    #[test]
    fn get_does_not_return_an_expired_key() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1000)).unwrap();
        engine.call(at(1000), &[b"SET", b"k", b"v", b"PX", b"10"]);
        assert_eq!(text(engine.call(at(1005), &[b"GET", b"k"])), "$1\r\nv\r\n");
        assert_eq!(text(engine.call(at(1011), &[b"GET", b"k"])), "$-1\r\n");
    }

    #[test]
    fn a_subscriber_receives_the_messages_it_publishes() {
        let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), at(1)).unwrap();
        engine.raw(at(1), b"HELLO 3\r\n".to_vec().as_mut_slice());
        engine.raw(at(1), b"SUBSCRIBE c\r\n".to_vec().as_mut_slice());
        let answer = text(engine.raw(at(1), b"PUBLISH c hi\r\n".to_vec().as_mut_slice()));
        assert!(
            answer.contains(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n"),
            "{answer}"
        );
        assert!(answer.contains(":1\r\n"), "{answer}");
    }
}
