//! The context of a data command: what its handler may access.
//!
//! A handler changes the keyspace and the other fields of [`Ctx`] directly. For everything that concerns its connection or
//! another feature it asks the trait [`Server`], so data commands compile without Lua, replication and the cluster bus.

use super::CmdError;
use super::module::ModuleStates;
use super::module::shards::Fanout;
use super::propagation::{Propagation, RemovalCommand};
use super::table::CommandTable;
use crate::{Outcome, Server};
use dovetail_acl::Acl;
use dovetail_base::ids::{IMPORTER, LOADER, PRIMARY};
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_config::Config;
use dovetail_dataset::keyspace::{Entry, EventClasses, Key, Keyspace, Lane};
use dovetail_dataset::rdb::dump::FooterCheck;
use dovetail_dataset::value::{Kind, elements_of, kind_of};
use dovetail_resp::{Args, Reply};
use dovetail_seam::host::Host;
/// Types for handlers that call [`Ctx::host`].
pub use dovetail_seam::host::{
    AllocatorRequest, AllocatorValue, HostError, ProcessStats, TlsCertificates,
};
use std::ops::Range;

/// The event that a blocked client waits for.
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
    /// CLUSTER SETSLOT IMPORTING in a linearizable shard: until the migration of the slot has ended.
    SlotImport {
        /// The hash slot that is arriving.
        slot: u16,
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
    /// FLUSHALL and FLUSHDB: until the memory of the removed keys is free.
    Flush,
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
    /// TS.READ: when the key holds a value of a module. The command waits for a full batch. After its timeout it runs once
    /// more, and replies with what there is.
    Batch {
        /// That last run has only so many arguments of the request. Without the others, the command must not block.
        plain_args: usize,
    },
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
            Self::Batch { .. } => has(Kind::Module),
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

/// The reason why a command cannot finish yet and must wait. Other clients are served meanwhile.
#[derive(Debug)]
pub enum Wait {
    /// The input lock of this lane, which the handler could not take. Then the request runs again.
    Lock(Lane),
    /// The cold store, which is too busy to take more values. Then the request runs again.
    RoomInStore,
    /// The cold values that the handler has asked for with [`await_values`](crate::cold::await_values). Then the request
    /// runs again.
    Store,
    /// The answers of other nodes to these requests. Then the request runs again.
    Nodes(Box<Fanout>),
    /// The time for the next slice of its long work; see [`suspend`](crate::module::suspend()).
    Slice,
    /// An event such as a push to a list, until the deadline if there is one. The client is blocked.
    Event(BlockedOn, Option<Micros>),
}

/// Reads a monotonic counter of nanoseconds, for statistics and to limit slices of work. In simulations it always returns
/// the same value.
pub type MonotonicClock = fn() -> u64;

/// Everything that a handler may read or change.
///
/// Data commands see the server as `dyn Server`. The server has the same context with its own type for `S`, so passing it
/// to a handler copies nothing.
pub struct Ctx<'a, S: ?Sized = dyn Server + 'a> {
    /// Where the reply is written.
    pub reply: Reply<'a>,
    /// All databases; `ctx.keyspace.db(ctx.db)` is the selected one.
    pub keyspace: &'a mut Keyspace,
    /// The selected database.
    pub db: DbIndex,
    /// When the request began. All commands of a transaction or a script see the same time.
    pub now: Now,
    /// The connection that sent the command.
    pub conn: ConnId,
    /// The users and their rules.
    pub acl: &'a mut Acl,
    /// The configuration.
    pub config: &'a mut Config,
    /// The command table.
    pub commands: &'a CommandTable,
    /// The states of modules; see [`super::module::state()`].
    pub modules: &'a ModuleStates,
    /// The random number generator.
    pub rng: &'a mut Rng,
    /// Access to the process: log, files, memory.
    pub host: &'a mut dyn Host,
    /// The changes for the append-only file and for replicas.
    pub propagation: &'a mut Propagation,
    /// The running command.
    pub command: super::CommandId,
    /// The address of the first key's bytes and their hash, if the executor has computed it. Saves hashing the key
    /// twice.
    pub first_key_hash: Option<(*const u8, u64)>,
    /// The clock that measures how long commands take.
    pub clock_ns: MonotonicClock,
    /// The monotonic time at the end of the last command. The next command is timed from there, so each command
    /// needs only one reading.
    pub measured_ns: u64,
    /// The rest of the server.
    pub server: S,
}

impl<S: ?Sized> std::fmt::Debug for Ctx<'_, S> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Ctx")
            .field("conn", &self.conn)
            .field("db", &self.db)
            .field("now", &self.now)
            .finish_non_exhaustive()
    }
}

impl<S: Server + ?Sized> Ctx<'_, S> {
    /// `arg` as a key with its hash. Reuses the hash that the executor computed, if it is for the same
    /// argument.
    #[inline]
    #[must_use]
    pub fn key<'k>(&self, arg: &'k [u8]) -> Key<'k> {
        match self.first_key_hash {
            Some((address, hash)) if std::ptr::eq(address, arg.as_ptr()) => {
                Key { bytes: arg, hash }
            }
            _ => self.keyspace.key(arg),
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
            checksum: self.server.verify_checksums(),
            versions: self.config.persistence.rdb_version_check,
        }
    }

    /// Propagates `argv` to the append-only file and replicas instead of the running command, if the
    /// command changes the dataset; see [`Propagation`].
    #[inline]
    pub fn propagate_as(&mut self, argv: &[&[u8]]) {
        if self.propagation.is_recording() {
            self.propagation.replace_with(argv);
        }
    }

    /// Like [`Self::propagate_as`], for a command that Redis 7.0 does not know: replicas and loaders that lack the
    /// command skip it. `argv` are the name, the key and the arguments.
    pub fn propagate_optional(&mut self, argv: &[&[u8]]) {
        if self.propagation.is_recording() {
            self.propagation.replace_with_optional(argv);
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

    /// Whether this is a cluster node with only one database, as in Redis Cluster; false for replayed changes. If
    /// so, SELECT and similar commands refuse other databases with "not allowed in cluster mode".
    #[must_use]
    pub fn has_single_database(&self) -> bool {
        self.server.is_cluster_node() && self.keyspace.count() == 1 && !self.replays_records()
    }

    /// Whether the command may block the client. Commands in transactions and scripts may not.
    #[must_use]
    pub fn may_block(&self) -> bool {
        self.server.may_block(self.conn)
    }

    /// Blocks the client until one of the keys at the indexes `keys` has changed as `wake` says, or until
    /// `deadline`. In a transaction or a script it replies `null_reply` at once.
    ///
    /// # Errors
    /// [`CmdError::Waits`] when the client is blocked.
    pub fn block_on_keys(
        &mut self,
        keys: Range<usize>,
        wake: WakeOn,
        null_reply: NullReply,
        deadline: Option<Micros>,
    ) -> Outcome {
        debug_assert!(
            keys.start > 0 && !keys.is_empty(),
            "a client that waits for no key waits forever"
        );
        if !self.may_block() {
            null_reply.write(&mut self.reply);
            return Ok(());
        }

        let wait = Wait::Event(BlockedOn::Keys { keys, wake }, deadline);
        Err(self.server.wait(wait).into())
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
        self.config.replication.import_mode || self.server.keeps_expired()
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
}
