//! Command dispatch (`call` in Redis). [`Dispatcher::run`] asks `checks`, and then takes the steps of the table. `request`
//! does the same for clients, whose requests may also be queued or postponed, and skips the steps that a usual client does
//! not need.
//!
//! | step | client | transaction | script | blocked client | primary | import |
//! | --- | --- | --- | --- | --- | --- | --- |
//! | `checks` | yes | yes | yes | yes | yes | yes |
//! | cold values | waits | at once | at once | at once | at once | at once |
//! | the handler, statistics, propagation to AOF and replicas | yes | yes | yes | yes | yes | yes |
//! | effects | yes | yes | yes | yes | yes | yes |
//! | serves blocked clients | yes | after EXEC | after its end | the caller does | yes | yes |
//! | shown to MONITOR | yes | yes | as `lua` | | yes | |
//!
//! The commands of the AOF have only `checks` and the handler (`replay`).
//!
//! Invariants (decision 0005):
//! - A command inside another one gets a [`Dispatcher`] of its own, so the outer one finds its context unchanged.
//! - The server decides once, before the first write, whether a transaction or script is allowed to write.
//! - While a transaction or script is suspended, or `MIGRATE` is running, no other client can change data. Other
//!   clients also cannot see the changes that a suspended transaction or script has made.
//! - A flush blocks only the client that sent it, unless it is part of a transaction or script.

mod apply_effects;
mod checks;
mod effects;
mod import_source;
mod postpone;
mod propagate;
pub(crate) mod refuse;
mod replay;
mod reply_limit;
mod request;
mod request_info;
mod whole_replies;

pub(crate) use checks::redirect::{AfterDemotion, after_demotion, redirection};
pub(crate) use checks::rules::is_allowed_by_rules;
pub(crate) use checks::slots::{ScriptSlots, judge_slots};
pub(crate) use checks::snapshot::unit_awaits_snapshot;
pub(crate) use checks::{Refusal, ScriptLimits, Source, check_maxmemory};
pub(crate) use effects::Effects;
pub(crate) use propagate::{
    check, end_record, flush_propagation, flush_units, track_unsynced_keys, update_recording,
};
pub(crate) use refuse::refuse;
pub(crate) use replay::{ReplayError, find_command, replay_aof_command, replay_change, shown};
pub(crate) use request_info::{
    ACCESSES_KEYS, USES_DATA, commands_of_exec, each_key, flags_of_all, request_slots, runs_queue,
};
pub(crate) use whole_replies::are_replies_whole;

use crate::cluster::FanoutQueue;
use crate::ctx::{ServerCtx, call_handler, nested};
use crate::scripting::SuspendedScript;

use crate::client::SessionFlags;
use crate::evict::Eviction;
use crate::persistence::watch_save;
use crate::pubsub::pass_on_changes;
use crate::scripting::ScriptEnd;
use crate::stats::{
    CommandStart, feed_monitors, finish_command, restart_timing, show_script_to_monitors,
};
use crate::tiering::{Fetching, fetch_now};
use crate::tracking::{note_read_keys, prefetch_read_key};
use checks::admit;
use dovetail_base::{ConnId, DbIndex};
use dovetail_command::{CmdError, CommandId};
use dovetail_resp::{Args, Reply};
use propagate::{begin_record, expire_elements_before};
use reply_limit::run_long_read;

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
pub(crate) struct Dispatcher<'a> {
    pub(crate) ctx: ServerCtx<'a>,
    pub(crate) eviction: &'a mut Eviction,
    pub(crate) fetching: &'a mut Fetching,
    /// The suspended slow script, which runs one slice per iteration. It is taken out of this field during a slice; then
    /// only `Scripts::busy` shows that the server is busy.
    pub(crate) suspended_script: &'a mut Option<Box<SuspendedScript>>,
    /// The clients that debug a script in a child process.
    pub(crate) debug_children: &'a mut Vec<ConnId>,
    pub(crate) fanouts: &'a mut FanoutQueue,
}

impl Dispatcher<'_> {
    /// A dispatcher for a command that runs inside the present one.
    pub(crate) fn nested<'b>(
        &'b mut self,
        conn: ConnId,
        db: DbIndex,
        reply: Reply<'b>,
    ) -> Dispatcher<'b> {
        Dispatcher {
            ctx: nested(&mut self.ctx, conn, db, reply),
            eviction: self.eviction,
            fetching: self.fetching,
            suspended_script: self.suspended_script,
            debug_children: self.debug_children,
            fanouts: self.fanouts,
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
        watch_save(&mut self.ctx);
        if self.ctx.keyspace.tier().is_some() {
            fetch_now(&mut self.ctx, self.eviction, command, args)?;
        }
        Ok(self.run_admitted(source, command, args))
    }

    /// Runs the MIGRATE of a transaction or a script for the second time, after its transfer. It was admitted and shown
    /// to MONITOR the first time.
    pub(crate) fn complete_migration(&mut self, command: CommandId, args: &Args<'_>) {
        self.ctx.first_key_hash = None;
        self.run_admitted(Source::Blocked, command, args);
    }

    /// Runs a command that has passed `checks`, with the extra steps for MONITOR and client-side caching.
    fn run_admitted(&mut self, source: Source<'_>, command: CommandId, args: &Args<'_>) -> Flow {
        let is_monitored = !self.ctx.server.clients.monitors().is_empty()
            && !matches!(source, Source::Blocked | Source::Import);
        if is_monitored {
            show_script_to_monitors(&mut self.ctx, command, args);
        }

        let is_tracked = self.ctx.server.tracking.is_on()
            && self
                .ctx
                .server
                .clients
                .has_flag(self.ctx.conn, SessionFlags::TRACKING);
        if is_tracked {
            prefetch_read_key(&self.ctx, command, args);
        }

        let mut flow = if self.ctx.config.replication.import_mode && self.is_imported(command) {
            self.execute_imported(command, args)
        } else {
            self.execute(command, args)
        };
        if is_tracked {
            // Do this before the effects: they may run commands of blocked clients, which change the keys again.
            note_read_keys(&mut self.ctx, command, args);
        }

        if self.ctx.server.effects.any {
            flow = self.apply_effects(source, command, args);
        }

        if is_monitored && flow != Flow::Postponed {
            let origin = matches!(source, Source::Script(_)).then_some("lua");
            feed_monitors(&mut self.ctx, command, args, origin);
            // Do not charge the time for MONITOR to the next command.
            restart_timing(&mut self.ctx);
        }
        flow
    }

    /// Runs the command's handler and any script that it starts, updates the statistics, and propagates the changes.
    /// The caller applies the other effects. Returns `Halt` if the script was suspended.
    #[inline(always)]
    fn execute(&mut self, command: CommandId, args: &Args<'_>) -> Flow {
        let ctx = &mut self.ctx;
        let row = ctx.commands.row(command);
        let spec = row.spec;
        debug_assert!(
            spec.accepts(args),
            "{} reads arguments that the request does not have",
            spec.name
        );
        debug_assert!(
            !ctx.server.effects.any,
            "{} would carry out the effects of the command before it",
            spec.name
        );

        ctx.command = command;
        let mut start = CommandStart::now(ctx);
        // The keyspace's count of changes; `None` if neither the AOF nor a replica wants changes.
        let changes_before = begin_record(ctx);
        if ctx.keyspace.has_expired_elements() {
            expire_elements_before(ctx, command, args);
        }

        let mut result = if row.is_long_read {
            run_long_read(ctx, row, args)
        } else {
            call_handler(ctx, row.run, args)
        };
        // The handler of EVAL only prepares the script, because running it needs the whole dispatcher.
        if ctx.server.effects.run_script {
            ctx.server.effects.run_script = false;
            match self.run_script(command, args, start.began_ns) {
                ScriptEnd::Over(outcome) => result = outcome,
                ScriptEnd::Suspended => return Flow::Halt,
            }
        }

        let ctx = &mut self.ctx;
        if ctx.server.effects.any && ctx.server.effects.continues_command() {
            // A command that blocks, and EXEC, are counted in the statistics only when they end.
            restart_timing(ctx);
        } else {
            if ctx.server.effects.any {
                // A long computation has run before this call, and its time belongs to the command.
                let computed_ns = ctx.server.effects.computed_ns;
                start.began_ns = start.began_ns.saturating_sub(computed_ns);
                ctx.server.stats.count_earlier(computed_ns);
            }
            finish_command(ctx, command, args, result, start);
        }

        if ctx.keyspace.has_changes() {
            // Fail WATCH, and send keyspace notifications and cache invalidations. That time is not
            // charged to the next command.
            pass_on_changes(ctx);
            restart_timing(ctx);
            // Blocked clients must wait until the whole transaction or script has ended.
            ctx.server.effects.any |= ctx.keyspace.has_ready();
        }

        if let Some(changes_before) = changes_before {
            end_record(ctx, command, args, changes_before, start.db);
        }
        Flow::Continue
    }
}
