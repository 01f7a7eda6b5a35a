//! Decides whether a command may run. All callers use this module.
//!
//! | check | client | transaction | script | primary | log |
//! | --- | --- | --- | --- | --- | --- |
//! | number of arguments | yes | when queued | yes | yes | yes |
//! | login, MONITOR, subscriptions, a slow script | yes | at EXEC | | | |
//! | connected in spite of `maxclients` | yes | | | | |
//! | rules of the user | yes | when queued, at EXEC | yes | | |
//! | hash slots of the keys, in a cluster | yes | when queued, at EXEC | yes | | |
//! | kind of command | | when queued | not `noscript` | on data, or a script | on data, or a script |
//! | persistence | yes | at EXEC | first write | | |
//! | role of the server, number of replicas | yes | at EXEC | first write | | |
//! | stale data | yes | at EXEC | as at the start of the script | | |
//! | pause, long computation | yes | at EXEC | | | |
//! | memory | yes | when queued, at EXEC | as at the start of the script, until the first write | | |
//!
//! A transaction or a script is one unit of work: whether it may write is decided once, before its first write.
//! What happens later, such as the loss of a replica, does not stop it halfway.
//!
//! A replica must repeat what its primary did, and a restart what the log contains. So their commands skip
//! the checks that depend on the state of this server.
//!
//! The order of the checks is visible to clients: the first error is the reply.

use super::script::RunningScript;
use super::{CommandRunner, evict};
use dovetail_acl::{DeniedIn, User};
use dovetail_base::hash_slot::slot_of;
use dovetail_context::command::rights::{Denial, Request, error_at_exec};
use dovetail_context::command::spec::{Flags, Traits};
use dovetail_context::command::{CmdError, CommandId, Group};
use dovetail_context::conn::{PauseScope, QueuedCommand, SessionFlags};
use dovetail_context::persist::PersistRestriction;
use dovetail_context::replication::ReplicationRestriction;
use dovetail_resp::{Args, Protocol};
use std::rc::Rc;

/// Flags of commands on keys, which a MONITOR connection may not run.
pub(super) const ACCESSES_KEYS: Flags = Flags::READONLY
    .union(Flags::WRITE)
    .union(Flags::MAY_REPLICATE);

/// Flags of commands about the server or the client, which cannot be changes of a dataset.
const NOT_ABOUT_DATA: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);

/// The source of a command.
#[derive(Debug)]
pub(super) enum Caller<'a> {
    /// A client, with these flags of its session.
    Client(SessionFlags),
    /// A script.
    Script(&'a RunningScript),
    /// The primary that this server follows.
    Primary,
    /// The append-only log, while it is loaded.
    Log,
}

/// The flags of a request. EXEC has those of all commands that it runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestFlags {
    /// What at least one of the commands has.
    pub(super) any: Flags,
    /// What all of the commands have.
    pub(super) all: Flags,
}

impl RequestFlags {
    const fn of_one(flags: Flags) -> Self {
        Self {
            any: flags,
            all: flags,
        }
    }

    const fn join(self, other: Self) -> Self {
        Self {
            any: self.any.union(other.any),
            all: self.all.common(other.all),
        }
    }
}

/// Why a command may not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The reply of the command.
    Error(CmdError),
    /// The command must wait until a pause or a long computation ends, or until a script is not debugged any more.
    Paused,
    /// The connection is being closed: there is no reply.
    Closing,
}

impl From<CmdError> for Refusal {
    fn from(error: CmdError) -> Self {
        Self::Error(error)
    }
}

impl CommandRunner<'_> {
    /// Whether `caller` may run the command now. Evicts keys if a client's command needs memory.
    ///
    /// # Errors
    /// Why it may not.
    pub(super) fn admit(
        &mut self,
        caller: Caller<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<(), Refusal> {
        match caller {
            Caller::Client(flags) => self.admit_client(flags, command, args),
            Caller::Script(script) => Ok(self.admit_script(script, command, args)?),
            Caller::Primary => Ok(self.check_is_change(command, args, NOT_ABOUT_DATA)?),
            // Logs of Redis 6 and older may contain EVAL.
            Caller::Log => Ok(self.check_is_change(command, args, Flags::ADMIN)?),
        }
    }

    fn admit_client(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<(), Refusal> {
        if flags.intersects(SessionFlags::CLOSING) {
            return Err(Refusal::Closing);
        }
        self.check_login(flags, command)?;
        if flags.intersects(SessionFlags::OPERATOR) {
            self.check_operator(command)?;
        }
        self.check_rules(flags, command, args)?;
        self.check_slots(flags, command, args)?;
        self.check_modes(flags, command, args)?;
        let request = self.request_flags(command, args);
        self.check_persistence(command, request)?;
        self.check_role(request)?;
        // A replica only acknowledges changes that were made before the pause: it need not wait.
        if !flags.intersects(SessionFlags::REPLICA)
            && (self.must_wait_for_pause(request)
                || self.writes_held_slot(request, command, args)
                || self.changes_computed_string(command, args))
        {
            return Err(Refusal::Paused);
        }
        // Check the memory last, because this evicts keys: a command that is refused must not cause
        // that.
        Ok(self.check_memory(request)?)
    }

    pub(super) fn request_flags(&self, command: CommandId, args: &Args<'_>) -> RequestFlags {
        let own = RequestFlags::of_one(self.effective_flags(command, args));
        let conn = self.ctx.clients.get(self.ctx.conn);
        let multi = conn.and_then(|conn| conn.session.multi.as_ref());
        match multi {
            Some(multi) if self.runs_queue(command) => own.join(self.flags_of_all(&multi.queue)),
            _ => own,
        }
    }

    /// The flags of queued commands together.
    pub(super) fn flags_of_all(&self, queue: &[QueuedCommand]) -> RequestFlags {
        let flags = queue.iter().map(|queued| {
            let flags = self.effective_flags(queued.command, &queued.args.args());
            RequestFlags::of_one(flags)
        });
        let neutral = RequestFlags {
            any: Flags::none(),
            all: Flags(u32::MAX),
        };
        flags.fold(neutral, RequestFlags::join)
    }

    /// Begins a transaction, or a script outside of one. `flags` are those of the commands that were admitted for
    /// it.
    pub(super) fn begin_unit(&mut self, flags: Flags) {
        let is_stale = self.ctx.replication.has_stale_data();
        let session = self.ctx.session();
        debug_assert!(
            !session.flags.intersects(SessionFlags::UNIT),
            "the end of this unit would also end the one around it"
        );
        session.flags.set(SessionFlags::EXECUTING);
        let may_write = flags.intersects(Flags::WRITE);
        session.flags.put(SessionFlags::MAY_WRITE, may_write);
        session.flags.put(SessionFlags::DATA_IS_STALE, is_stale);
    }

    /// Ends it.
    pub(super) fn end_unit(&mut self) {
        let session = self.ctx.session();
        debug_assert!(
            session.flags.intersects(SessionFlags::EXECUTING),
            "a transaction or a script ends that has not begun"
        );
        session.flags.clear(SessionFlags::UNIT);
    }

    fn check_login(&mut self, flags: SessionFlags, command: CommandId) -> Result<(), CmdError> {
        if !flags.intersects(SessionFlags::UNAUTHENTICATED) {
            return Ok(());
        }
        let row = self.ctx.commands.row(command);
        match row.flags.intersects(Flags::NO_AUTH) {
            true => Ok(()),
            false => Err(CmdError::NoAuth),
        }
    }

    /// Whether a client may run the command that has connected although `maxclients` was reached. It becomes a usual
    /// client if there is a place for it now. Else it is disconnected, so that an operator can have its place.
    fn check_operator(&mut self, command: CommandId) -> Result<(), CmdError> {
        let group = self.ctx.commands.row(command).spec.group;
        if matches!(group, Group::Server | Group::Connection) {
            return Ok(());
        }
        let places = self.ctx.clients.places(self.ctx.config.limits.maxclients);
        if self.ctx.clients.len() <= places {
            self.ctx.session().flags.clear(SessionFlags::OPERATOR);
            return Ok(());
        }
        self.ctx.clients.close_after_reply(self.ctx.conn);
        Err(CmdError::fixed(
            "ERR max number of clients reached. This connection is for operators: it can use commands such as INFO, \
             CLIENT and CONFIG only",
        ))
    }

    /// Whether the rules of the client's user allow the command.
    pub(super) fn check_rules(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<(), CmdError> {
        let context = match flags.intersects(SessionFlags::MULTI) {
            true => DeniedIn::Transaction,
            false => DeniedIn::Request,
        };
        match self.denial(flags, command, args, context) {
            None => Ok(()),
            Some((request, denial, user)) => Err(request.error(denial, &user)),
        }
    }

    /// Whether the rules still allow a command that MULTI has queued.
    pub(super) fn check_rules_at_exec(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<(), CmdError> {
        let flags = self.ctx.session().flags;
        match self.denial(flags, command, args, DeniedIn::Transaction) {
            None => Ok(()),
            Some((_, denial, _)) => Err(error_at_exec(denial)),
        }
    }

    /// Why the rules of the client's user forbid a command, which is also noted in ACL LOG; `None` if they allow it.
    #[inline]
    fn denial<'r>(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &'r Args<'r>,
        context: DeniedIn,
    ) -> Option<(Request<'r>, Denial, Rc<User>)>
    where
        Self: 'r,
    {
        if !flags.intersects(SessionFlags::RESTRICTED) {
            return None;
        }
        let conn = self.ctx.clients.get(self.ctx.conn)?;
        let user = conn.session.user.as_ref()?;
        let row = self.ctx.commands.row(command);
        // A queued SELECT concerns the commands behind it, but not EXEC, which has not run it yet.
        let is_queued = !row.spec.traits.intersects(Traits::RUNS_INSIDE_MULTI);
        let multi = conn.session.multi.as_ref().filter(|_| is_queued);
        let request = Request {
            command,
            row,
            args,
            db: multi.and_then(|multi| multi.db).unwrap_or(self.ctx.db),
        };
        let denial = request.denial(user)?;
        let user = Rc::clone(user);
        self.ctx.note_denial(&request, denial, context);
        Some((request, denial, user))
    }

    /// Whether a script may run this command, for `redis.acl_check_cmd`.
    pub(super) fn is_allowed_by_rules(&self, command: CommandId, args: &Args<'_>) -> bool {
        let request = Request {
            command,
            row: self.ctx.commands.row(command),
            args,
            db: self.ctx.db,
        };
        let user = self.ctx.user();
        user.is_none_or(|user| request.denial(user).is_none())
    }

    /// Whether the mode of the connection, or a slow script, allows the command.
    fn check_modes(
        &self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<(), Refusal> {
        let row = self.ctx.commands.row(command);
        if flags.intersects(SessionFlags::MONITOR) && row.flags.intersects(ACCESSES_KEYS) {
            let text = "ERR Replica can't interact with the keyspace";
            return Err(CmdError::fixed(text).into());
        }
        if flags.intersects(SessionFlags::PUBSUB)
            && self.ctx.reply.protocol == Protocol::Resp2
            && !row.spec.traits.intersects(Traits::FOR_SUBSCRIBERS)
        {
            let text = format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
                 RESET are allowed in this context",
                row.full_name
            );
            return Err(CmdError::text(text).into());
        }
        match &self.ctx.scripts.busy {
            Some(script) if !self.may_run_during_script(command, args) => {
                Err(match script.is_debugged {
                    true => Refusal::Paused,
                    false => CmdError::fixed(script.error()).into(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Whether a command may run while a slow script is suspended. A script that has changed only a part of its
    /// keys must not be saved, so SHUTDOWN needs NOSAVE.
    fn may_run_during_script(&self, command: CommandId, args: &Args<'_>) -> bool {
        let row = self.ctx.commands.row(command);
        let mut words = args.iter_from(1);
        let saves = row.spec.traits.intersects(Traits::SAVES_UNLESS_NOSAVE)
            && !words.any(|word| word.eq_ignore_ascii_case(b"nosave"));
        row.flags.intersects(Flags::ALLOW_BUSY) && !saves
    }

    /// Whether the dataset is loaded and can be saved, as far as the command needs it.
    fn check_persistence(&self, command: CommandId, request: RequestFlags) -> Result<(), CmdError> {
        let is_refused = match self.ctx.persist.restriction() {
            PersistRestriction::None => false,
            PersistRestriction::Loading => !request.all.intersects(Flags::LOADING),
            PersistRestriction::AsyncLoading => request.any.intersects(Flags::NO_ASYNC_LOADING),
            PersistRestriction::ReadOnly => {
                let traits = self.ctx.commands.row(command).spec.traits;
                let reports = traits.intersects(Traits::REPORTS_DISK_ERRORS);
                if reports || request.any.intersects(Flags::WRITE) {
                    return Err(CmdError::text(self.ctx.persist.restriction_error()));
                }
                false
            }
        };
        match is_refused {
            true => Err(CmdError::LOADING),
            false => Ok(()),
        }
    }

    /// Whether this server's role, and the state of its replicas, allow the command.
    fn check_role(&self, request: RequestFlags) -> Result<(), CmdError> {
        let writes = request.any.intersects(Flags::WRITE);
        let is_refused = match self.ctx.replication.restriction() {
            ReplicationRestriction::None => false,
            ReplicationRestriction::Stale { .. } | ReplicationRestriction::BehindReplica => {
                !request.all.intersects(Flags::STALE)
            }
            _ => writes,
        };
        match is_refused {
            true => {
                let error = self.ctx.replication.restriction_error(writes);
                Err(CmdError::fixed(error))
            }
            false => Ok(()),
        }
    }

    /// Whether there is memory for the command. Evicts keys first.
    fn check_memory(&mut self, request: RequestFlags) -> Result<(), CmdError> {
        if self.ctx.config.memory.maxmemory.bytes == 0 || self.suspended_script.is_some() {
            return Ok(());
        }
        self.out_of_memory_error(request.any).map_or(Ok(()), Err)
    }

    /// Whether a pause holds this command back. Commands that would only be queued by MULTI wait as well.
    fn must_wait_for_pause(&self, request: RequestFlags) -> bool {
        let now = self.ctx.now.monotonic;
        let pause = self.ctx.clients.pause.filter(|pause| pause.until > now);
        if pause.is_some_and(|pause| pause.scope == PauseScope::All) {
            return true;
        }
        if pause.is_none() && !self.ctx.clients.are_writes_paused() {
            return false;
        }
        let writes = Flags::WRITE.union(Flags::MAY_REPLICATE);
        request.any.intersects(writes)
    }

    /// Whether a command may write to a hash slot whose writes are held back.
    fn writes_held_slot(&self, request: RequestFlags, command: CommandId, args: &Args<'_>) -> bool {
        let writes = Flags::WRITE.union(Flags::MAY_REPLICATE);
        let held = self.ctx.clients.held_slots();
        let Some(held) = held.filter(|_| request.any.intersects(writes)) else {
            return false;
        };
        let (mut has_keys, mut is_held) = (false, false);
        self.each_key(command, args, &mut |key| {
            has_keys = true;
            is_held |= held.slots.has(slot_of(key));
        });
        let writes_all = !has_keys && request.any.intersects(Flags::WRITE);
        is_held || (held.with_unnamed_keys && (writes_all || self.runs_script(command)))
    }

    /// Whether a request runs a script, itself or as a part of its transaction.
    fn runs_script(&self, command: CommandId) -> bool {
        let is_script = |id| self.ctx.commands.row(id).spec.group == Group::Scripting;
        let conn = self.ctx.clients.get(self.ctx.conn);
        let multi = conn.and_then(|conn| conn.session.multi.as_ref());
        let mut queue = multi.iter().flat_map(|multi| &multi.queue);
        is_script(command) || (self.runs_queue(command) && queue.any(|it| is_script(it.command)))
    }

    /// Whether the command is EXEC.
    pub(super) fn runs_queue(&self, command: CommandId) -> bool {
        let spec = self.ctx.commands.row(command).spec;
        spec.traits.intersects(Traits::RUNS_QUEUE)
    }

    fn admit_script(
        &mut self,
        script: &RunningScript,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<(), CmdError> {
        let row = self.ctx.commands.row(command);
        if !row.spec.accepts(args) {
            return Err(CmdError::fixed(
                "ERR Wrong number of args calling Redis command from script",
            ));
        }
        let flags = row.flags;
        let is_debug = || self.ctx.scripts.may_call_debug && row.spec.name == "debug";
        if flags.intersects(Flags::NOSCRIPT) && !is_debug() {
            return Err(CmdError::fixed(
                "ERR This Redis command is not allowed from script",
            ));
        }
        let writes = flags.intersects(Flags::WRITE);
        if (writes || flags.intersects(Flags::MAY_REPLICATE)) && script.is_read_only() {
            return Err(CmdError::fixed(
                "ERR Write commands are not allowed from read-only scripts.",
            ));
        }
        if self.ctx.replays_records() {
            // The command ran when the script was recorded, so it must run again.
            return Ok(());
        }
        let unit = self.ctx.session().flags;
        debug_assert!(
            unit.intersects(SessionFlags::EXECUTING),
            "outside of a unit, each command of a script would be admitted on its own"
        );
        if let Some((request, denial, user)) = self.denial(unit, command, args, DeniedIn::Script) {
            return Err(request.script_error(denial, &user));
        }
        self.check_slots_in_script(&script.slots, command, args)?;
        if writes && !unit.intersects(SessionFlags::MAY_WRITE) {
            self.check_first_write()?;
        }
        if script.lacks_memory() && flags.intersects(Flags::DENYOOM) {
            return Err(evict::OUT_OF_MEMORY);
        }
        if unit.intersects(SessionFlags::DATA_IS_STALE) && !flags.intersects(Flags::STALE) {
            let error = match self.ctx.replication.is_replica() {
                true => "ERR Can not execute the command on a stale replica",
                false => self.ctx.replication.restriction_error(false),
            };
            return Err(CmdError::fixed(error));
        }
        if writes {
            self.ctx.session().flags.set(SessionFlags::MAY_WRITE);
        }
        Ok(())
    }

    /// Whether a script may begin to write. A writable replica that has stale data refuses all commands, not only
    /// writes.
    fn check_first_write(&self) -> Result<(), CmdError> {
        if self.ctx.persist.restriction() == PersistRestriction::ReadOnly {
            return Err(CmdError::text(self.ctx.persist.restriction_error()));
        }
        match self.ctx.replication.restriction() {
            ReplicationRestriction::None
            | ReplicationRestriction::Stale {
                is_read_only: false,
            } => Ok(()),
            _ => {
                let error = self.ctx.replication.restriction_error(true);
                Err(CmdError::fixed(error))
            }
        }
    }

    /// Whether a command of the primary or of the log can be a change of the dataset.
    fn check_is_change(
        &self,
        command: CommandId,
        args: &Args<'_>,
        refused: Flags,
    ) -> Result<(), CmdError> {
        let row = self.ctx.commands.row(command);
        if !row.spec.accepts(args) {
            return Err(CmdError::Arity(row.full_name.clone()));
        }
        // PFDEBUG is for operators, and writes. CLUSTER SETSLOT prepares replicas to replace their primary.
        let changes = Flags::WRITE.union(Flags::MAY_REPLICATE);
        let refused = match row.flags.intersects(changes) {
            true => refused.without(Flags::ADMIN),
            false => refused,
        };
        // Old versions send and record the scripts themselves, and not their changes.
        let is_sent = row.spec.group == Group::Scripting
            || row.spec.traits.intersects(Traits::CONCERNS_REPLICAS);
        if row.flags.intersects(refused) && !is_sent {
            return Err(CmdError::fixed("ERR this command does not change data"));
        }
        if self.runs_queue(command) {
            return Err(CmdError::fixed("ERR EXEC without MULTI"));
        }
        Ok(())
    }
}
