//! An empty poller to copy: it serves one client that exists only in memory.
//!
//!     cargo run -p dovetail-server --example poller
//!
//! To add a poller, copy this file to `backends/src/poller/<name>.rs`, replace the client in memory by system
//! calls, and add a row to `POLLERS`. The comments say what each method must do. The conformance suite tests
//! the same promises for every row.

use dovetail_engine::base::{ConnId, Endpoint, ListenerId, Micros, Now};
use dovetail_engine::resp::ReplyBuf;
use dovetail_engine::seam::event_loop::EventLoop;
use dovetail_engine::seam::host::LoopHost;
use dovetail_engine::seam::machine::LoopCounters;
use dovetail_engine::seam::poller::{
    CallCounts, Close, Event, Poller, Reading, SocketInfo, SocketOptions, SystemError, WaitOptions,
    Wake,
};
use std::sync::Arc;

/// The only connection.
const CLIENT: ConnId = ConnId {
    slot: 0,
    generation: 0,
};

/// The next step of the pretend client: it connects, sends its request, waits for the reply, or disconnects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientAction {
    Connects,
    Sends,
    Listens,
    Leaves,
}

struct InMemory {
    step: ClientAction,
    /// The request of the client.
    request: Vec<u8>,
    /// The reply that the client has received.
    reply: Vec<u8>,
}

/// A waker that does nothing, because the event loop of this example never sleeps.
struct NoWaker;

impl Wake for NoWaker {
    fn wake(&self) {}
}

impl Poller for InMemory {
    const NAME: &'static str = "in-memory";
    type ListenSocket = ();
    type Sockets = ();

    /// Required: reserve what the kernel needs, or return the error of the system call.
    fn open(_expected: usize) -> Result<Self, SystemError> {
        Ok(Self {
            step: ClientAction::Connects,
            request: Vec::new(),
            reply: Vec::new(),
        })
    }

    /// Required to switch pollers while clients are connected: register every socket, with its unsent bytes.
    fn adopt(&mut self, _sockets: Self::Sockets) -> Result<(), SystemError> {
        Ok(())
    }

    /// Required to switch pollers: cancel everything in the kernel first, then return the sockets.
    fn release(self) -> Self::Sockets {}

    /// Required: accept connections from now on. Here the client connects by itself.
    fn listen(&mut self, _listener: ListenerId, _socket: ()) -> Result<(), SystemError> {
        Ok(())
    }

    /// Required: close the listener and keep its connections.
    fn unlisten(&mut self, _listener: ListenerId) {}

    /// May stay empty if the poller has no socket options.
    fn set_options(&mut self, _options: SocketOptions) {}

    /// Required for replication, `MIGRATE` and Sentinel, which open connections.
    fn connect(&mut self, _peer: &Endpoint) -> Result<ConnId, SystemError> {
        let errno = 38; // ENOSYS
        Err(SystemError {
            op: "connect",
            errno,
        })
    }

    /// Required: submit what is queued, then sleep until there is an event or `options.timeout` is over. Here
    /// there is always an event or nothing to wait for.
    fn wait(&mut self, _options: WaitOptions) -> Result<(), SystemError> {
        Ok(())
    }

    /// Required: one event for each call, and `None` when this iteration has no more. Lend the received bytes;
    /// do not copy them.
    fn next(&mut self) -> Option<Event<'_>> {
        match self.step {
            ClientAction::Connects => {
                self.step = ClientAction::Sends;
                let here = Endpoint::Unix(String::new());
                Some(Event::Accepted {
                    conn: CLIENT,
                    listener: ListenerId::clients(0),
                    socket_info: Box::new(SocketInfo {
                        peer: here.clone(),
                        local: here,
                        descriptor: -1,
                    }),
                    certificate_users: None,
                })
            }
            ClientAction::Sends => {
                self.step = ClientAction::Listens;
                Some(Event::Received {
                    conn: CLIENT,
                    bytes: &mut self.request,
                })
            }
            ClientAction::Listens => None,
            ClientAction::Leaves => {
                self.step = ClientAction::Listens;
                Some(Event::Closed {
                    conn: CLIENT,
                    result: Ok(()),
                })
            }
        }
    }

    /// Required: take the whole reply and leave the buffer empty. Send what the kernel accepts now, and keep
    /// the rest.
    fn send(&mut self, _conn: ConnId, reply: &mut ReplyBuf) {
        self.reply.extend(std::mem::take(reply).to_vec());
    }

    /// Required: return the number of reply bytes that the kernel has not accepted yet.
    fn unsent(&self, _conn: ConnId) -> usize {
        0
    }

    /// Required for large values: receive into `buffer` until it has `wanted` bytes, then report `Filled`.
    fn fill(&mut self, _conn: ConnId, _buffer: Vec<u8>, _wanted: usize) {}

    /// Required: stop or resume reading, so that a blocked client cannot fill the memory.
    fn pause(&mut self, _conn: ConnId, _reading: Reading) {}

    /// Required: report exactly one `Closed`, as the last event of the connection.
    fn close(&mut self, _conn: ConnId, _how: Close) {
        self.step = ClientAction::Leaves;
    }

    /// Required if other threads must end a wait: disk syncs, name lookups, signals.
    fn waker(&self) -> Arc<dyn Wake> {
        Arc::new(NoWaker)
    }

    /// May return zeros: the counts of system calls are only shown in INFO.
    fn calls(&self) -> CallCounts {
        CallCounts::default()
    }
}

/// The host of this example. Its clock always shows the same time.
struct Frozen;

impl LoopHost<()> for Frozen {
    fn now(&mut self) -> Now {
        Now {
            monotonic: Micros(1),
            unix_us: 1,
        }
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, ())> {
        Vec::new()
    }

    fn on_listen_failed(&mut self, _listener: ListenerId, _error: SystemError) {}
}

/// Runs the engine over the poller until the client has its reply.
fn reply_to(request: &str) -> Result<String, Box<dyn std::error::Error>> {
    let mut engine = dovetail_engine::Engine::new(dovetail_engine::options(1))?;
    let mut poller = InMemory::open(1)?;
    poller.request = request.as_bytes().to_vec();
    let mut event_loop = EventLoop::begin(
        LoopCounters::default(),
        &mut engine,
        &mut Frozen,
        InMemory::NAME,
    );
    while poller.reply.is_empty() {
        event_loop.tick(&mut poller, &mut engine, &mut Frozen)?;
    }
    Ok(String::from_utf8(poller.reply)?)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    use std::io::Write as _;
    let reply = reply_to("ECHO hello\r\n")?;
    Ok(std::io::stdout().write_all(reply.as_bytes())?)
}

#[test]
fn the_engine_answers_over_the_empty_poller() {
    assert_eq!(reply_to("ECHO hello\r\n").unwrap(), "$5\r\nhello\r\n");
}
