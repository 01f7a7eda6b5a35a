//! Applying the effects of a command: what its handler requests from the engine, because it cannot
//! do it itself.

use super::accept::drop_subscriptions;
use super::turn::Shutdown;
use super::{CommandRunner, Flow};
use dovetail_config::ShutdownOptions;
use dovetail_context::command::ctx::{BlockedOn, HostError, RESTART_FAILED, SHUTDOWN_FAILED};
use dovetail_context::command::{CmdError, CommandId, Effects};
use dovetail_context::conn::{PRIMARY, SessionFlags};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::log_event;
use dovetail_seam::machine::{Action, Outbox};

impl CommandRunner<'_> {
    /// Applies the effects of the command that has just run. Returns `Halt` if the connection is blocked
    /// or closing now.
    #[cold]
    pub(super) fn apply_effects(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> Flow {
        let mut effects = std::mem::take(self.ctx.effects);
        debug_assert!(!effects.run_script, "the script of this command never runs");
        debug_assert_eq!(
            effects.migrate.is_some(),
            matches!(effects.block, Some((BlockedOn::Migration, _))),
            "a client waits for a migration exactly while there is one"
        );
        for publication in &effects.publish {
            self.deliver(publication);
        }
        if effects.run_transaction {
            self.run_transaction(out);
        }
        if let Some(what) = effects.background_save {
            self.begin_background(what);
        }
        if let Some(changes) = effects.switch_log.take() {
            self.switch_log(changes);
        }
        if let Some(reload) = effects.reload {
            self.request_reload(reload);
        }
        for link in effects.close_links.drain(..) {
            self.close_primary_link(link, out);
        }
        if effects.role_changed {
            self.apply_role_change();
        }
        if effects.abort_failover {
            self.abort_failover(out);
        }
        self.apply_effects_on_clients(&effects, out);
        self.apply_effects_on_loop(&effects, out);
        if let Some(asked) = effects.migrate {
            self.begin_migration(*asked, out);
        }
        if let Some(computation) = effects.compute {
            self.wait_for_computation(computation);
            return Flow::Postponed;
        }
        if let Some((on, deadline)) = effects.block {
            let retry = effects.retry_as.as_ref().map(OwnedArgs::args);
            self.block(on, deadline, command, retry.as_ref().unwrap_or(args));
        }
        debug_assert!(
            !self.ctx.effects.any,
            "an effect has effects of its own, which belong to no command"
        );
        let halting = SessionFlags(SessionFlags::CLOSING.0 | SessionFlags::BLOCKED.0);
        let conn = self.ctx.clients.get(self.ctx.conn);
        let is_shutting_down = matches!(self.shutdown, Shutdown::Requested(_));
        if is_shutting_down || conn.is_none_or(|conn| conn.session.flags.intersects(halting)) {
            return Flow::Halt;
        }
        Flow::Continue
    }

    fn apply_effects_on_clients(&mut self, effects: &Effects, out: &mut Outbox) {
        for (conn, how) in &effects.unblock {
            self.blocked.unblock(*conn, *how);
        }
        for conn in &effects.kill {
            // A client that kills itself still gets the reply.
            if *conn == self.ctx.conn {
                self.ctx.clients.close_after_reply(*conn);
            } else if *conn == PRIMARY {
                self.disconnect_primary(out);
            } else {
                self.ctx.clients.close_now(*conn);
                drop_subscriptions(self.ctx.clients, self.ctx.pubsub, *conn);
            }
        }
        if let Some(pause) = effects.pause {
            self.ctx.clients.pause = pause;
            self.ctx.keyspace.keeps_expired = self.ctx.keeps_expired();
            if pause.is_none() {
                self.blocked.pause_ended = true;
            }
        }
    }

    fn apply_effects_on_loop(&mut self, effects: &Effects, out: &mut Outbox) {
        if let Some(name) = effects.switch_poller {
            // Naming the current poller cancels a switch that was asked for earlier in this turn.
            out.switch_to = Some(name).filter(|name| *name != self.ctx.observed.stats.poller);
        }
        if let Some(closed) = &effects.close_listeners {
            out.actions
                .extend(closed.iter().map(|listener| Action::Unlisten(*listener)));
            out.listeners_changed = true;
        }
        if effects.apply_socket_options {
            out.actions.push(Action::Options(
                self.ctx.host.socket_options(self.ctx.config),
            ));
        }
        if let Some(paused) = effects.pause_cron {
            *self.cron_paused = paused;
        }
        if effects.abort_shutdown {
            let line = "Shutdown manually aborted.";
            self.ctx.host.log(log_event::STOP_ABORTED, line);
            self.abort_shutdown();
        }
        if let Some(request) = effects.shutdown {
            match self.prepare_shutdown(request) {
                Ok(()) => *self.shutdown = Shutdown::Requested(request),
                Err(()) => self.reply_with_error(&CmdError::fixed(SHUTDOWN_FAILED)),
            }
        }
        if let Some(pause) = effects.restart {
            if self.prepare_shutdown(ShutdownOptions::default()).is_ok() {
                let HostError(why) = self.ctx.host.restart(pause);
                let line = format!("Can't restart: {why}");
                self.ctx.host.log(log_event::RESTART_FAILED, &line);
            }
            self.reply_with_error(&CmdError::fixed(RESTART_FAILED));
        }
    }
}
