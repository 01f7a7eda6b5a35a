//! An I/O thread, which serves some of the connections with a poller of its own.
//!
//! Shape: the poller gives the connections other ids than the engine, so that its table has no gaps. `ConnIds`
//! knows both. Received bytes are copied into a batch for the event loop; the replies of an iteration arrive in another
//! batch. A large value is received into a buffer of the event loop, which travels to the thread and back. Before
//! that, the thread pauses the input of the connection, and reports the pause after all bytes that it has received.
//! Invariants: the thread receives nothing while the event loop has too much unread input, so that a flood stays in
//! the kernel. The thread carries out requests even then.

use super::SystemPoller;
use super::batches::{Completions, Ending, IoCompletion, IoRequest, Requests};
use super::exchange::{Batch as _, Mailbox, Sleeper};
use super::ids::ConnIds;
use crate::poller::sockets::{Conn, Fill, Pending, Sockets, detach};
use crate::poller::tls::{Session, TlsState};
use crate::sys::alloc::Account;
use crate::sys::eventfd::Waker;
use crate::sys::{process, system_error};
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Event, OpenOptions, Reading, Share, SystemError};
use std::sync::{Arc, OnceLock};
use std::thread::{Builder, JoinHandle};

/// The thread adds no further batch while the event loop has this many unread bytes. A batch is one iteration of the
/// thread's poller, so the event loop gets at most one share more than that.
pub(super) const WAITING_BYTES_MAX: usize = Share::Client.bytes();

/// The queues between the event loop and one thread, and whether either of them sleeps.
#[derive(Debug)]
pub(super) struct Queues {
    pub(super) requests: Mailbox<Requests>,
    pub(super) completions: Mailbox<Completions>,
    /// The I/O thread's sleep flag, which tells the event loop when it must wake the thread.
    pub(super) thread: Sleeper,
    /// The event loop's sleep flag and waker, with which all I/O threads wake it.
    event_loop: Arc<(Sleeper, Arc<Waker>)>,
    /// The I/O thread's waker once its poller is open, or the reason why the poller could not be opened.
    opened: OnceLock<Result<Arc<Waker>, SystemError>>,
}

impl Queues {
    pub(super) fn new(event_loop: &Arc<(Sleeper, Arc<Waker>)>) -> Arc<Self> {
        Arc::new(Self {
            requests: Mailbox::default(),
            completions: Mailbox::default(),
            thread: Sleeper::default(),
            event_loop: Arc::clone(event_loop),
            opened: OnceLock::new(),
        })
    }

    fn wake_event_loop(&self) {
        let (sleeper, waker) = &*self.event_loop;
        if sleeper.needs_waking() {
            waker.nudge();
        }
    }
}

/// Everything that a thread gives back when it ends, with the ids that the engine uses.
#[derive(Debug, Default)]
pub(super) struct Returned {
    pub(super) conns: Vec<(Conn, Option<Box<Session>>)>,
    /// The completions that the thread has not handed to the event loop yet.
    pub(super) completions: Completions,
    /// Events of encrypted sockets that the thread has taken from its poller and not decrypted yet. The event loop
    /// processes them.
    pub(super) socket_events: Vec<Pending>,
}

/// A thread that serves connections.
pub(super) type Thread = JoinHandle<Result<Returned, SystemError>>;

/// The code of an I/O thread: [`serve`] for one type of poller.
type Serve = fn(Setup, Option<Box<TlsState>>, Arc<Queues>) -> Result<Returned, SystemError>;

/// Says which poller an I/O thread opens.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) options: OpenOptions,
    pub(super) serve: Serve,
}

/// Starts a thread, and waits until it has opened its poller. `tls` has the certificates, if the poller encrypts.
pub(super) fn start(
    number: usize,
    setup: Setup,
    tls: Option<Box<TlsState>>,
    queues: Arc<Queues>,
) -> Result<(Thread, Arc<Waker>), SystemError> {
    let account = Account::current();
    let shared = Arc::clone(&queues);
    let work = move || {
        let _entered = account.enter();
        let _exit_guard = ExitGuard(Arc::clone(&shared));
        process::set_patient(true);
        (setup.serve)(setup, tls, shared)
    };
    let thread = Builder::new().name(format!("io-{number}")).spawn(work);
    let thread = thread.map_err(|error| system_error("pthread_create", &error))?;
    let waker = queues.opened.wait().clone()?;
    Ok((thread, waker))
}

/// The error of a thread that has panicked.
pub(super) const FAILED: SystemError =
    SystemError::described("a thread that serves connections has failed");

/// The error of a thread that hangs.
pub(super) const HANGS: SystemError =
    SystemError::described("a thread that serves connections does not answer");

/// Opens a poller, and serves connections with it until the event loop tells the thread to end.
pub(super) fn serve<P: SystemPoller>(
    setup: Setup,
    tls: Option<Box<TlsState>>,
    queues: Arc<Queues>,
) -> Result<Returned, SystemError> {
    let mut opened = open::<P>(setup, tls);
    let waker = opened.as_mut().map(|poller| poller.sockets().waker());
    // The event loop waits for this result, so publish it even after a failure.
    let waker = queues.opened.get_or_init(|| waker.map_err(|error| *error));
    let poller = opened?;
    let waker = waker.clone()?;

    Worker {
        poller,
        waker,
        queues,
        ids: ConnIds::default(),
        requests: Requests::default(),
        completions: Completions::default(),
        reply: ReplyBuf::new(),
        ending: None,
    }
    .run()
}

fn open<P: SystemPoller>(setup: Setup, tls: Option<Box<TlsState>>) -> Result<P, SystemError> {
    let mut poller = P::open(setup.options)?;
    if tls.is_some() {
        let mut sockets = Sockets::new()?;
        sockets.tls = tls;
        poller.adopt(sockets)?;
    }
    Ok(poller)
}

/// Tells the event loop that the thread has ended, also if it has panicked.
struct ExitGuard(Arc<Queues>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.opened.get_or_init(|| Err(FAILED));
        self.0.completions.put(&mut Completions {
            is_last: true,
            ..Completions::default()
        });
        self.0.wake_event_loop();
    }
}

struct Worker<P> {
    poller: P,
    waker: Arc<Waker>,
    queues: Arc<Queues>,
    ids: ConnIds,
    requests: Requests,
    completions: Completions,
    reply: ReplyBuf,
    ending: Option<Ending>,
}

impl<P: SystemPoller> Worker<P> {
    /// The loop of an I/O thread: executes requests, delivers completions, and waits for its sockets.
    /// Returns the connections that go back to the event loop.
    fn run(mut self) -> Result<Returned, SystemError> {
        let mut is_busy = false;
        loop {
            if self.queues.requests.take(&mut self.requests) {
                self.execute_requests();
            }
            self.deliver();
            match self.ending {
                None => {}
                Some(Ending::Return) => return Ok(self.end()),
                Some(Ending::Close) => return Ok(Returned::default()),
            }

            if is_busy {
                self.poller.wait(Some(Micros(0)))?;
            } else {
                // Announce the sleep before the last look, so that a later request wakes this thread.
                self.queues.thread.begin_sleep();
                let has_requests = self.queues.requests.take_surely(&mut self.requests);
                if !has_requests {
                    self.poller.wait(None)?;
                }
                self.queues.thread.end_sleep();
                if has_requests {
                    // Queue the replies and poll again: some pollers send only during their next wait.
                    self.execute_requests();
                    is_busy = true;
                    continue;
                }
            }
            is_busy = self.take_events();
        }
    }

    /// Executes the batch of requests from the event loop. They name connections by the engine's ids,
    /// which `ids` maps to those of this thread's poller.
    fn execute_requests(&mut self) {
        let Self {
            poller,
            ids,
            requests,
            completions,
            reply,
            ..
        } = self;

        let mut copied = requests.copied.as_slice();
        let mut replies = requests.replies.iter_mut();
        for request in requests.list.drain(..) {
            match request {
                IoRequest::Serve(conn, session) => {
                    let machine_id = conn.id;
                    let reading = conn.reading;
                    let id = poller.sockets().table.insert(*conn);
                    ids.add(machine_id, id, reading);
                    if let (Some(session), Some(tls)) = (session, poller.encryption()) {
                        tls.put(id, session);
                        tls.resume_later(id);
                    }
                    poller.resume(id);
                }
                IoRequest::Send(machine_id, len) => {
                    let (bytes, rest) = copied.split_at(len);
                    copied = rest;
                    reply.tail().extend_from_slice(bytes);
                    send(poller, ids, completions, machine_id, reply);
                }
                IoRequest::SendWhole(machine_id) => {
                    let reply = replies.next().expect("each request has its reply");
                    send(poller, ids, completions, machine_id, reply);
                }
                IoRequest::Pause(machine_id, reading) => {
                    if let Some(id) = ids.poller_id(machine_id)
                        && ids.set_reading(id, reading)
                    {
                        poller.pause(id, reading);
                    }
                }
                // Pause receiving, so that the event loop can pass a buffer for a large value.
                IoRequest::Hold(machine_id) => {
                    if let Some(id) = ids.poller_id(machine_id) {
                        ids.expect_large(id);
                        hold(poller, ids, completions, id);
                    }
                }
                // Resume after `Hold`, and receive into the buffer `fill` if there is one.
                IoRequest::GoOn(machine_id, fill) => {
                    if let Some(id) = ids.poller_id(machine_id) {
                        go_on(poller, ids, id, fill);
                    }
                }
                IoRequest::SetShare(machine_id, share) => {
                    if let Some(id) = ids.poller_id(machine_id) {
                        poller.set_share(id, share);
                    }
                }
                IoRequest::Close(machine_id, how) => {
                    if let Some(id) = ids.poller_id(machine_id) {
                        poller.close(id, how);
                    }
                }
                IoRequest::MakeRoom => {
                    if let Some(tls) = poller.encryption() {
                        tls.make_room();
                    }
                }
            }
        }

        self.ending = requests.ending.take().or(self.ending);
        requests.clear();
    }

    /// Takes the events of this iteration, and tells the event loop. Returns whether there were any.
    fn take_events(&mut self) -> bool {
        let mut has_events = false;
        while self.ending.is_none()
            && let Some(event) = self.poller.next()
        {
            has_events = true;
            if let Some(id) = add_completion(event, &mut self.ids, &mut self.completions) {
                hold(&mut self.poller, &mut self.ids, &mut self.completions, id);
            }
        }
        self.deliver();
        has_events
    }

    /// Gives the batch to the event loop. Waits while the event loop has too much unread input.
    fn deliver(&mut self) {
        while !self.completions.is_empty() && self.ending.is_none() {
            self.completions.calls = self.poller.stats().calls;
            self.completions.counters.clear();
            self.poller.report_counters(&mut self.completions.counters);
            let Self {
                queues,
                completions,
                ..
            } = self;
            if queues.completions.put_up_to(WAITING_BYTES_MAX, completions) {
                return self.queues.wake_event_loop();
            }
            self.wait_for_room();
        }
    }

    /// Waits until the event loop has taken the last batch or has sent requests. Carries out such requests.
    fn wait_for_room(&mut self) {
        // Empty the eventfd first: old wakeups that the poller has not read would end the sleep at once.
        self.waker.reset();
        self.queues.thread.begin_sleep();
        let has_requests = self.queues.requests.take_surely(&mut self.requests);
        if !has_requests && !self.queues.completions.has_room(WAITING_BYTES_MAX) {
            self.waker.sleep();
        }
        self.queues.thread.end_sleep();
        self.execute_requests();
    }

    /// Returns all connections and undelivered events to the event loop.
    fn end(mut self) -> Returned {
        for id in self.ids.held() {
            go_on(&mut self.poller, &mut self.ids, id, None);
        }
        gather(self.poller.release(), self.ids, self.completions)
    }
}

/// Collects the connections and events in the `sockets` of an ending thread, under the ids that the engine uses.
fn gather(mut sockets: Sockets, mut ids: ConnIds, mut completions: Completions) -> Returned {
    let mut returned = Returned::default();
    let mut tls = sockets.tls.take();
    for event in tls.iter_mut().flat_map(|tls| tls.take_events()) {
        add_completion(event, &mut ids, &mut completions);
    }

    for pending in sockets.pending.drain(..) {
        let conn = pending.event_conn().zip(tls.as_mut());
        let is_encrypted = conn.is_some_and(|(id, tls)| tls.session(id).is_some());
        // `Pending::Resume` is not needed: buffered input stays with its connection.
        if let Pending::Event(event) = pending {
            let event = ids.with_machine_id(event);
            if is_encrypted {
                returned.socket_events.push(Pending::Event(event))
            } else {
                completions.add_event(event)
            }
        }
    }

    for id in sockets.table.ids() {
        if let Some(mut conn) = sockets.table.remove(id) {
            conn.id = ids.machine_id(id);
            let session = tls.as_mut().and_then(|tls| tls.take(id));
            returned.conns.push((conn, session));
        }
    }
    returned.completions = completions;
    returned
}

/// Sends a reply. If the kernel does not accept all of it, adds a completion for the event loop to `completions`.
fn send<P: SystemPoller>(
    poller: &mut P,
    ids: &mut ConnIds,
    completions: &mut Completions,
    machine_id: ConnId,
    reply: &mut ReplyBuf,
) {
    let Some(id) = ids.poller_id(machine_id) else {
        return reply.clear(0);
    };
    let taken = ids.count_taken(id, reply.len());
    let before = poller.unsent(id);
    poller.send(id, reply);
    let unsent = poller.unsent(id);
    if before == 0 && unsent > 0 {
        completions.add_stalled(machine_id, unsent, taken);
    }
}

/// Stops receiving from a connection until the event loop tells it to resume.
fn hold<P: SystemPoller>(
    poller: &mut P,
    ids: &mut ConnIds,
    completions: &mut Completions,
    id: ConnId,
) {
    if let Some(machine_id) = ids.hold(id) {
        poller.pause(id, Reading::Off);
        completions.list.push(IoCompletion::Held(machine_id));
    }
}

/// Resumes receiving from a connection. If `fill` is given, the next bytes go into that buffer for a large value.
fn go_on<P: SystemPoller>(poller: &mut P, ids: &mut ConnIds, id: ConnId, fill: Option<Box<Fill>>) {
    let reading = ids.go_on(id);
    if let Some(fill) = fill {
        ids.expect_large(id);
        poller.fill(id, fill.buffer, fill.wanted);
    }
    poller.pause(id, reading);
}

/// Adds a poller event to the completions for the event loop. Returns the connection if a large value seems to begin.
fn add_completion(
    event: Event<'_>,
    ids: &mut ConnIds,
    completions: &mut Completions,
) -> Option<ConnId> {
    match detach(event) {
        Err((conn, bytes)) => {
            let (machine_id, is_large) = ids.on_received(conn, bytes.len());
            completions.add_received(machine_id, bytes);
            return is_large.then_some(conn);
        }
        Ok(Event::Stalled { conn, unsent }) => {
            completions.add_stalled(ids.machine_id(conn), unsent, ids.taken(conn));
        }
        Ok(Event::Woken) => {}
        Ok(event) => completions.add_event(ids.with_machine_id(event)),
    }
    None
}
