//! Runs commands. [`Runner::run`] asks `admission`, and then takes the steps of the table. `request` does the same for clients,
//! whose requests may also be queued or postponed, and skips the steps that a usual client does not need.
//!
//! | step | client | transaction | script | blocked client | primary | import |
//! | --- | --- | --- | --- | --- | --- | --- |
//! | `admission` | yes | yes | yes | yes | yes | yes |
//! | cold values | waits | at once | at once | at once | at once | at once |
//! | the handler, statistics, the record for log and replicas | yes | yes | yes | yes | yes | yes |
//! | effects | yes | yes | yes | yes | yes | yes |
//! | serves blocked clients | yes | after EXEC | after its end | the caller does | yes | yes |
//! | shown to MONITOR | yes | yes | as `lua` | | yes | |
//!
//! The commands of the append-only log have only `admission` and the handler (`replay`).
//! Invariant: a command inside another one gets a [`Runner`] of its own, so the outer one finds its context unchanged.

mod check;
mod debugger;
mod effects;
mod postpone;
mod record;
mod refuse;
mod replay;
mod reply_limit;
mod request;
mod role;
mod script;
mod script_reply;
mod transaction;
mod wake;

pub(crate) use check::are_replies_whole;
pub(crate) use debugger::{end_debug_child, next_relay, relay_to_children};
pub(crate) use replay::{ReplayError, find_command, replay_change, replay_logged, shown};
pub(crate) use role::abort_shutdown;
pub(crate) use script::{SuspendedScript, is_script_ready, run_script_slice};
pub(crate) use wake::{announce_own_changes, next_end_of_wait, retry_due_clients};

use crate::admission::{Source, admit};
use crate::memory_keeping::{Eviction, Fetching, fetch_now};
use crate::messages::{
    feed_monitors, note_read_keys, pass_on_changes, prefetch_read_key, show_script_to_monitors,
};
use crate::monitoring::{CommandStart, finish_command};
use crate::outbound::Outgoing;
use crate::waiting::Blocked;
use crate::world::{Orders, World};
use dovetail_base::{ConnId, DbIndex};
use dovetail_connections::SessionFlags;
use dovetail_context::{CmdError, CommandId, Ctx};
use dovetail_resp::{Args, Reply};
use dovetail_seam::machine::Outbox;
use dovetail_seam::outbound::OutboundConnections;
use record::{begin_record, end_record, expire_elements_before};
use reply_limit::run_with_reply_limit;
use script::ScriptEnd;

/// Whether the next request of the same connection may run now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    /// The next request may run.
    Continue,
    /// The command waits for a key, for replicas or for another server.
    Blocked,
    /// The next request may not run: the connection is being closed, or waits for its script or for a reload.
    Halt,
    /// The request has changed nothing, and runs again later.
    Postponed,
}

/// Runs commands on behalf of one connection.
pub(crate) struct Runner<'a> {
    pub(crate) ctx: Ctx<'a>,
    pub(crate) blocked: &'a mut Blocked,
    pub(crate) eviction: &'a mut Eviction,
    pub(crate) fetching: &'a mut Fetching,
    /// The suspended slow script, which runs one slice per turn. It is taken out of this field during a slice; then
    /// only `Scripts::busy` shows that the server is busy.
    pub(crate) suspended_script: &'a mut Option<Box<SuspendedScript>>,
    /// The clients that debug a script in a child process.
    pub(crate) debug_children: &'a mut Vec<ConnId>,
    /// The connections that the engine has opened to other servers.
    pub(crate) outbound: &'a mut OutboundConnections<Outgoing>,
    /// The actions that the event loop is asked to carry out.
    pub(crate) out: &'a mut Outbox,
    pub(crate) orders: &'a mut Orders,
}

impl Runner<'_> {
    /// A runner for a command that runs inside the present one.
    fn nested<'b>(&'b mut self, conn: ConnId, db: DbIndex, reply: Reply<'b>) -> Runner<'b> {
        Runner {
            ctx: self.ctx.nested(conn, db, reply),
            blocked: self.blocked,
            eviction: self.eviction,
            fetching: self.fetching,
            suspended_script: self.suspended_script,
            debug_children: self.debug_children,
            outbound: self.outbound,
            out: self.out,
            orders: self.orders,
        }
    }

    /// Runs a command if `source` may run it now.
    ///
    /// # Errors
    /// Why it may not. No reply was written.
    pub(crate) fn run(
        &mut self,
        source: Source<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<Flow, CmdError> {
        if !matches!(source, Source::Import) {
            // Forget the cached hash of the first key: it is matched by memory address, which another key may have
            // by now.
            self.ctx.first_key_hash = None;
        }
        admit(&mut self.ctx, source, command, args)?;
        if self.ctx.keyspace.tier().is_some() {
            fetch_now(&mut self.ctx, self.eviction, command, args)?;
        }
        Ok(self.run_admitted(source, command, args))
    }

    /// Runs a command that has passed `admission`.
    fn run_admitted(&mut self, source: Source<'_>, command: CommandId, args: &Args<'_>) -> Flow {
        let is_shown = !self.ctx.clients.monitors.is_empty()
            && !matches!(source, Source::Blocked | Source::Import);
        if is_shown {
            show_script_to_monitors(&mut self.ctx, command, args);
        }
        let is_tracked = self.ctx.tracking.is_on()
            && self
                .ctx
                .clients
                .has_flag(self.ctx.conn, SessionFlags::TRACKING);
        if is_tracked {
            prefetch_read_key(&self.ctx, command, args);
        }
        let mut flow = self.execute(command, args);
        if is_tracked {
            // Do this before the effects: they may run commands of blocked clients, which change the keys again.
            note_read_keys(&mut self.ctx, command, args);
        }
        if self.ctx.effects.any {
            flow = self.apply_effects(source, command, args);
        }
        if is_shown && flow != Flow::Postponed {
            let origin = matches!(source, Source::Script(_)).then_some("lua");
            feed_monitors(&mut self.ctx, command, args, origin);
        }
        flow
    }

    /// Runs the command's handler and any script that it starts, updates the statistics, and records the changes.
    /// The caller applies the other effects. Returns `Halt` if the script was suspended.
    #[inline(always)]
    fn execute(&mut self, command: CommandId, args: &Args<'_>) -> Flow {
        let ctx = &mut self.ctx;
        let row = ctx.commands.row(command);
        let spec = row.spec;
        debug_assert!(
            spec.accepts(args),
            "{} reads words that the request does not have",
            spec.name
        );
        debug_assert!(
            !ctx.effects.any,
            "{} would carry out the effects of the command before it",
            spec.name
        );
        ctx.command = command;
        let mut start = CommandStart::now(ctx);
        let changes = begin_record(ctx);
        if ctx.keyspace.has_expired_elements() {
            expire_elements_before(ctx, command, args);
        }
        let mut result = if row.limits_reply {
            run_with_reply_limit(ctx, spec.run, args)
        } else {
            (spec.run)(ctx, args)
        };
        if ctx.effects.run_script {
            match self.run_script(command, args, start.began_ns) {
                ScriptEnd::Over(outcome) => result = outcome,
                ScriptEnd::Suspended => return Flow::Halt,
            }
        }
        let ctx = &mut self.ctx;
        if ctx.effects.any && ctx.effects.wait.is_some() {
            // A command that blocks is counted in the statistics only when it ends.
            ctx.measured_ns = (ctx.stopwatch)();
        } else {
            if ctx.effects.any {
                start.began_ns = start.began_ns.saturating_sub(ctx.effects.computed_ns);
                ctx.observed.stats.count_earlier(ctx.effects.computed_ns);
            }
            finish_command(ctx, command, args, result, start);
        }
        if ctx.keyspace.has_changes() {
            pass_on_changes(ctx);
            // Blocked clients must wait until the whole transaction or script has ended.
            ctx.effects.any |= ctx.keyspace.has_ready();
        }
        if let Some(changes) = changes {
            end_record(ctx, command, args, changes, start.db);
        }
        Flow::Continue
    }
}

/// Runs `act` as the server itself, without a client (to change the role, for example), and applies its effects.
pub(crate) fn as_server(world: &mut World, act: impl FnOnce(&mut Ctx<'_>)) {
    let mut runner = world.server();
    act(&mut runner.ctx);
    runner.apply_own_effects();
}
