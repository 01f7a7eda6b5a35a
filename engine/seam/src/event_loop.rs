//! The event loop: waits for events, gives them to the machine, and sends its replies.
//!
//! This is the only code that is compiled once for each poller, so it stays small.

use super::busy_poll::BusyPoll;
use super::host::LoopHost;
use super::machine::{Action, LoopCounters, Machine, Outbox};
use super::poller::{Event, Layers, OpenOptions, Poller, Switchable, SystemError, Target};
use dovetail_base::Now;

/// Why an event loop has ended.
#[derive(Debug)]
pub enum LoopEnd<Sockets> {
    /// The machine (the program that the loop runs) has ended.
    Finished,
    /// The machine wants to continue with another poller.
    Switch {
        /// The name of that poller.
        to: &'static str,
        /// All sockets, with their unread and unsent bytes.
        sockets: Sockets,
        /// The counters so far.
        counters: LoopCounters,
    },
    /// The poller could not be opened; the sockets that it should have adopted are unchanged.
    OpenFailed {
        /// All sockets, with their unread and unsent bytes.
        sockets: Sockets,
        /// The counters so far.
        counters: LoopCounters,
        /// Why the poller could not be opened.
        error: SystemError,
    },
}

/// The next step of the event loop after an iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IterationOutcome {
    /// The loop runs another iteration.
    Again,
    /// The loop ends, because the machine is finished.
    Finished,
    /// The loop ends, and a new one starts with the poller of this name.
    Switch(&'static str),
}

/// Runs `machine` over the poller `P` until the machine is finished or asks for another poller.
/// The caller, `backends::poller::run_machine`, then starts the next loop. `sockets` and `counters` are those of the
/// previous loop.
///
/// # Errors
/// When the poller cannot adopt a socket, or can no longer wait.
pub fn run_event_loop<P: Switchable>(
    sockets: P::Sockets,
    counters: LoopCounters,
    options: OpenOptions,
    machine: &mut dyn Machine,
    host: &mut dyn LoopHost<P::ListenSocket>,
) -> Result<LoopEnd<P::Sockets>, SystemError> {
    let mut poller = match P::open(options) {
        Ok(poller) => poller,
        Err(error) => {
            return Ok(LoopEnd::OpenFailed {
                sockets,
                counters,
                error,
            });
        }
    };
    poller.adopt(sockets)?;

    let mut event_loop = EventLoop::begin(counters, machine, host, P::NAME, P::LAYERS);
    loop {
        match event_loop.tick(&mut poller, machine, host)? {
            IterationOutcome::Again => {}
            IterationOutcome::Finished => {
                // The connections are closed when the poller is dropped.
                host.on_finished();
                return Ok(LoopEnd::Finished);
            }
            IterationOutcome::Switch(to) => {
                let counters = event_loop.end(&mut poller, machine);
                return Ok(LoopEnd::Switch {
                    to,
                    sockets: poller.release(),
                    counters,
                });
            }
        }
    }
}

/// The state of an event loop between two iterations. The simulation uses it to run one iteration at a time.
#[derive(Debug)]
pub struct EventLoop {
    out: Outbox,
    counters: LoopCounters,
    poller_name: &'static str,
    layers: Layers,
}

impl EventLoop {
    /// Starts the machine on the poller called `name`, which has `layers`.
    pub fn begin<ListenSocket>(
        counters: LoopCounters,
        machine: &mut dyn Machine,
        host: &mut dyn LoopHost<ListenSocket>,
        name: &'static str,
        layers: Layers,
    ) -> Self {
        let mut out = Outbox::default();
        machine.start(host.now(), name, &mut out);
        out.listeners_changed = true;
        out.counters.busy_poll = counters.busy_poll;
        Self {
            out,
            counters,
            poller_name: name,
            layers,
        }
    }

    /// Waits once, handles every event that arrived, and sends the replies.
    ///
    /// # Errors
    /// When the poller can no longer wait.
    pub fn tick<P: Poller>(
        &mut self,
        poller: &mut P,
        machine: &mut dyn Machine,
        host: &mut dyn LoopHost<P::ListenSocket>,
    ) -> Result<IterationOutcome, SystemError> {
        let out = &mut self.out;
        let counters = &mut self.counters;
        apply_actions(poller, machine, out);
        if std::mem::take(&mut out.listeners_changed) {
            let lacks_encryption = !self.layers.tls && host.needs_encryption();
            if lacks_encryption || self.layers.threads != out.wants_threads {
                // Restart the same poller, to add TLS or to add or remove I/O threads. The next loop takes the new
                // listeners.
                return Ok(IterationOutcome::Switch(self.poller_name));
            }
            take_listeners(poller, self.layers, host);
        }

        let before = host.now();
        let mut timeout = machine.wait_timeout(before);
        if out.busy_poll.is_enabled() {
            let counts = &mut counters.busy_poll;
            let busy_poll = &mut out.busy_poll;
            timeout = busy_poll.next_wait(timeout, before.monotonic, counters.events, counts);
            out.counters.busy_poll = *counts;
        }
        poller.wait(timeout)?;
        let now = host.now();
        debug_assert!(
            now.monotonic >= before.monotonic,
            "the monotonic clock went back"
        );

        counters.waits += 1;
        out.counters.waits = counters.waits;
        let stats = poller.stats();
        let calls = stats.calls.after(counters.calls);
        debug_assert!(
            calls.syscalls >= out.counters.calls.syscalls,
            "the number of system calls never falls"
        );
        out.counters.calls = calls;
        if !stats.threads.is_empty() {
            out.thread_loads.clear();
            out.thread_loads.extend_from_slice(stats.threads);
        }
        out.poller_counters.clear();
        poller.report_counters(&mut out.poller_counters);
        machine.begin_iteration(out);

        dispatch_events(poller, machine, out, counters, now);
        out.counters.events = counters.events;

        machine.end_iteration(now, out);
        machine.drain_replies(&mut |conn, reply| {
            poller.send(conn, reply);
            debug_assert!(
                reply.is_empty(),
                "the poller left a part of the reply, which would be sent again"
            );
            poller.unsent(conn)
        });
        apply_actions(poller, machine, out);
        Ok(self.outcome(machine))
    }

    /// Decides at the end of an iteration whether the loop goes on.
    fn outcome(&mut self, machine: &mut dyn Machine) -> IterationOutcome {
        if machine.is_finished() {
            return IterationOutcome::Finished;
        }
        let to = self.out.switch_to.take();
        debug_assert_ne!(
            to,
            Some(self.poller_name),
            "all sockets would move to the same poller"
        );
        to.map_or(IterationOutcome::Again, IterationOutcome::Switch)
    }

    /// Applies the machine's last actions before the poller releases its sockets, and returns the counters. New
    /// listeners are left for the next loop.
    pub fn end<P: Poller>(mut self, poller: &mut P, machine: &mut dyn Machine) -> LoopCounters {
        apply_actions(poller, machine, &mut self.out);
        self.counters.calls = poller.stats().calls.after(self.counters.calls);
        self.counters
    }
}

/// Gives the new listeners of the host to the poller.
fn take_listeners<P: Poller>(
    poller: &mut P,
    layers: Layers,
    host: &mut dyn LoopHost<P::ListenSocket>,
) {
    for (listener, socket) in host.take_new_listeners() {
        assert!(
            layers.tls || !listener.purpose.uses_tls(),
            "clients would send their passwords without encryption"
        );
        if let Err(error) = poller.listen(listener, socket) {
            host.on_listen_failed(listener, error);
        }
    }
}

/// Gives the machine each event that the poller has, and counts them in `counters`.
#[inline(always)]
fn dispatch_events<P: Poller>(
    poller: &mut P,
    machine: &mut dyn Machine,
    out: &mut Outbox,
    counters: &mut LoopCounters,
    now: Now,
) {
    while let Some(event) = poller.next() {
        debug_assert!(
            !matches!(&event, Event::Received { bytes, .. } if bytes.is_empty()),
            "an event without input: the end of the input has an event of its own"
        );
        counters.events += 1;
        machine.on_event(now, event, out);

        // Tell the machine whose input comes next, so that it can prefetch that client's state.
        while let Some(conn) = poller.coming() {
            machine.expect(conn);
        }
        if !out.actions.is_empty() {
            // Apply the actions before taking the next event, because `fill` and `pause` change what
            // that event is.
            apply_actions(poller, machine, out);
        }
    }
}

/// Passes the machine's requests in `out` to the poller, in their order.
fn apply_actions<P: Poller>(poller: &mut P, machine: &mut dyn Machine, out: &mut Outbox) {
    for action in out.actions.drain(..) {
        match action {
            Action::Fill {
                conn,
                buffer,
                wanted,
            } => {
                debug_assert!(
                    buffer.len() <= wanted,
                    "the buffer has {} bytes already, but only {wanted} are wanted",
                    buffer.len()
                );
                poller.fill(conn, buffer, wanted);
            }
            Action::Connect {
                ticket,
                peer,
                tls_host,
            } => {
                let started = poller.connect(Target {
                    peer: &peer,
                    tls_host: tls_host.as_ref(),
                });
                machine.on_connect_started(ticket, started);
            }
            Action::Pause(conn, reading) => poller.pause(conn, reading),
            Action::SetShare(conn, share) => poller.set_share(conn, share),
            Action::Close(conn, how) => poller.close(conn, how),
            Action::Options(options) => {
                poller.set_options(options);
                out.busy_poll = BusyPoll::new(options.busy_poll);
                out.wants_threads = options.io_threads > 1;
                out.listeners_changed = true;
            }
            Action::Unlisten(listener) => poller.unlisten(listener),
        }
    }
}
