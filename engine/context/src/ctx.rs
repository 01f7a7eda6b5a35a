//! What a command handler may access, and what it asks the executor to do.
//!
//! A handler changes the keyspace and the other parts of [`Ctx`] directly. For everything that concerns
//! other connections or the event loop it sets a field of [`Effects`], which the executor carries out
//! when the handler has returned.

use super::CmdError;
use super::migration::Migration;
use super::module::ModuleStates;
use super::module::shards::Inquiry;
use super::propagation::{Propagation, RemovalCommand};
use super::table::CommandTable;
use bytes::Bytes;
use dovetail_acl::Acl;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, DbIndex, Endpoint, ListenerId, Micros, Now};
use dovetail_cluster::{ClientSide, ClusterBus};
use dovetail_config::{Changes, Config, ShutdownOptions};
use dovetail_connections::computation::Computation;
use dovetail_connections::{
    Clients, IMPORTER, LOADER, Multi, PRIMARY, Pause, Session, SessionFlags, WritePause,
};
use dovetail_dataset::keyspace::{Entry, EventClasses, Key, Keyspace};
use dovetail_dataset::rdb::dump::FooterCheck;
use dovetail_dataset::value::{Kind, elements_of, kind_of};
use dovetail_durability::{Persist, SaveContext};
use dovetail_messages::pubsub::{Pubsub, Topic};
use dovetail_messages::tracking::Tracking;
use dovetail_monitoring::Observed;
use dovetail_replication::{PrimaryConn, Replication};
use dovetail_resp::{Args, OwnedArgs, Reply, ReplyBuf};
use dovetail_scripting::Scripts;
/// Types for handlers that call [`Ctx::host`].
pub use dovetail_seam::host::{
    AllocatorRequest, AllocatorValue, HostError, ProcessStats, TlsCertificates,
};
use dovetail_seam::host::{Host, ProcessInfo};
use dovetail_slots::SlotMigrations;
use std::ops::Range;

/// A message to be delivered to the subscribers of a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// Whether the channel is a normal one or a shard channel.
    pub topic: Topic,
    /// The channel.
    pub channel: Bytes,
    /// The message.
    pub message: Bytes,
}

/// What a blocked client waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedOn {
    /// WAIT: until enough replicas have acknowledged the client's last write.
    Replicas {
        /// End of the client's last write, as an offset of the replication stream.
        offset: u64,
        /// The number of replicas that must acknowledge.
        wanted: u64,
    },
    /// WAITAOF: until the client's last write is synced to the local disk and to the disks of replicas.
    Durability {
        /// End of the client's last write, as an offset of [`Propagation`].
        offset: u64,
        /// The `numlocal` argument: 1 to wait for the local fsync, 0 not to.
        local: u64,
        /// The number of replicas that must have synced the write to disk.
        replicas: u64,
    },
    /// CLUSTER SETSLOT: until all replicas know of the change.
    SlotChange {
        /// The [`Propagation`] offset at which the CLUSTER SETSLOT record ends. The executor fills it in.
        offset: u64,
        /// The imported slot, if any, of which this node becomes the owner when the wait ends.
        arrived: Option<u16>,
    },
    /// CLUSTER FLUSHSLOT: until the slot is empty.
    SlotFlush {
        /// The hash slot that is being emptied.
        slot: u16,
    },
    /// BLPOP and similar commands: until one of the keys has changed. The executor then runs the command again.
    Keys {
        /// The indexes of the keys in the request.
        keys: Range<usize>,
        /// Which changes of a key wake the client.
        wake: WakeOn,
    },
    /// SHUTDOWN: until replicas have received all changes; then the process ends.
    Shutdown,
    /// MIGRATE: until the other server has accepted or refused the keys.
    Migration,
}

impl BlockedOn {
    /// Whether the client waits in a CLUSTER SETSLOT that makes this node the owner of an imported slot. The
    /// replicas have already been told of the new owner.
    #[must_use]
    pub const fn completes_import(&self) -> bool {
        matches!(
            self,
            Self::SlotChange {
                arrived: Some(_),
                ..
            }
        )
    }
}

/// The kind of change to a key that makes the command of a blocked client run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeOn {
    /// When the key holds a value of this type.
    Value(Kind),
    /// When the key holds a value of this type with at least this many elements.
    Elements(Kind, usize),
    /// XREADGROUP: after any change of the key, even its removal, which makes the command reply with an error.
    Group {
        /// A hash of the consumer group and the minimum idle time. If one blocked client finds nothing to read, the
        /// other clients with the same hash are not woken.
        readers: u64,
        /// The time at which the command runs again even without a change: a pending entry may then have reached the
        /// minimum idle time.
        retry_at: Option<Micros>,
    },
}

impl WakeOn {
    /// Whether a change wakes the blocked client, given that the key now holds `entry` (`None`: the key does not
    /// exist).
    #[must_use]
    pub fn accepts(self, entry: Option<Entry<'_>>) -> bool {
        let has = |wanted| entry.is_some_and(|entry| kind_of(entry) == wanted);
        match self {
            Self::Value(kind) => has(kind),
            Self::Elements(kind, least) => {
                has(kind)
                    && entry.is_some_and(|entry| {
                        // Only the command can tell whether a cold value has enough elements: it fetches the value.
                        entry.is_cold() || elements_of(entry).is_some_and(|count| count >= least)
                    })
            }
            Self::Group { .. } => true,
        }
    }
}

/// How DEBUG RELOAD and DEBUG LOADAOF load the dataset again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reload {
    /// Save the dataset first.
    pub save_first: bool,
    /// Load the append-only file instead of the snapshot.
    pub from_log: bool,
}

/// A save that a child process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackgroundSave {
    /// BGSAVE.
    Save,
    /// BGSAVE SCHEDULE: if a child is already running, the save starts after that child.
    ScheduledSave,
    /// BGREWRITEAOF.
    LogRewrite,
}

/// The error of SHUTDOWN when the process cannot end.
pub const SHUTDOWN_FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// The error of DEBUG RESTART and DEBUG CRASH-AND-RECOVER when the process cannot start again.
pub const RESTART_FAILED: &str = "ERR failed to restart the server. Check server logs.";

/// The error of WAITAOF when it should wait for the local disk and there is no append-only file.
pub const WAITAOF_NEEDS_LOG: &str =
    "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

/// The two null replies of RESP2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NullReply {
    /// The null bulk string, `$-1`.
    Null,
    /// The null array, `*-1`.
    NullArray,
}

impl NullReply {
    /// Writes the reply.
    pub fn write(self, reply: &mut Reply<'_>) {
        match self {
            Self::Null => reply.null(),
            Self::NullArray => reply.null_array(),
        }
    }
}

/// Why a blocked client is unblocked; it decides the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnblockReason {
    /// CLIENT UNBLOCK TIMEOUT: the same reply as after the client's own timeout.
    Timeout,
    /// CLIENT UNBLOCK ERROR: the error `UNBLOCKED`.
    Error,
    /// Enough replicas or disks have the client's writes.
    Satisfied,
    /// The server has become a primary or a replica.
    RoleChange,
}

/// The work that a command asks the executor to do after the handler has returned. `executor::run::effects` carries
/// out the fields in the order of their declaration.
#[derive(Debug, Default)]
pub struct Effects {
    /// A shortcut, so that the executor checks only one field after most commands: true if a field other than
    /// `run_script` is set, or a key with blocked clients has changed.
    pub any: bool,
    /// EVAL: run the script that the handler has prepared, before all other effects. `executor::run` does
    /// this, not `executor::run::effects`: the outcome of the script is the outcome of the command.
    pub run_script: bool,
    /// Messages to deliver.
    pub publish: Vec<Publication>,
    /// EXEC: run the queued commands; their replies follow.
    pub run_transaction: bool,
    /// Start a child process that saves. The executor writes the reply.
    pub background_save: Option<BackgroundSave>,
    /// A configuration change of `appendonly` or `persistence-backend`. The executor switches the backend, writes the
    /// reply, and reverts the configuration if the switch fails.
    pub switch_log: Option<Changes>,
    /// Replace the dataset by what is stored on disk. The executor writes the reply.
    pub reload: Option<Reload>,
    /// Close these connections to former primaries.
    pub close_primaries: Vec<PrimaryConn>,
    /// The server has become a primary, a replica, or the replica of another primary.
    pub role_changed: bool,
    /// FAILOVER ABORT: cancel the failover in progress.
    pub abort_failover: bool,
    /// Unblock these clients.
    pub unblock: Vec<(ConnId, UnblockReason)>,
    /// CLIENT KILL: close these connections without sending their remaining replies.
    pub kill: Vec<ConnId>,
    /// CLIENT PAUSE: begin or replace a pause; `Some(None)` ends it.
    pub pause: Option<Option<Pause>>,
    /// The name of the poller (the I/O backend of the event loop) to switch to after a configuration change.
    pub switch_poller: Option<&'static str>,
    /// The host has opened new listeners: close these old ones.
    pub close_listeners: Option<Vec<ListenerId>>,
    /// The options for sockets of new connections have changed: apply them.
    pub apply_socket_options: bool,
    /// DEBUG PAUSE-CRON: stop or continue the periodic tasks.
    pub pause_cron: Option<bool>,
    /// SHUTDOWN ABORT: cancel a shutdown that waits for replicas.
    pub abort_shutdown: bool,
    /// SHUTDOWN: end the process.
    pub shutdown: Option<ShutdownOptions>,
    /// DEBUG RESTART: save what SHUTDOWN would save, and start the program again after this time.
    pub restart: Option<Micros>,
    /// MIGRATE: send these keys to another server, while the client is blocked.
    pub migrate: Option<Box<Migration>>,
    /// The nanoseconds that the executor spent on this command's long computation, before the command ran again.
    pub computed_ns: u64,
    /// The command has no reply yet, and waits for this; see [`Ctx::wait`].
    pub wait: Option<Wait>,
    /// A rewritten request, which runs instead of the original when the blocked client is woken.
    pub retry_as: Option<OwnedArgs>,
}

/// What a command that cannot finish yet waits for. Other clients are served meanwhile.
#[derive(Debug)]
pub enum Wait {
    /// The result of this long computation. Then the request runs again, and uses the result.
    Computation(Box<Computation>),
    /// The cold values that the handler has asked for with [`await_values`](crate::cold::await_values). Then the request
    /// runs again.
    Store,
    /// The answers of other nodes to these requests. Then the request runs again.
    Nodes(Box<Inquiry>),
    /// The time for the next slice of its long work; see [`suspend`](crate::module::suspend()).
    Slice,
    /// An event such as a push to a list, until the deadline if there is one. The client is blocked.
    Event(BlockedOn, Option<Micros>),
}

/// Reads a monotonic counter of nanoseconds, for statistics and to limit slices of work. In simulations it always returns
/// the same value.
pub type Stopwatch = fn() -> u64;

/// Everything that a handler may read or change.
pub struct Ctx<'a> {
    /// Where the reply is written.
    pub reply: Reply<'a>,
    /// All databases; `ctx.keyspace.db(ctx.db)` is the selected one.
    pub keyspace: &'a mut Keyspace,
    /// The selected database.
    pub db: DbIndex,
    /// The current time; all commands of one event loop turn see the same.
    pub now: Now,
    /// The connection that sent the command.
    pub conn: ConnId,
    /// All connections.
    pub clients: &'a mut Clients,
    /// All subscriptions of publish and subscribe.
    pub pubsub: &'a mut Pubsub,
    /// The clients that cache keys.
    pub tracking: &'a mut Tracking,
    /// The users and their rules.
    pub acl: &'a mut Acl,
    /// The cache of Lua scripts, and the Lua VM.
    pub scripts: &'a mut Scripts,
    /// The configuration.
    pub config: &'a mut Config,
    /// This server as a node of a cluster; `None` if it is in none.
    pub cluster: &'a mut Option<Box<ClusterBus>>,
    /// The hash slots that move between this node and others.
    pub migrations: &'a mut SlotMigrations,
    /// The command table.
    pub commands: &'a CommandTable,
    /// The states of modules; see [`super::module::state()`].
    pub modules: &'a ModuleStates,
    /// Statistics, slow log, latency.
    pub observed: &'a mut Observed,
    /// The random number generator.
    pub rng: &'a mut Rng,
    /// Access to the process: log, files, memory.
    pub host: &'a mut dyn Host,
    /// Facts about the process that never change.
    pub identity: &'a ProcessInfo,
    /// What the executor does after the handler has returned.
    pub effects: &'a mut Effects,
    /// The changes for the append-only file and for replicas.
    pub propagation: &'a mut Propagation,
    /// State of snapshots and of the append-only file.
    pub persist: &'a mut Persist,
    /// State of replication: the primary, the replicas, the backlog.
    pub replication: &'a mut Replication,
    /// The running command.
    pub command: super::CommandId,
    /// The address of the first key's bytes and their hash, if the executor has computed it. Saves hashing the key
    /// twice.
    pub first_key_hash: Option<(*const u8, u64)>,
    /// Pub/sub and MONITOR messages addressed to the connection that runs the command. They are sent after its
    /// reply, or after the whole reply of EXEC.
    pub own_messages: ReplyBuf,
    /// The clock that measures how long commands take.
    pub stopwatch: Stopwatch,
    /// The stopwatch reading at the end of the last command. The next command is timed from there, so each command
    /// needs only one reading.
    pub measured_ns: u64,
}

impl std::fmt::Debug for Ctx<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Ctx")
            .field("conn", &self.conn)
            .field("db", &self.db)
            .field("now", &self.now)
            .finish_non_exhaustive()
    }
}

impl Ctx<'_> {
    /// Creates the context for a nested command: one that a script calls, or the command of a blocked client that is
    /// woken.
    pub fn nested<'b>(&'b mut self, conn: ConnId, db: DbIndex, reply: Reply<'b>) -> Ctx<'b> {
        Ctx {
            reply,
            conn,
            db,
            first_key_hash: None,
            own_messages: ReplyBuf::new(),
            keyspace: self.keyspace,
            clients: self.clients,
            pubsub: self.pubsub,
            tracking: self.tracking,
            acl: self.acl,
            scripts: self.scripts,
            config: self.config,
            cluster: self.cluster,
            migrations: self.migrations,
            commands: self.commands,
            modules: self.modules,
            observed: self.observed,
            rng: self.rng,
            host: self.host,
            identity: self.identity,
            effects: self.effects,
            propagation: self.propagation,
            persist: self.persist,
            replication: self.replication,
            now: self.now,
            command: self.command,
            stopwatch: self.stopwatch,
            measured_ns: self.measured_ns,
        }
    }

    /// `word` as a key with its hash. Reuses the hash that the executor computed, if it is for the same
    /// word.
    #[inline]
    #[must_use]
    pub fn key<'k>(&self, word: &'k [u8]) -> Key<'k> {
        match self.first_key_hash {
            Some((address, hash)) if std::ptr::eq(address, word.as_ptr()) => {
                Key { bytes: word, hash }
            }
            _ => self.keyspace.key(word),
        }
    }

    /// Whether the command is a replayed change: from the primary, the append-only file, or a node that moves slots
    /// here. It was accepted once already, so the limits for clients do not apply.
    #[must_use]
    pub fn replays_records(&self) -> bool {
        [PRIMARY, LOADER, IMPORTER].contains(&self.conn)
    }

    /// The settings for checking the checksum and RDB version at the end of a RESTORE or FUNCTION RESTORE payload.
    #[must_use]
    pub fn footer_check(&self) -> FooterCheck {
        FooterCheck {
            checksum: self.persist.verify_checksums,
            versions: self.config.persistence.rdb_version_check,
        }
    }

    /// The session of the connection that sent the command.
    ///
    /// # Panics
    /// When the connection does not exist; commands only run for existing connections.
    #[must_use]
    pub fn session(&mut self) -> &mut Session {
        let conn = self.clients.get_mut(self.conn);
        &mut conn
            .expect("a command runs for a connection that is there")
            .session
    }

    /// Propagates `words` to the append-only file and replicas instead of the running command, if the
    /// command changes the dataset; see [`Propagation`].
    #[inline]
    pub fn propagate_as(&mut self, words: &[&[u8]]) {
        if self.propagation.is_recording() {
            self.propagation.replace_with(words);
        }
    }

    /// Like [`Self::propagate_as`], for a command that Redis 7.0 does not know: replicas and loaders that lack the
    /// command skip it. `words` are the name, the key and the arguments.
    pub fn propagate_optional(&mut self, words: &[&[u8]]) {
        if self.propagation.is_recording() {
            self.propagation.replace_with_optional(words);
        }
    }

    /// Propagates the removal of `key` instead of the running command. `is_lazy` is the `lazyfree-lazy-*`
    /// directive for this kind of removal.
    pub fn propagate_removal(&mut self, key: &[u8], is_lazy: bool) {
        self.propagate_as(&[RemovalCommand::of(is_lazy).name(), key]);
    }

    /// Adds a keyspace notification for `key` of the selected database.
    #[inline]
    pub fn notify(&mut self, class: EventClasses, event: &'static str, key: &[u8]) {
        self.keyspace.notify(class, event, self.db, key);
    }

    /// The cluster bus, for a command that shows or changes its state; `None` outside a cluster. Also delays the
    /// reply until that state is saved in `nodes.conf`.
    pub fn cluster_state(&mut self) -> Option<&mut ClusterBus> {
        self.await_cluster();
        self.cluster.as_deref_mut()
    }

    /// Delays the reply until `nodes.conf` holds the state that the cluster bus has at the end of this turn.
    pub fn await_cluster(&mut self) {
        if let Some(bus) = self.cluster.as_deref()
            && let Some(conn) = self.clients.get_mut(self.conn)
        {
            conn.delayed.await_cluster(bus.next_version());
        }
    }

    /// The facts that decide which addresses of cluster nodes this client is given, such as whether it uses TLS or
    /// IPv6.
    #[must_use]
    pub fn client_side(&self) -> ClientSide {
        let conn = self.clients.get(self.conn);
        let is_v6 = |peer: &Endpoint| match peer {
            Endpoint::Ip(address) => address.ip().to_canonical().is_ipv6(),
            Endpoint::Unix(_) => false,
        };
        ClientSide {
            preferred: self.config.cluster.cluster_preferred_endpoint_type,
            uses_tls: conn
                .is_some_and(|conn| conn.session.flags.intersects(SessionFlags::ENCRYPTED)),
            uses_ipv6: conn.is_some_and(|conn| is_v6(&conn.session.socket_info.peer)),
        }
    }

    /// Whether this is a cluster node with only one database, as in Redis Cluster; false for replayed changes. If
    /// so, SELECT and similar commands refuse other databases with "not allowed in cluster mode".
    #[must_use]
    pub fn has_single_database(&self) -> bool {
        self.cluster.is_some() && self.keyspace.count() == 1 && !self.replays_records()
    }

    /// Whether the command may block the client. Commands in transactions and scripts may not.
    #[must_use]
    pub fn may_block(&mut self) -> bool {
        !self.session().flags.intersects(SessionFlags::EXECUTING)
    }

    /// Makes the running command wait. Its handler must then return `Ok` without a reply.
    pub fn wait(&mut self, wait: Wait) {
        let former = self.effects().wait.replace(wait);
        debug_assert!(former.is_none(), "the command waits for {former:?} already");
    }

    /// The transaction that the client has begun with MULTI.
    #[must_use]
    pub fn multi(&self) -> Option<&Multi> {
        self.clients.session(self.conn)?.multi.as_deref()
    }

    /// Blocks the client until one of the keys at the indexes `keys` has changed as `wake` says, or until
    /// `deadline`. In a transaction or a script it replies `null_reply` at once.
    pub fn block_on_keys(
        &mut self,
        keys: Range<usize>,
        wake: WakeOn,
        null_reply: NullReply,
        deadline: Option<Micros>,
    ) {
        debug_assert!(
            keys.start > 0 && !keys.is_empty(),
            "a client that waits for no key waits forever"
        );
        if self.may_block() {
            self.wait(Wait::Event(BlockedOn::Keys { keys, wake }, deadline));
        } else {
            null_reply.write(&mut self.reply);
        }
    }

    /// Selects another database for the connection.
    pub fn select(&mut self, db: DbIndex) {
        debug_assert!(
            db.index() < self.keyspace.count(),
            "there is no database {}",
            db.0
        );
        self.db = db;
        self.session().db = db;
    }

    /// The persistence state, and the context that a save needs.
    pub fn save_context(&mut self) -> (&mut Persist, SaveContext<'_>) {
        let context = SaveContext {
            keyspace: self.keyspace,
            functions: &self.scripts.functions,
            modules: self.modules,
            config: self.config,
            host: self.host,
            now: self.now,
            position: self.replication.position(),
        };
        (self.persist, context)
    }

    /// Full name of the running command.
    #[must_use]
    pub fn command_name(&self) -> &str {
        &self.commands.row(self.command).full_name
    }

    /// Whether expired keys are only hidden and not removed: during a pause, on a replica, in `import-mode`, and
    /// while the keys of hash slots arrive from another node.
    #[must_use]
    pub fn keeps_expired(&self) -> bool {
        let is_importing =
            self.config.replication.import_mode || self.migrations.has_arriving_keys();
        self.clients.is_paused() || self.replication.is_replica() || is_importing
    }

    /// Tells the keyspace whether this server removes expired keys itself. Call it after a change of role or
    /// configuration.
    pub fn update_expiry(&mut self) {
        self.keyspace.keeps_expired = self.keeps_expired();
        let has_own_keys =
            self.replication.is_replica() && !self.config.replication.replica_read_only;
        self.keyspace.note_own_deadlines(has_own_keys);
    }

    /// Pauses all commands that may write, until [`Self::resume_writes`].
    pub fn pause_writes(&mut self, by: WritePause) {
        self.clients.pause_writes(by);
        self.keyspace.keeps_expired = true;
    }

    /// Ends the pause of write commands that the operation `by` has requested.
    pub fn resume_writes(&mut self, by: WritePause) {
        self.clients.resume_writes(by);
        if !self.clients.are_writes_paused() {
            self.replication.sealed_offset = None;
        }
        self.keyspace.keeps_expired = self.keeps_expired();
    }

    /// Appends the changes recorded so far to the append-only file and the replication backlog.
    pub fn flush_propagation(&mut self) {
        self.propagation
            .flush(self.persist, self.replication, self.now);
    }

    /// Switches the recording of changes on if the append-only file, replicas or other servers need them, and
    /// otherwise off.
    pub fn update_recording(&mut self) {
        let is_wanted = self.persist.keeps_log() || self.replication.has_active_link();
        self.propagation.set_recording(is_wanted);
        self.keyspace.records_removed = is_wanted || self.tracking.is_on();
    }

    /// The error for a wrong number of arguments of the running command.
    #[must_use]
    pub fn arity_error(&self) -> CmdError {
        CmdError::Arity(self.command_name().into())
    }

    /// The error for a subcommand with a wrong number of arguments.
    #[must_use]
    pub fn usage_error(&self, args: &Args<'_>) -> CmdError {
        let container = self.command_name().split('|').next().unwrap_or_default();
        let after = format!("'. Try {} HELP.", container.to_uppercase());
        let before = "ERR unknown subcommand or wrong number of arguments for '";
        CmdError::quoting(before, args.try_get(1).unwrap_or_default(), &after)
    }

    /// Returns the effects for a handler to set, and notes that the executor has work to do.
    pub fn effects(&mut self) -> &mut Effects {
        self.effects.any = true;
        self.effects
    }
}
