//! The engine of a server with `enable-test-commands`.

use super::faults::close_after_lost_replies;
use super::{Testing, is_chosen_by_client, testing};
use crate::blocking::{UnblockReason, announce_own_changes, answer_unblocked_clients};
use crate::client::{Awaited, Conn, adopt_client, can_adopt, run_ready_clients};
use crate::expire::remove_all_due;
use crate::process::restore_process;
use crate::scripting::end_debug_child;
use crate::server_state::{ServerState, Tables};
use crate::{Engine, EngineOptions, StartError};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::Config;
use dovetail_resp::ReplyBuf;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::host::Host;
use dovetail_seam::machine::{Action, ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Close, Event, SystemError};
use std::collections::BTreeSet;
use std::fmt;

/// Makes the options of a fresh engine from the configuration at startup and the host of the former engine.
type MakeOptions = dyn FnMut(Config, Box<dyn Host>) -> Result<EngineOptions, String>;

/// How a [`TestEngine`] answers TEST.RESET.
pub enum Reset {
    /// It drops its engine, and creates another one with the options from this function. The function must remove the
    /// files of the former engine. Its error ends the server.
    With(Box<MakeOptions>),
    /// It replies with this error, which begins with an error code.
    Refused(&'static str),
}

impl fmt::Debug for Reset {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Reset").finish_non_exhaustive()
    }
}

/// The progress of TEST.RESET.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Serving,
    /// The caller has got all its earlier replies. The engine is replaced at the end of this iteration.
    Replacing(ConnId),
    /// The new engine has the connections. When it is ready, the caller gets its reply, and all of them go on.
    Starting(ConnId),
}

/// An [`Engine`] with the commands TEST.CLOCK, TEST.FAULT and TEST.RESET.
#[derive(Debug)]
pub struct TestEngine {
    /// The engine, or why TEST.RESET could not create one.
    engine: Result<Box<Engine>, SeamError>,
    /// The configuration at startup.
    config: Config,
    reset: Reset,
    phase: Phase,
    /// All connections, whichever feature they belong to.
    open: BTreeSet<ConnId>,
    /// The clients that have come from the former engine, and wait until the new one is ready.
    adopted: Vec<ConnId>,
    /// The wall time at which the first engine starts, frozen, in unix microseconds.
    frozen_start: Option<u64>,
    poller: &'static str,
}

impl TestEngine {
    /// The latest time to which the clock can be set.
    pub const UNIX_MS_MAX: u64 = super::commands::UNIX_MS_MAX.unsigned_abs();

    /// Creates an engine with an empty dataset. Its configuration should have `enable-test-commands`.
    ///
    /// # Errors
    /// Those of [`Engine::new`].
    pub fn new(options: EngineOptions, reset: Reset) -> Result<Self, StartError> {
        let config = options.config.clone();
        let refusal = match reset {
            Reset::With(_) => None,
            Reset::Refused(error) => Some(error),
        };
        Ok(Self {
            engine: Ok(create(options, None, refusal)?),
            config,
            reset,
            phase: Phase::Serving,
            open: BTreeSet::new(),
            adopted: Vec::new(),
            frozen_start: None,
            poller: "",
        })
    }

    /// Makes the engine start with its clock frozen at `unix_ms`. That time then decides which of the stored keys have expired.
    pub const fn start_frozen_at(&mut self, unix_ms: u64) {
        self.frozen_start = Some(unix_ms.saturating_mul(1000));
    }

    /// The present configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        (self.engine.as_ref()).map_or(&self.config, |engine| engine.config())
    }

    /// See [`Engine::needs_login`].
    #[must_use]
    pub fn needs_login(&self) -> bool {
        self.engine
            .as_ref()
            .is_ok_and(|engine| engine.needs_login())
    }

    /// The error that ended the engine, if there was one.
    #[must_use]
    pub fn error(&self) -> Option<&SeamError> {
        match &self.engine {
            Ok(engine) => engine.error(),
            Err(error) => Some(error),
        }
    }

    /// Replaces the engine. Only the host, the immutable [`Tables`] and the client connections pass to the new one. So no
    /// feature can leak state into the next test.
    fn replace_engine(
        &mut self,
        caller: ConnId,
        real: Now,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let Reset::With(make_options) = &mut self.reset else {
            return Ok(());
        };
        let no_engine = Err(SeamError::new(ErrorKind::Io, ""));
        let mut former =
            std::mem::replace(&mut self.engine, no_engine).map_err(|why| why.to_string())?;
        end_waits(&mut former);
        let controllers = std::mem::take(&mut testing(&mut former.server.clients).controllers);
        let mut conns = Vec::new();
        for &id in &self.open {
            conns.push((id, former.server.clients.remove(id)));
        }

        let (host, tables, former_config) = dismantle(*former);
        let options = make_options(self.config.clone(), host)?;
        let mut engine = create(options, Some(tables), None).map_err(|why| why.to_string())?;
        restore_process(&mut engine.server.ctx(), &former_config).map_err(|why| why.to_string())?;

        // Another value of `poller` may name the one that runs already.
        let switch_to = &mut engine.server.out.switch_to;
        switch_to.take_if(|poller| *poller == self.poller);
        let now = read_clock(&mut engine.server, real);
        engine.start(now, self.poller, out);

        let server = &mut engine.server;
        for (id, conn) in conns {
            let Some(conn) = conn.filter(|conn| id == caller || can_adopt(server, conn)) else {
                out.actions.push(Action::Close(id, Close::Now));
                continue;
            };
            adopt_client(server, *conn);
            server.clients.block(id);
            self.adopted.push(id);
            if controllers.contains(&id) {
                testing(&mut server.clients).add_controller(id);
            }
        }

        // The rules at startup may forbid a subscription that the test has allowed.
        for id in server.clients.update_users(&server.acl) {
            server.clients.close_now(id);
        }
        self.engine = Ok(engine);
        Ok(())
    }
}

/// Creates an engine whose clients are under the control of the test commands.
fn create(
    options: EngineOptions,
    tables: Option<Tables>,
    reset_refusal: Option<&'static str>,
) -> Result<Box<Engine>, StartError> {
    let mut engine = Box::new(Engine::with_tables(options, tables)?);
    let testing = Testing::new(reset_refusal);
    engine.server.clients.begin_testing(testing);
    Ok(engine)
}

/// Answers the blocked clients as if they had timed out, so that none of them takes the data of the next test.
/// A client that stays blocked is not adopted, and so loses its connection.
fn end_waits(engine: &mut Engine) {
    let server = &mut engine.server;
    engine.requests.run_cross_client_batch(server);

    // Some timeouts run a command, which is impossible while a script is suspended.
    if server.is_unit_suspended() {
        return;
    }

    for id in server.blocked.waiting_for(&is_chosen_by_client) {
        // The rest of a pipeline would run on the data of the next test.
        let conn = server.clients.get(id);
        if conn.is_some_and(|conn| conn.input().is_empty()) {
            server.blocked.unblock(id, UnblockReason::Timeout);
        }
    }
    answer_unblocked_clients(server);
    run_ready_clients(server, &mut engine.requests);
}

/// Ends the child processes of an engine, and drops all of it except its host, its tables and its configuration.
fn dismantle(mut engine: Engine) -> (Box<dyn Host>, Tables, Config) {
    let server = &mut engine.server;
    server.host.kill_child();
    for conn in server.debug_children.clone() {
        end_debug_child(server, conn);
    }
    let server = engine.server;
    let tables = Tables {
        commands: server.commands,
        catalog: server.acl.into_catalog(),
    };
    (server.host, tables, server.config)
}

/// Passes a reading of the real clocks to the test clock, and returns the time for the engine.
fn read_clock(server: &mut ServerState, real: Now) -> Now {
    testing(&mut server.clients).read_clock(real, &mut server.keyspace)
}

/// Does what is due by the test clock, and ends delays. The hooks of the engine then answer the clients.
fn run_timers(engine: &mut Engine, now: Now) {
    let server = &mut engine.server;
    server.now = now;
    engine.replicator.detect_stall(server);

    // A suspended script must find its keys unchanged.
    if !server.is_unit_suspended() {
        // A request may have taken a later reading before it changed the clock. That reading must not hide the change.
        let monotonic = server.latest_time().monotonic;
        server.keyspace.set_now(Now { monotonic, ..now });
        if testing(&mut server.clients).clock.settle() {
            remove_all_due(server);
            announce_own_changes(server);
        }
    }

    let testing = testing(&mut server.clients);
    testing.timers.fire(&testing.clock, &mut server.blocked);
    for conn in testing.faults.take_delayed(now.monotonic) {
        server.clients.wake(conn, Awaited::EndOfDelay);
    }
}

/// Sends the reply to TEST.RESET, and runs the requests that the `adopted` clients have sent meanwhile.
fn answer_reset(engine: &mut Engine, caller: ConnId, adopted: Vec<ConnId>) {
    let server = &mut engine.server;
    if server.clients.conn_to_write_to(caller).is_some() {
        server.as_client(caller, |dispatcher| dispatcher.ctx.reply.ok());
    }
    for conn in adopted {
        server.clients.unblock(conn);
    }
    run_ready_clients(server, &mut engine.requests);
}

impl Machine for TestEngine {
    fn start(&mut self, real: Now, poller: &'static str, out: &mut Outbox) {
        self.poller = poller;
        if let Ok(engine) = &mut self.engine {
            if let Some(unix_us) = self.frozen_start.take() {
                let clock = &mut testing(&mut engine.server.clients).clock;
                clock.read(real);
                clock.start_frozen(unix_us);
            }
            let now = read_clock(&mut engine.server, real);
            engine.start(now, poller, out);
        }
    }

    fn begin_iteration(&mut self, out: &mut Outbox) {
        if let Ok(engine) = &mut self.engine {
            engine.begin_iteration(out);
        }
    }

    fn on_event(&mut self, real: Now, event: Event<'_>, out: &mut Outbox) {
        let Ok(engine) = &mut self.engine else { return };
        if let Event::Accepted { conn, .. } = event {
            self.open.insert(conn);
        } else if let Event::Closed { conn, .. } = event {
            self.open.remove(&conn);
        }

        let now = read_clock(&mut engine.server, real);
        engine.on_event(now, event, out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.open.extend(result.ok());
        if let Ok(engine) = &mut self.engine {
            engine.on_connect_started(ticket, result);
        }
    }

    fn end_iteration(&mut self, real: Now, out: &mut Outbox) {
        let phase = self.phase;
        if let Phase::Replacing(caller) = phase {
            if let Err(why) = self.replace_engine(caller, real, out) {
                let message = format!("TEST.RESET has failed: {why}");
                self.engine = Err(SeamError::new(ErrorKind::Io, message));
            }
            self.phase = Phase::Starting(caller);
        }

        let Ok(engine) = &mut self.engine else { return };
        let now = read_clock(&mut engine.server, real);
        run_timers(engine, now);
        if let Phase::Starting(caller) = phase
            && !engine.server.is_loading()
        {
            self.phase = Phase::Serving;
            answer_reset(engine, caller, std::mem::take(&mut self.adopted));
        }

        // A request that has run since the last reading may have changed the clock.
        let now = read_clock(&mut engine.server, real);
        engine.end_iteration(now, out);
        close_after_lost_replies(&mut engine.server.clients);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        if let Ok(engine) = &mut self.engine {
            engine.drain_replies(send);
        }
    }

    fn wait_timeout(&mut self, real: Now) -> Option<Micros> {
        let Ok(engine) = &mut self.engine else {
            return Some(Micros(0));
        };
        let now = read_clock(&mut engine.server, real);
        let mut timeout = engine.wait_timeout(now);

        let clients = &mut engine.server.clients;
        if let (Phase::Serving, Some(caller)) = (self.phase, testing(clients).reset_caller) {
            let delayed = clients.get(caller).map(Conn::delayed);
            if delayed.is_none_or(|delayed| delayed.is_empty()) {
                self.phase = Phase::Replacing(caller);
            }
        }

        let testing = testing(clients);
        let timer = testing.timers.real_wait(&testing.clock);
        let delay = testing.faults.next_end_of_delay().minus(real.monotonic);
        let sleep = match self.phase {
            Phase::Serving => timer.min(delay),
            Phase::Replacing(_) | Phase::Starting(_) => Micros(0),
        };
        timeout = timeout.map(|timeout| timeout.min(sleep));
        timeout
    }

    fn is_finished(&self) -> bool {
        let engine = self.engine.as_deref();
        engine.ok().is_none_or(Engine::is_finished)
    }
}
