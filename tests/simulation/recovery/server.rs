//! A server process: an engine on the simulated disk, and the connections to it.

use super::model::{Data, Model, Value, reply_len, text_request};
use dovetail_backends::eviction::POLICIES;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_config::Config;
use dovetail_engine::{Engine, EngineOptions, options};
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::ProcessInfo;
use dovetail_seam::machine::{Action, Machine, Outbox};
use dovetail_seam::poller::{Endpoint, Event, SocketInfo};
use dovetail_tests::sim::{SimDisk, SimProcess};
use std::cell::RefCell;
use std::rc::Rc;

/// Loading with more iterations counts as hanging.
const LOADING_ITERATIONS_MAX: u32 = 10_000;
/// A request without a reply after this many iterations counts as hanging.
const ANSWER_ITERATIONS_MAX: u32 = 1_000;

/// The readings of both clocks at this time.
pub(crate) fn at(us: u64) -> Now {
    Now {
        monotonic: Micros(us),
        unix_us: 1_700_000_000_000_000 + us,
    }
}

/// An engine with its process and connections.
pub(crate) struct SimServer {
    pub(crate) engine: Engine,
    pub(crate) process: SimProcess,
    disk: SimDisk,
    out: Outbox,
    conns: u32,
}

/// A connection, and the bytes that it has received in an iteration.
pub(crate) type ReplyBytes = (usize, Vec<u8>);

impl SimServer {
    /// Starts an engine on `disk`, which has not loaded anything yet.
    pub(crate) fn begin(disk: &SimDisk, config: Config, pid: u32, now: Now) -> Self {
        Self::begin_with(disk, config, pid, now, |_| {})
    }

    /// Like [`Self::begin`], with parts that `adjust` has changed.
    pub(crate) fn begin_with(
        disk: &SimDisk,
        config: Config,
        pid: u32,
        now: Now,
        adjust: impl FnOnce(&mut EngineOptions),
    ) -> Self {
        Self::try_begin(disk, config, pid, now, adjust).expect("the engine starts")
    }

    /// Like [`Self::begin_with`], on a disk that may fail: an engine with a cold store reads files at once.
    pub(crate) fn try_begin(
        disk: &SimDisk,
        config: Config,
        pid: u32,
        now: Now,
        adjust: impl FnOnce(&mut EngineOptions),
    ) -> Result<Self, String> {
        let process = SimProcess::new(disk.clone(), u64::from(pid));
        let mut options = EngineOptions {
            config,
            host: process.host(),
            identity: ProcessInfo {
                pid,
                ..ProcessInfo::default()
            },
            disk: Rc::new(RefCell::new(disk.clone())),
            persistence: PERSISTENCE_MODES,
            policies: POLICIES,
            ..options(u64::from(pid))
        };
        adjust(&mut options);
        let options = dovetail_tests::tiered::apply(options);
        let mut engine = Engine::new(options).map_err(|error| error.to_string())?;
        let mut out = Outbox::default();
        engine.start(now, "none", &mut out);
        Ok(Self {
            engine,
            process,
            disk: disk.clone(),
            out,
            conns: 0,
        })
    }

    /// Runs turns until the dataset is loaded, or the simulated machine has crashed.
    pub(crate) fn load(&mut self, now: Now) {
        let mut iterations = 0;
        while !self.process.is_ready() && self.engine.failure().is_none() && !self.disk.is_dead() {
            self.tick(now);
            self.disk.tick();
            iterations += 1;
            assert!(iterations < LOADING_ITERATIONS_MAX, "loading hangs");
        }
    }

    /// Opens a connection; returns its number.
    pub(crate) fn connect(&mut self, now: Now) -> usize {
        let here = Endpoint::Unix(String::new());
        let event = Event::Accepted {
            conn: name(self.conns),
            listener: ListenerId::clients(0),
            socket_info: Box::new(SocketInfo {
                peer: here.clone(),
                local: here,
                descriptor: -1,
            }),
            certificate_users: None,
        };
        self.engine.on_event(now, event, &mut self.out);
        self.conns += 1;
        self.conns as usize - 1
    }

    /// Delivers bytes from a connection.
    pub(crate) fn deliver(&mut self, now: Now, conn: usize, bytes: &[u8]) {
        let mut bytes = bytes.to_vec();
        let conn = name(u32::try_from(conn).expect("few connections"));
        let event = Event::Received {
            conn,
            bytes: &mut bytes,
        };
        self.engine.on_event(now, event, &mut self.out);
        self.act();
    }

    /// Lets the engine run all requests that have arrived.
    pub(crate) fn run(&mut self, now: Now) {
        self.engine.on_event(now, Event::Woken, &mut self.out);
    }

    /// Whether the engine has shut down.
    pub(crate) fn is_over(&self) -> bool {
        self.engine.is_finished()
    }

    /// Whether the engine spills its values; see [`dovetail_tests::tiered`].
    pub(crate) fn is_tiered(&self) -> bool {
        self.engine.keyspace().tier().is_some()
    }

    /// Whether a request waits for cold values.
    pub(crate) fn has_waiting_request(&self) -> bool {
        let tier = self.engine.keyspace().tier();
        tier.is_some_and(|tier| !tier.waiting_clients().is_empty())
    }

    /// The current offset of the change stream.
    pub(crate) fn feed_end(&mut self) -> u64 {
        self.engine.propagation().end_offset()
    }

    /// Ends an iteration; returns the replies.
    pub(crate) fn tick(&mut self, now: Now) -> Vec<ReplyBytes> {
        self.engine.end_iteration(now, &mut self.out);
        self.engine.check_deadlines();
        let mut received = Vec::new();
        self.engine
            .drain_replies(&mut |conn, reply: &mut ReplyBuf| {
                received.push((conn.slot as usize, reply.to_vec()));
                0
            });
        self.engine.check();
        self.act();
        received
    }

    /// Checks that the engine requests no action that needs a poller.
    fn act(&mut self) {
        // A client that waits for cold values is paused. Its requests are delivered all the same, as those on their way are.
        let may_pause = self.is_tiered();
        for action in self.out.actions.drain(..) {
            let is_idle = match action {
                Action::Pause(..) => may_pause,
                _ => matches!(action, Action::Options(_) | Action::SetShare(..)),
            };
            assert!(is_idle, "unexpected action {action:?}");
        }
    }

    /// Sends a command and returns the reply; empty if the machine crashes.
    fn ask(&mut self, now: Now, conn: usize, words: &[&str]) -> Vec<u8> {
        let mut mine = Vec::new();
        self.deliver(now, conn, &text_request(words));
        for _ in 0..ANSWER_ITERATIONS_MAX {
            for (who, bytes) in self.tick(now) {
                if who == conn {
                    mine.extend(bytes);
                }
            }
            if self.disk.is_dead() {
                return Vec::new();
            }
            if !mine.is_empty() {
                return mine;
            }
            self.disk.tick();
        }
        panic!("{words:?} is not answered");
    }

    /// Reads the whole dataset over a new connection; `None` if the machine crashes.
    pub(crate) fn dataset(&mut self, now: Now) -> Option<Model> {
        let conn = self.connect(now);
        let mut seen = Model::default();
        for db in 0..2 {
            self.ask(now, conn, &["SELECT", &db.to_string()]);
            for key in items(&self.ask(now, conn, &["KEYS", "*"])) {
                let key = String::from_utf8(key).expect("keys are text");
                let deadline = self.ask(now, conn, &["PEXPIRETIME", &key]);
                let deadline = String::from_utf8_lossy(deadline.get(1..)?);
                let deadline = deadline.trim().parse().ok();
                let data = match self.ask(now, conn, &["TYPE", &key]).as_slice() {
                    b"+list\r\n" => {
                        let all = self.ask(now, conn, &["LRANGE", &key, "0", "-1"]);
                        Data::List(items(&all).into())
                    }
                    _ => Data::Text(items(&self.ask(now, conn, &["GET", &key])).pop()?),
                };
                seen.keys.insert((db, key), Value { data, deadline });
            }
        }
        (!self.disk.is_dead()).then_some(seen)
    }
}

fn name(slot: u32) -> ConnId {
    ConnId {
        slot,
        generation: 1,
    }
}

/// The strings in a reply, which is an array or a single string.
fn items(reply: &[u8]) -> Vec<Vec<u8>> {
    if reply.is_empty() {
        return Vec::new();
    }
    let line = reply.windows(2).position(|pair| pair == b"\r\n");
    let line = line.expect("a reply") + 2;
    if reply[0] == b'$' {
        return vec![reply[line..reply.len() - 2].to_vec()];
    }
    let mut all = Vec::new();
    let mut rest = &reply[line..];
    while let Some(len) = reply_len(rest) {
        all.extend(items(&rest[..len]));
        rest = &rest[len..];
        if rest.is_empty() {
            break;
        }
    }
    all
}
