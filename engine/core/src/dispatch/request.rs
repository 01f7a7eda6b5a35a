//! Handles one request of a client (`processCommand` in Redis): refuses, postpones, queues or runs it.
//!
//! If neither the connection nor the server is in a special mode, one test of flags skips nearly all checks.

use super::checks::redirect::check_redirect;
use super::checks::rules::check_rules;
use super::checks::slots::{check_slots, serves_only_key};
use super::checks::{
    Refusal, Source, admit_client, admit_tested_client, check_memory, has_special_mode,
};
use super::postpone::postpone;
use super::refuse::{disconnect_replica, refuse, refuse_malformed};
use super::request_info::{effective_flags, runs_queue};
use super::{Dispatcher, Flow};
use crate::blocking::{classify_reply, note_reply_start};
use crate::client::{Awaited, SessionFlags};
use crate::ctx::Caller as _;
use crate::pubsub::send_own_messages;
use crate::tiering::Values;
use crate::timers::refresh_time;
use crate::tracking::begin_tracked_request;
use crate::transaction::{discard_transaction, queue_command};
use dovetail_command::CommandId;
use dovetail_command::spec::Traits;
use dovetail_command::table::LookupError;
use dovetail_resp::Args;

impl Dispatcher<'_> {
    /// Runs one request of a client, or refuses it, or postpones it.
    #[inline]
    pub(crate) fn handle_request(
        &mut self,
        command: Result<CommandId, LookupError>,
        args: &Args<'_>,
    ) -> Flow {
        refresh_time(&mut self.ctx);
        let Some(conn) = self.ctx.server.clients.get_mut(self.ctx.conn) else {
            return Flow::Halt;
        };
        let flags = conn.session().flags();
        debug_assert!(
            !flags.intersects(SessionFlags::WAITING),
            "a request overtakes the one before it"
        );

        conn.session_mut().begin_request();
        let command = match command {
            Ok(command) if self.ctx.commands.row(command).spec.accepts(args) => command,
            faulty => return refuse_malformed(&mut self.ctx, faulty, args),
        };
        conn.session_mut().note_command(command);

        // Most requests need none of these checks. The others take one of two slower paths.
        if flags.intersects(SessionFlags::MODES) || has_special_mode(&self.ctx, command, args) {
            return self.handle_with_all_checks(flags, command, args);
        }
        // A client with ACL rules or tracking always needs its checks. The cluster checks are
        // skipped if the request has one key, in a slot that this node serves.
        if flags.intersects(SessionFlags::SLOW_PATH)
            && (flags.intersects(SessionFlags::RESTRICTED)
                || flags.intersects(SessionFlags::TRACKING)
                || !serves_only_key(&self.ctx, flags, command))
        {
            return self.handle_with_few_checks(flags, command, args);
        }

        // Free memory and fetch values from disk if needed. `Some` means that the command does not
        // run now.
        if let Some(flow) = self.make_room_and_fetch(command, args) {
            return flow;
        }

        // This is `run_admitted` without the steps for MONITOR and for tracking.
        let reply_start = note_reply_start(&mut self.ctx);
        let mut flow = self.execute(command, args);
        if self.ctx.server.effects.any {
            flow = self.apply_effects(Source::Client, command, args);
        }
        classify_reply(&mut self.ctx, command, args, reply_start);
        flow
    }

    /// Runs a request that needs few checks: its client caches keys, or only the ACL rules and redirections must
    /// be checked.
    fn handle_with_few_checks(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Flow {
        let ctx = &mut self.ctx;
        if flags.intersects(SessionFlags::TRACKING) {
            begin_tracked_request(ctx, Some(command));
        }

        let admitted = check_rules(ctx, flags, command, args)
            .and_then(|()| check_slots(ctx, flags, command, args))
            .and_then(|()| check_redirect(ctx, flags, command, args));

        let flow = match admitted {
            Ok(()) if let Some(flow) = self.make_room_and_fetch(command, args) => flow,
            Ok(()) => {
                let reply_start = note_reply_start(&mut self.ctx);
                let flow = self.run_admitted(Source::Client, command, args);
                classify_reply(&mut self.ctx, command, args, reply_start);
                flow
            }
            Err(error) => refuse(&mut self.ctx, command, &error),
        };

        // Push messages that the command has caused for its own client follow the reply.
        send_own_messages(&mut self.ctx);
        flow
    }

    /// Runs a request with all checks, because the connection or the server is in a special mode, such as MULTI or a
    /// pause.
    #[cold]
    fn handle_with_all_checks(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Flow {
        let ctx = &mut self.ctx;
        ctx.server.dormant_steps.wake();
        if flags.intersects(SessionFlags::TRACKING) {
            begin_tracked_request(ctx, Some(command));
        }

        let admitted = if flags.intersects(SessionFlags::TESTED) {
            admit_tested_client(ctx, self.eviction, flags, command, args)
        } else {
            admit_client(ctx, self.eviction, flags, command, args)
        };
        match admitted {
            Ok(()) => {}
            Err(Refusal::Error(error)) => {
                let flow = refuse(ctx, command, &error);
                // The checks may have evicted keys: send the messages that this has caused for the client itself.
                send_own_messages(ctx);
                return flow;
            }
            Err(Refusal::Postponed(awaited)) => return postpone(ctx, awaited),
            Err(Refusal::Skipped) => {
                if runs_queue(ctx, command) {
                    discard_transaction(ctx);
                }
                return Flow::Continue;
            }
            Err(Refusal::Closing) => return Flow::Halt,
        }

        let traits = ctx.commands.row(command).spec.traits;
        if flags.intersects(SessionFlags::MULTI) && !traits.intersects(Traits::RUNS_INSIDE_MULTI) {
            let reply_len_before = ctx.reply.buf.len();
            let flow = queue_command(ctx, command, args);
            send_own_messages(ctx);
            if let Some(conn) = ctx.server.clients.get_mut(ctx.conn) {
                // QUEUED does not depend on the dataset, so it need not wait for replicas.
                conn.delayed_mut()
                    .note_unrelated(ctx.reply.buf.len() - reply_len_before);
            }
            return flow;
        }

        // With tiering, the request may have to wait for values on disk.
        if let Some(flow) = self.wait_for_values(command, args) {
            send_own_messages(&mut self.ctx);
            return flow;
        }
        self.run_in_special_mode(flags, command, args)
    }

    /// Applies the limit of memory to a request, and then [`Self::wait_for_values`]. `None` if the request can run now.
    #[inline(always)]
    fn make_room_and_fetch(&mut self, command: CommandId, args: &Args<'_>) -> Option<Flow> {
        if self.ctx.config.limits_memory() {
            let flags = effective_flags(&self.ctx, command, args);
            if let Err(error) = check_memory(&mut self.ctx, self.eviction, flags, command, args) {
                return Some(refuse(&mut self.ctx, command, &error));
            }
        }
        self.ctx.keyspace.tier()?;
        self.wait_for_values(command, args)
    }

    /// Postpones a request whose values are cold, or refuses it if they cannot be read. `None` if it can run now.
    #[inline]
    fn wait_for_values(&mut self, command: CommandId, args: &Args<'_>) -> Option<Flow> {
        self.ctx.keyspace.tier()?;
        match self
            .fetching
            .ask(&mut self.ctx, self.eviction, command, args)
        {
            Values::Hot => None,
            Values::Awaited => Some(postpone(&mut self.ctx, Awaited::Store)),
            Values::Unreadable(error) => Some(refuse(&mut self.ctx, command, &error)),
        }
    }

    /// Runs a command that has passed all checks. Its reply may be suppressed (CLIENT REPLY) or replaced later.
    fn run_in_special_mode(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Flow {
        let ctx = &mut self.ctx;
        let mark = ctx.reply.buf.mark();
        let reply_len_before = ctx.reply.buf.len();

        // CLIENT REPLY SKIP applies to the command after it, which is this one.
        if flags.intersects(SessionFlags::REPLY_SKIP_NEXT) {
            let session = ctx.session();
            session.clear_flags(SessionFlags::REPLY_SKIP_NEXT);
            session.set_flags(SessionFlags::REPLY_SKIP);
        }

        let mut reply_start = note_reply_start(ctx);
        if let Some(start) = &mut reply_start
            && runs_queue(ctx, command)
        {
            start.note_exec(ctx, args);
        }

        let flow = self.run_admitted(Source::Client, command, args);
        let ctx = &mut self.ctx;
        if flow == Flow::Postponed {
            // The request will run again, and must be the skipped one then.
            let session = ctx.session();
            if session.take_flags(SessionFlags::REPLY_SKIP) {
                session.set_flags(SessionFlags::REPLY_SKIP_NEXT);
            }
            send_own_messages(ctx);
            return flow;
        }
        classify_reply(ctx, command, args, reply_start);

        let flags = ctx.session().flags();
        if flags.intersects(SessionFlags::SILENT) {
            // Replies to SUBSCRIBE and the like are messages, which CLIENT REPLY OFF does not suppress.
            let traits = ctx.commands.row(command).spec.traits;
            if !traits.intersects(Traits::REPLIES_WITH_MESSAGES)
                || flags.intersects(SessionFlags::LOSES_REPLY)
            {
                ctx.reply.buf.truncate(mark);
            }
            // A blocked command replies later, and that reply must still be skipped.
            if !flags.intersects(SessionFlags::BLOCKED) {
                ctx.session().clear_flags(SessionFlags::REPLY_SKIP);
            }
        }

        send_own_messages(ctx);
        // A reply to a replica would end up in its replication stream.
        if flags.intersects(SessionFlags::REPLICA) && ctx.reply.buf.mark() != mark {
            let reply = ctx.reply.buf.to_vec().split_off(reply_len_before);
            return disconnect_replica(ctx, Some(command), &reply);
        }
        flow
    }
}
