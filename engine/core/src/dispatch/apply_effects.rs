//! Applies the effects of a command: the work that its handler cannot do itself and asks the engine to do.

use super::checks::Source;
use super::effects::{Effects, RESTART_FAILED, Reload, SHUTDOWN_FAILED};
use super::postpone::{postpone, wait_for_computation};
use super::{Dispatcher, Flow};
use crate::client::{Awaited, SessionFlags, WritePause, pause_writes, resume_writes};
use crate::ctx::Caller as _;
use crate::persistence::{begin_background, prepare_shutdown, switch_log};
use crate::pubsub::{deliver, drop_subscriptions};
use crate::replication::{PrimaryConn, abort_shutdown, apply_role_change, roles};
use crate::server_state::Shutdown;
use crate::stats::reply_with_error;
use dovetail_base::ids::PRIMARY;
use dovetail_command::ctx::{BlockedOn, HostError};
use dovetail_command::{CmdError, CommandId, Wait};
use dovetail_config::ShutdownOptions;
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::log_event;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::Close;

impl Dispatcher<'_> {
    /// Applies the effects of the command that has just run, and serves the clients that are blocked on keys it has changed.
    #[cold]
    pub(super) fn apply_effects(
        &mut self,
        source: Source<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> Flow {
        let mut effects = std::mem::take(self.ctx.server.effects);
        debug_assert!(!effects.run_script, "the script of this command never runs");
        debug_assert_eq!(
            effects.migrate.is_some(),
            matches!(effects.wait, Some(Wait::Event(BlockedOn::Migration, _))),
            "a client waits for a migration exactly while there is one"
        );
        self.carry_out(&mut effects);
        let ctx = &mut self.ctx;
        let flow = match effects.wait {
            Some(Wait::Computation(computation)) => wait_for_computation(ctx, computation),
            Some(Wait::Store) => postpone(ctx, Awaited::Store),
            Some(Wait::Slice) => postpone(ctx, Awaited::Slice),
            Some(Wait::Nodes(fanout)) => {
                let request = ctx.session().commands;
                self.pending.fanouts.push((ctx.conn, request, fanout));
                postpone(ctx, Awaited::Nodes)
            }
            Some(Wait::Event(on, deadline)) if ctx.may_block() => {
                let retry = effects.retry_as.as_ref().map_or(*args, OwnedArgs::args);
                self.blocked.block(ctx, on, deadline, command, &retry);
                Flow::Blocked
            }
            Some(Wait::Event(..)) | None => {
                let halting = SessionFlags::CLOSING | SessionFlags::BLOCKED;
                let session = ctx.server.clients.session(ctx.conn);
                let is_halted = session.is_none_or(|session| session.flags.intersects(halting));
                if is_halted || matches!(self.pending.shutdown, Shutdown::Requested(_)) {
                    Flow::Halt
                } else {
                    Flow::Continue
                }
            }
        };
        debug_assert!(
            !self.ctx.server.effects.any,
            "an effect has effects of its own, which belong to no command"
        );
        // No other command may run inside a transaction or a script, even if the script is suspended.
        let is_outermost = matches!(source, Source::Client | Source::Primary | Source::Import);
        if is_outermost && self.ctx.server.scripts.busy.is_none() {
            self.serve_ready_keys();
        }
        flow
    }

    /// Carries out the effects of work that the server did without a client, such as a role change.
    pub(super) fn apply_own_effects(&mut self) {
        let mut effects = std::mem::take(self.ctx.server.effects);
        debug_assert!(effects.wait.is_none(), "the server itself cannot wait");
        self.carry_out(&mut effects);
    }

    /// Carries out all effects except those that make the client wait.
    fn carry_out(&mut self, effects: &mut Effects) {
        for publication in &effects.publish {
            deliver(&mut self.ctx, publication);
        }
        if effects.run_transaction {
            self.run_transaction();
        }
        if let Some(what) = effects.background_save {
            begin_background(&mut self.ctx, what);
        }
        if let Some(changes) = effects.switch_log.take() {
            switch_log(&mut self.ctx, changes);
        }
        if let Some(reload) = effects.reload {
            self.request_reload(reload);
        }
        for left in effects.close_primaries.drain(..) {
            self.close_primary_conn(left);
        }
        if effects.role_changed {
            apply_role_change(&mut self.ctx, self.blocked);
        }
        if effects.abort_failover {
            self.abort_failover();
        }
        self.apply_effects_on_clients(effects);
        self.apply_effects_on_loop(effects);
        if let Some(asked) = effects.migrate.take() {
            pause_writes(&mut self.ctx, WritePause::Migration);
            self.pending.migration = Some((asked, self.ctx.conn));
        }
    }

    /// Closes the connection to a former primary, and removes a half-received snapshot.
    fn close_primary_conn(&mut self, left: PrimaryConn) {
        if let Some(conn) = self.ctx.server.clients.get_mut(PRIMARY) {
            conn.session.client_id = 0;
        }
        if let Some(ticket) = left.ticket() {
            self.outbound
                .close(ticket, Close::Now, &mut self.out.actions);
        }
        if let PrimaryConn::Receiving(_, receiving) = left
            && let Some(file) = receiving.file
        {
            let disk = self.ctx.server.persistence.disk();
            disk.borrow_mut().close(file.id);
            disk.borrow_mut().start_removal(&file.path);
        }
    }

    /// Closes the connection to the primary. The server reconnects.
    fn disconnect_primary(&mut self) {
        let primary = self.ctx.server.replication.primary();
        if let Some(ticket) = primary.and_then(|primary| primary.conn.ticket()) {
            self.outbound.disconnect(ticket, &mut self.out.actions);
        }
    }

    fn apply_effects_on_clients(&mut self, effects: &Effects) {
        for (conn, how) in &effects.unblock {
            self.blocked.unblock(*conn, *how);
        }
        for conn in &effects.kill {
            // A client that kills itself still gets the reply.
            if *conn == self.ctx.conn {
                self.ctx.server.clients.close_after_reply(*conn);
            } else if *conn == PRIMARY {
                self.disconnect_primary();
            } else {
                self.ctx.server.clients.close_now(*conn);
                drop_subscriptions(self.ctx.server.clients, self.ctx.server.pubsub, *conn);
            }
        }
        if let Some(pause) = effects.pause {
            self.ctx.server.clients.pause = pause;
            self.ctx.keyspace.keeps_expired = self.ctx.keeps_expired();
            if pause.is_none() {
                self.ctx.server.clients.postponed.wake();
            }
        }
    }

    fn apply_effects_on_loop(&mut self, effects: &Effects) {
        if let Some(name) = effects.switch_poller {
            // Naming the current poller cancels a switch that was asked for earlier in this iteration.
            self.out.switch_to =
                Some(name).filter(|name| *name != self.ctx.server.stats.counters.poller);
        }
        if let Some(closed) = &effects.close_listeners {
            self.out
                .actions
                .extend(closed.iter().map(|listener| Action::Unlisten(*listener)));
            self.out.listeners_changed = true;
        }
        if effects.apply_socket_options {
            self.out.actions.push(Action::Options(
                self.ctx.host.socket_options(self.ctx.config),
            ));
        }
        if let Some(paused) = effects.pause_cron {
            self.pending.is_cron_paused = paused;
        }
        if effects.abort_shutdown {
            let line = "Shutdown manually aborted.";
            self.ctx.host.log(log_event::STOP_ABORTED, line);
            abort_shutdown(&mut self.ctx, self.blocked);
        }
        if let Some(request) = effects.shutdown {
            match prepare_shutdown(&mut self.ctx, request) {
                Ok(()) => self.pending.shutdown = Shutdown::Requested(request),
                Err(()) => reply_with_error(&mut self.ctx, &CmdError::fixed(SHUTDOWN_FAILED)),
            }
        }
        if let Some(pause) = effects.restart {
            if prepare_shutdown(&mut self.ctx, ShutdownOptions::default()).is_ok() {
                let HostError(why) = self.ctx.host.restart(pause);
                let line = format!("Can't restart: {why}");
                self.ctx.host.log(log_event::RESTART_FAILED, &line);
            }
            reply_with_error(&mut self.ctx, &CmdError::fixed(RESTART_FAILED));
        }
    }

    /// Requests a DEBUG RELOAD or DEBUG LOADAOF for the end of this iteration, and blocks the client until then.
    fn request_reload(&mut self, reload: Reload) {
        if self.pending.reload.is_some() || !self.ctx.may_block() {
            let text = "ERR the dataset cannot be reloaded inside a transaction or script, or twice at once";
            reply_with_error(&mut self.ctx, &CmdError::fixed(text));
            return;
        }
        self.ctx.server.clients.block(self.ctx.conn, false);
        self.pending.reload = Some((reload, self.ctx.conn));
    }

    /// Aborts a failover: this server stays the primary, or becomes it again.
    fn abort_failover(&mut self) {
        if !self.ctx.server.replication.cancel_failover_wait() {
            let line = "MASTER MODE enabled (failover aborted)";
            self.ctx.host.log(log_event::FAILOVER_ABORTED, line);
            roles::become_primary(&mut self.ctx);
            self.apply_own_effects();
        }
        resume_writes(&mut self.ctx, WritePause::Failover);
    }
}
