//! Executing the changes that the primary sends, and passing them on to this server's own replicas.
//!
//! Shape: the commands run like those of a client, but without the checks before a client's command. A
//! transaction runs when it was received completely. Executed changes are appended to this server's own
//! stream, byte for byte, so that offsets are the same on all servers.
//! Invariants: 1. no key expires while a command of the primary runs: it finds the same keys as on the
//! primary; 2. no change is skipped: if this server cannot execute one, it stops before it.

use super::super::admission::{Caller, Refusal};
use super::super::call::error_text;
use super::super::turn::Shutdown;
use super::super::{CommandRunner, Engine};
use super::follow::LinkFailure;
use dovetail_aof::LogItem;
use dovetail_base::Now;
use dovetail_base::number::parse_u64;
use dovetail_config::PropagationError;
use dovetail_context::command::error::UNSUPPORTED;
use dovetail_context::command::spec::Traits;
use dovetail_context::command::{CmdError, CommandId, Flags, Group};
use dovetail_context::conn::{PRIMARY, SessionFlags};
use dovetail_context::replication::{FailureKind, Link, Stream};
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::poller::Reading;

/// The buffer for replies, which are not sent, is freed if it is larger than this.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// Log lines show at most this many bytes of a command's name.
const WORD_LOGGED_MAX: usize = 64;

impl Engine {
    /// Whether the changes of the primary cannot be executed now. A long computation ends soon, and they are executed
    /// before the next one begins.
    pub(crate) fn must_stream_wait(&self) -> bool {
        // A server that gets back what it has lost executes that, while its clients wait.
        let own_pauses = u32::from(self.replication_tasks.holds_writes);
        self.suspended_script.is_some()
            || (self.clients.pause.is_some() && self.replication.is_replica())
            || self.clients.write_pauses() > own_pauses
            || (self.clients.computation().is_some() && !self.clients.has_result_for(PRIMARY))
    }

    /// Executes the changes that were received from the primary.
    pub(crate) fn apply_stream(&mut self, now: Now, out: &mut Outbox) {
        if self.must_stream_wait() {
            return;
        }
        let primary = self.replication.primary.as_deref_mut();
        let Some(Link::Online(_, stream)) = primary.map(|primary| &mut primary.link) else {
            return;
        };
        if !stream.has_news() {
            return;
        }
        let mut stream = std::mem::take(&mut **stream);
        debug_assert!(
            self.loading.is_none(),
            "these changes belong to the snapshot that is being loaded"
        );
        self.keyspace.suspend_expiry(true);
        let changes = self.keyspace.change_count();
        let mut replies = ReplyBuf::new();
        let mut runner = self.runner_for(now, PRIMARY, &mut replies);
        let done = runner.apply_commands(&mut stream, out);
        self.keyspace.suspend_expiry(false);
        let executed = match (&done, &stream.postponed) {
            (Err(StreamError::Unsupported { start, .. }), _) | (_, Some((start, _))) => *start,
            _ => stream.reader.cut_at(),
        };
        stream.pass_on(executed, &mut self.replication.backlog);
        debug_assert_eq!(
            self.replication.backlog.end(),
            executed,
            "offsets differ from those of the primary"
        );
        if self.keyspace.change_count() != changes {
            self.replication.last_change = Some(executed);
        }
        if let Some(conn) = self.clients.get(PRIMARY) {
            self.replication.db = conn.session.db;
        }
        if self.persist.keeps_log() {
            let place = self.replication.backlog.end();
            self.replication_tasks
                .logged
                .add(self.propagation.end_offset(), place);
        }
        if let Some(primary) = self.replication.primary.as_deref_mut()
            && let Link::Online(ticket, place) = &mut primary.link
        {
            if std::mem::take(&mut stream.is_paused) {
                self.outbound.read(*ticket, Reading::On, &mut out.actions);
            }
            **place = stream;
        }
        if let Err(error) = done {
            self.stop_following(now, error, out);
        }
    }

    /// Closes the connection to a primary whose changes cannot be executed. Only a snapshot can help.
    fn stop_following(&mut self, now: Now, error: StreamError, out: &mut Outbox) {
        if let Some(primary) = self.replication.primary.as_deref_mut() {
            primary.needs_snapshot = true;
        }
        let (line, keeps_place) = match error {
            StreamError::Malformed(line) => (line, false),
            StreamError::Unsupported { why, .. } => {
                let line = format!(
                    "{why}. This replica keeps the dataset as it was before that, and asks for a snapshot \
                     less and less often. REPLICAOF with the same address makes it ask at once"
                );
                (line, true)
            }
        };
        let lost = LinkFailure {
            line,
            keeps_place,
            kind: FailureKind::Unsupported,
        };
        self.on_primary_lost(now, &lost, out);
    }
}

/// Why no more changes of the primary can be executed.
#[derive(Debug)]
enum StreamError {
    /// The bytes are not commands, or only a part of a transaction or script could be executed.
    Malformed(String),
    /// The change that begins at offset `start` cannot be executed here. The dataset is as it was before it.
    Unsupported { start: u64, why: String },
}

impl CommandRunner<'_> {
    /// Executes all complete commands that were received.
    ///
    /// # Errors
    /// Why the connection must be closed.
    fn apply_commands(&mut self, stream: &mut Stream, out: &mut Outbox) -> Result<(), StreamError> {
        if let Some((start, args)) = stream.postponed.take()
            && self.apply_lone_change(start, &args.args(), out)?
        {
            stream.postponed = Some((start, args));
            return Ok(());
        }
        loop {
            if let Some(word) = self.ctx.scripts.unknown_command.take() {
                // The script may have made some of its changes.
                return Err(StreamError::Malformed(format!(
                    "MASTER runs a script that calls '{}', which this version does not support",
                    shown(&word)
                )));
            }
            let item = stream.reader.next_item().map_err(|error| {
                StreamError::Malformed(format!("Protocol error from MASTER: {error}"))
            })?;
            let Some(item) = item else {
                return Ok(());
            };
            let LogItem::Command { args, start, .. } = item else {
                continue;
            };
            let word = args.get(0);
            if word.eq_ignore_ascii_case(b"replconf") {
                if args
                    .try_get(1)
                    .is_some_and(|what| what.eq_ignore_ascii_case(b"getack"))
                {
                    stream.ack_requested_at = Some(start);
                }
            } else if word.eq_ignore_ascii_case(b"multi") {
                stream.queue = Some((start, Vec::new()));
            } else if word.eq_ignore_ascii_case(b"exec")
                && let Some((start, queue)) = stream.queue.take()
            {
                self.apply_transaction(start, &queue, out)?;
            } else if let Some((_, queue)) = &mut stream.queue {
                queue.push(OwnedArgs::copy_of(&args));
            } else if self.apply_lone_change(start, &args, out)? {
                stream.postponed = Some((start, OwnedArgs::copy_of(&args)));
                return Ok(());
            }
        }
    }

    /// Executes a change at offset `start` that is no part of a transaction. Returns whether it waits for a computation.
    fn apply_lone_change(
        &mut self,
        start: u64,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> Result<bool, StreamError> {
        let unsupported = |why| StreamError::Unsupported { start, why };
        let command = self.find_change(args).map_err(unsupported)?;
        if self.ctx.commands.row(command).spec.group != Group::Scripting {
            self.ctx.session().flags.set(SessionFlags::LONE_CHANGE);
        }
        let done = self.apply_command(command, args, out);
        if let Some(conn) = self.ctx.clients.get_mut(PRIMARY) {
            conn.session.flags.clear(SessionFlags::LONE_CHANGE);
        }
        // A command that fails has changed nothing.
        done.map_err(unsupported)?;
        Ok(self.ctx.clients.computation().is_some())
    }

    /// Executes a transaction whose MULTI is at offset `start`, unless this server lacks one of its commands.
    fn apply_transaction(
        &mut self,
        start: u64,
        queue: &[OwnedArgs],
        out: &mut Outbox,
    ) -> Result<(), StreamError> {
        let mut changes = Vec::with_capacity(queue.len());
        for args in queue {
            let command = self.find_change(&args.args());
            let command = command.map_err(|why| StreamError::Unsupported { start, why })?;
            changes.push((command, args));
            if let Some(source) = sent_script(&args.args()) {
                // A later command of the transaction may call it by its digest. If it does not compile, its own
                // command reports that.
                let _ignored = self.ctx.scripts.load(source);
            }
        }
        self.ctx.propagation.begin_unit();
        let mut done = Ok(());
        for (command, args) in changes {
            done = done.and(self.apply_command(command, &args.args(), out));
        }
        self.ctx.propagation.end_unit();
        done.map_err(StreamError::Malformed)
    }

    /// The command of a change.
    ///
    /// # Errors
    /// Why this server cannot execute it.
    fn find_change(&self, args: &Args<'_>) -> Result<CommandId, String> {
        let Ok(command) = self.find_command(args) else {
            let name = shown(args.get(0));
            return Err(format!(
                "MASTER has sent the command '{name}', which this version does not support"
            ));
        };
        let traits = self.ctx.commands.row(command).spec.traits;
        let detail = args.try_get(1).unwrap_or_default();
        if traits.intersects(Traits::SELECTS_DATABASE) {
            let db = parse_u64(detail).and_then(|db| usize::try_from(db).ok());
            if db.is_none_or(|db| db >= self.ctx.keyspace.count()) {
                // The next changes would go into the wrong database.
                return Err(format!(
                    "MASTER uses database {}, which does not exist here (see the directive databases)",
                    shown(detail)
                ));
            }
        }
        if traits.intersects(Traits::RUNS_CACHED_SCRIPT) && self.ctx.scripts.find(detail).is_none()
        {
            return Err(format!(
                "MASTER runs the script {}, which it has not sent to this replica",
                shown(detail)
            ));
        }
        Ok(command)
    }

    /// Runs one command of the primary.
    ///
    /// # Errors
    /// If this server cannot have the value or the database that the command needs. Other failures are logged:
    /// as in Redis, the replica continues.
    fn apply_command(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        self.ctx.first_key_hash = None;
        let session = self.ctx.session();
        session.commands += 1;
        session.last_command = command;
        let failed = self.ctx.observed.commands[usize::from(command)].failed;
        match self.admit(Caller::Primary, command, args) {
            Err(Refusal::Error(error)) => {
                self.ctx.observed.commands[usize::from(command)].failed += 1;
                self.reply_with_error(&error);
            }
            _ => {
                self.execute(command, args, out);
                if self.ctx.effects.compute.is_none() {
                    self.feed_monitors(command, args);
                }
            }
        }
        if self.ctx.effects.any {
            self.apply_all_effects(command, args, out);
        }
        let has_failed = self.ctx.observed.commands[usize::from(command)].failed > failed;
        debug_assert!(
            !has_failed || !self.ctx.reply.buf.is_empty(),
            "the reason of the failure is unknown"
        );
        let reply = has_failed.then(|| self.ctx.reply.buf.to_vec());
        self.ctx.reply.buf.clear(REPLY_BYTES_MAX);
        match reply {
            None => Ok(()),
            Some(reply) => self.report_failed_command(command, args, &reply),
        }
    }

    #[cold]
    fn report_failed_command(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        reply: &[u8],
    ) -> Result<(), String> {
        let (name, error) = (shown(args.get(0)), error_text(reply).unwrap_or_default());
        let is_unsupported = |known: &CmdError| reply[1..].starts_with(&known.line());
        // FUNCTION LOAD and its relatives. Later changes do not repeat what this server lacks then.
        let row = self.ctx.commands.row(command);
        let is_library = row.spec.group == Group::Scripting && row.flags.intersects(Flags::WRITE);
        if is_library || UNSUPPORTED.iter().any(is_unsupported) {
            return Err(format!(
                "MASTER has sent the command '{name}', which fails here: {error}"
            ));
        }
        let line = format!(
            "== CRITICAL == This replica is sending an error to its master: '{error}' after processing the \
             command '{name}'"
        );
        self.ctx.host.log(log_event::PRIMARY_COMMAND_FAILED, &line);
        let behavior = self.ctx.config.replication.propagation_error_behavior;
        if behavior != PropagationError::Ignore {
            *self.shutdown = Shutdown::Failed(line);
        }
        Ok(())
    }
}

/// The script that a command adds to the cache.
fn sent_script<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    let is = |index: usize, word: &[u8]| {
        args.try_get(index)
            .is_some_and(|it| it.eq_ignore_ascii_case(word))
    };
    if is(0, b"script") && is(1, b"load") {
        return args.try_get(2);
    }
    is(0, b"eval").then(|| args.try_get(1)).flatten()
}

/// A word of the primary for a log line.
fn shown(word: &[u8]) -> String {
    word[..word.len().min(WORD_LOGGED_MAX)]
        .escape_ascii()
        .to_string()
}
