//! The `TEST.*` commands, with which a test controls the clock, injects faults and resets the server.
//!
//! Shape: [`TestEngine`] wraps the [`Engine`](crate::Engine). It replaces the wall clock, runs the timers of this feature,
//! and replaces the whole engine for TEST.RESET. Its clients have `SessionFlags::TESTED`, which sends their requests
//! down the slow path, and so through [`inject_fault`]. A server without `enable-test-commands` has neither the wrapper
//! nor the flag.
//! Invariant: the monotonic clock is always real, so replication, elections and the cluster bus never notice a jump.

mod clock;
pub(crate) mod commands;
mod engine;
mod faults;
mod timers;

pub(crate) use clock::Ages;
pub use engine::{Reset, TestEngine};
pub(crate) use faults::{close_behind_lost_reply, close_during_outage, inject_fault};

use crate::ctx::ServerCtx;
use clock::Clock;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_command::CommandId;
use dovetail_command::ctx::BlockedOn;
use dovetail_dataset::keyspace::Keyspace;
use faults::Faults;
use std::collections::BTreeSet;
use timers::Timers;

/// The state of the `TEST.*` commands.
#[derive(Debug)]
pub(crate) struct Testing {
    clock: Clock,
    timers: Timers,
    faults: Faults,
    /// The connections that were once allowed to run a `TEST.*` command. They keep that right, so that a fixture can
    /// clean up after a test that has changed the users.
    controllers: BTreeSet<ConnId>,
    /// The error of TEST.RESET, if this server cannot be reset.
    reset_refusal: Option<&'static str>,
    /// The client that waits for the reply to TEST.RESET.
    reset_caller: Option<ConnId>,
}

impl Testing {
    fn new(reset_refusal: Option<&'static str>) -> Self {
        Self {
            clock: Clock::default(),
            timers: Timers::default(),
            faults: Faults::default(),
            controllers: BTreeSet::new(),
            reset_refusal,
            reset_caller: None,
        }
    }

    /// Passes a reading of the real clocks to the test clock, and returns the time for the engine.
    pub(crate) fn read_clock(&mut self, real: Now, keyspace: &mut Keyspace) -> Now {
        let now = self.clock.read(real);
        keyspace.set_idle_clock(self.clock.elapsed());
        if let Some(unix_ms) = self.clock.set_to_ms() {
            keyspace.skip_rest_of_ms(unix_ms);
        }
        now
    }

    /// Whether the wall clock stands still.
    pub(crate) const fn is_frozen(&self) -> bool {
        self.clock.is_frozen()
    }

    /// Measures the ages of clients by the test clock.
    pub(crate) const fn ages(&self, now: Now) -> Ages<'_> {
        Ages::by_test_clock(&self.clock, now)
    }

    /// Whether `conn` may run `TEST.*` commands whatever its user may do now.
    pub(crate) fn is_controller(&self, conn: ConnId) -> bool {
        self.controllers.contains(&conn)
    }

    /// Notes that `conn` was allowed to run a `TEST.*` command.
    pub(crate) fn add_controller(&mut self, conn: ConnId) {
        self.controllers.insert(conn);
    }

    /// Forgets a client that has disconnected.
    pub(crate) fn forget(&mut self, conn: ConnId) {
        self.controllers.remove(&conn);
        self.faults.forget(conn);
    }

    /// Puts the timeout of a client that blocks on the test clock. Returns the deadline that remains on the real clock.
    pub(crate) fn take_timeout(
        &mut self,
        conn: ConnId,
        on: &BlockedOn,
        deadline: Option<Micros>,
        now: Now,
    ) -> Option<Micros> {
        // The other waits are for work of the servers, which takes real time.
        let is_chosen_by_client = is_chosen_by_client(on);
        let timeout = deadline.filter(|_| is_chosen_by_client);
        let wait = timeout.map(|deadline| deadline.minus(now.monotonic));
        let timeout = wait.map(|wait| self.clock.waited().plus(wait));
        self.timers.set_timeout(conn, timeout);
        deadline.filter(|_| !is_chosen_by_client)
    }

    /// Moves the time at which a blocked XREADGROUP runs again from `on` to the test clock.
    pub(crate) fn take_retry(&mut self, conn: ConnId, on: &mut BlockedOn, now: Now) {
        let retry_at = crate::blocking::retry_time(on).and_then(Option::take);
        let retry_at = retry_at.map(|at| self.clock.after(at.minus(now.monotonic)));
        self.timers.set_retry(conn, retry_at);
    }
}

/// Whether a client has asked for this wait, as with BLPOP or WAIT.
const fn is_chosen_by_client(on: &BlockedOn) -> bool {
    matches!(
        on,
        BlockedOn::Keys { .. } | BlockedOn::Replicas { .. } | BlockedOn::Durability { .. }
    )
}

/// Whether `command` is one of the `TEST.*` commands.
pub(crate) fn is_test_command(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    ctx.commands.row(command).full_name.starts_with("test.")
}

/// The state of this feature, for the code that only a [`TestEngine`] runs.
fn testing(clients: &mut crate::client::Clients) -> &mut Testing {
    let testing = clients.testing_mut();
    testing.expect("only a TestEngine has test commands and tested clients")
}
