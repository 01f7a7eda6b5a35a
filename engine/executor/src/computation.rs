//! Long computations on strings, in slices between the requests of other clients; see `conn::computation`.

use super::{CommandRunner, Engine};
use dovetail_base::ConnId;
use dovetail_context::command::keys::find_key;
use dovetail_context::command::{CommandId, Flags};
use dovetail_context::conn::computation::Computation;
use dovetail_context::conn::{PRIMARY, SessionFlags};
use dovetail_context::replication::Link;
use dovetail_resp::Args;

/// How long a computation runs in a turn, in nanoseconds. So long other clients wait.
const SLICE_NANOS: u64 = 200_000;
/// The maximum number of steps of a slice. This bounds a turn in simulations, where the stopwatch does not move.
const STEPS_MAX: u32 = 32;

impl CommandRunner<'_> {
    /// Begins the computation that the running command needs, or puts it off while others come first. The client waits,
    /// and its request runs again.
    pub(super) fn wait_for_computation(&mut self, computation: Box<Computation>) {
        let has_begun = self.ctx.clients.begin_computation(computation);
        if self.ctx.conn == PRIMARY {
            // The change stays in its stream.
            debug_assert!(has_begun, "the change would never be executed");
            return;
        }
        if !has_begun && self.ctx.clients.computation().is_none() {
            // No end of another computation will resume this client.
            self.blocked.pause_ended = true;
        }
        self.postpone_request();
    }

    /// Whether a request wants to change a string that a computation uses. If it changed the string now, it would
    /// first have to copy it, and the computation would begin again.
    pub(super) fn changes_computed_string(&self, command: CommandId, args: &Args<'_>) -> bool {
        let Some(computation) = self.ctx.clients.computation() else {
            return false;
        };
        if computation.client == self.ctx.conn {
            return false;
        }
        let changes = |command, args: &Args<'_>| {
            let spec = self.ctx.commands.row(command).spec;
            let flags = self.effective_flags(command, args);
            let is_used = |word: usize| {
                let key = self.ctx.keyspace.key(args.get(word));
                computation.reads(self.ctx.db, key.hash)
            };
            flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE))
                && find_key(spec, args, |key| is_used(key.index)).is_ok_and(|key| key.is_some())
        };
        let conn = self.ctx.clients.get(self.ctx.conn);
        match conn.and_then(|conn| conn.session.multi.as_ref()) {
            None => changes(command, args),
            // The other commands of a transaction are only queued.
            Some(multi) => {
                let mut queue = multi.queue.iter();
                self.runs_queue(command) && queue.any(|it| changes(it.command, &it.args.args()))
            }
        }
    }
}

impl Engine {
    /// Runs a slice of the running computation. If it is complete, its client continues in this turn.
    pub(super) fn continue_computation(&mut self) {
        if self.is_computing_for(PRIMARY)
            && (self.clients.has_result_for(PRIMARY) || !self.has_postponed_change())
        {
            // The change could not be executed, because writes are paused, or the primary was lost.
            self.cancel_computation(PRIMARY);
        }
        let running = self.clients.continue_computation();
        let Some(computation) = running.filter(|it| !it.is_complete) else {
            return;
        };
        let begun = (self.stopwatch)();
        let mut taken = 0;
        for _ in 0..STEPS_MAX {
            let is_complete = computation.advance();
            taken = (self.stopwatch)().saturating_sub(begun);
            if is_complete || taken >= SLICE_NANOS {
                break;
            }
        }
        computation.nanos += taken;
        if computation.is_complete && computation.client != PRIMARY {
            let client = computation.client;
            self.blocked.resume_first(client);
        }
    }

    /// Whether a change of the primary waits for a computation.
    fn has_postponed_change(&self) -> bool {
        let link = self
            .replication
            .primary
            .as_deref()
            .map(|primary| &primary.link);
        matches!(link, Some(Link::Online(_, stream)) if stream.postponed.is_some())
    }

    /// Whether a client waits for the result of the running computation.
    pub(super) fn is_computing_for(&self, client: ConnId) -> bool {
        let running = self.clients.computation();
        running.is_some_and(|computation| computation.client == client)
    }

    /// Ends the computation of a client that has disconnected.
    pub(super) fn cancel_computation(&mut self, client: ConnId) {
        if self.is_computing_for(client) {
            drop(self.clients.end_computation());
            self.blocked.pause_ended = true;
        }
    }

    /// Drops the result for a client that has just been resumed and has not used it: its request was refused, or must
    /// wait for a pause.
    pub(super) fn drop_unused_result(&mut self, client: ConnId) {
        if self.clients.has_result_for(client) {
            drop(self.clients.end_computation());
        }
    }

    /// Asserts that the client of the running computation waits for it.
    pub(super) fn check_computation(&self) {
        let Some(computation) = self.clients.computation() else {
            return;
        };
        if computation.client == PRIMARY {
            return;
        }
        let client = self.clients.get(computation.client);
        assert!(
            client.is_some_and(|conn| conn.session.flags.intersects(SessionFlags::PAUSED)),
            "nobody waits for the result that is being computed"
        );
        assert!(
            !computation.is_complete || self.suspended_script.is_some(),
            "{:?} does not get its result",
            computation.client
        );
    }
}
