//! The interface through which a data command uses the rest of the server.

use crate::continuation::Continuations;
use crate::module::shards::{Shard, SlotSet};
use crate::paged::StreamedReply;
use crate::{CmdError, Propagation, Wait, Waiting};
use dovetail_acl::User;
use dovetail_base::{ConnId, Now};
use dovetail_config::Config;
use dovetail_dataset::keyspace::{Keyspace, Lane};
use dovetail_dataset::rdb::VerifyChecksum;
use dovetail_resp::OwnedArgs;
use std::rc::Rc;

/// A server that may have written a replayed command. Some JSON paths have another meaning for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    /// Redis, in the version of [`Server::redis_of_snapshot`] if that is known.
    Redis,
    /// Dovetail up to commit `86fe5feca`, which propagated every path as it was sent.
    Early,
    /// A later Dovetail.
    Dovetail,
}

/// The server, as a data command sees it in [`Ctx::server`](crate::Ctx::server). `dovetail_core` implements it.
///
/// The helpers of this crate make most of these calls. A handler asks the rest itself:
///
/// ```
/// use dovetail_command::{Ctx, Outcome};
/// use dovetail_resp::Args;
///
/// fn is_replica(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
///     ctx.reply.integer(ctx.server.is_replica().into());
///     Ok(())
/// }
/// ```
pub trait Server {
    /// The ACL user of a connection; `None` for the server itself.
    fn user(&self, conn: ConnId) -> Option<&Rc<User>>;
    /// The number of the running request among those of its connection.
    fn request_number(&self, conn: ConnId) -> u64;
    /// Whether the command of a connection may block. Commands in transactions and scripts may not.
    fn may_block(&self, conn: ConnId) -> bool;
    /// Whether a replayed change is outside a transaction, so that it may wait for a long computation.
    fn is_lone_change(&self, conn: ConnId) -> bool;
    /// The name that a connection has sent with `CLIENT SETINFO LIB-NAME`; empty if none.
    fn library(&self, conn: ConnId) -> &[u8];
    /// Whether a script has called the running command.
    fn is_in_script(&self) -> bool;
    /// Whether a connection has turned on client-side caching.
    fn is_tracking(&self, conn: ConnId) -> bool;
    /// For client-side caching: invalidates `key` right after the reply of the running command, so that the client does not
    /// keep it. For a reply that can change although `key` does not.
    fn forbid_caching(&mut self, conn: ConnId, key: &[u8]);

    /// Makes the running command wait, once its handler has ended.
    fn wait(&mut self, wait: Wait) -> Waiting;
    /// Whether the running command is that of a blocked client, which is being woken. Such a command cannot yield.
    fn is_blocked(&self, conn: ConnId) -> bool;
    /// Sends the `rest` of the reply whose head the running command has written; see [`StreamedReply::send`].
    fn stream_reply(&mut self, conn: ConnId, rest: StreamedReply);
    /// Sets the request that runs instead of the original when the blocked client is woken.
    fn retry_as(&mut self, request: OwnedArgs);
    /// The nanoseconds that the running command took before it ran again.
    fn earlier_ns(&self) -> u64;
    /// Sets [`Self::earlier_ns`], for the statistics and the slow log.
    fn set_earlier_ns(&mut self, nanos: u64);
    /// The progress of the requests that have yielded.
    fn continuations(&self) -> &Continuations;
    /// Like [`Self::continuations`], for a change.
    fn continuations_mut(&mut self) -> &mut Continuations;
    /// Ends the [`Wait::Lock`] of a connection, whose request no longer needs the lock.
    fn end_wait_for_lock(&mut self, conn: ConnId, lane: Lane);
    /// How often the running request of a connection has waited for cold values.
    fn cold_waits(&self, conn: ConnId) -> u8;
    /// Notes one more such wait. It counts only if it `has_started` a read.
    fn note_cold_wait(&mut self, conn: ConnId, has_started: bool, now: Now);

    /// The name that the client has given with `CLIENT SETINFO LIB-NAME`, or nothing.
    fn library_name(&self, conn: ConnId) -> &[u8];

    /// Whether this server is a replica.
    fn is_replica(&self) -> bool;
    /// Whether the dataset is being loaded.
    fn is_loading(&self) -> bool;
    /// The major and minor version of Redis, if it has written the last snapshot that was loaded, and so probably the
    /// changes that are replayed after it.
    fn redis_of_snapshot(&self) -> Option<(u64, u64)>;
    /// The servers that may have written the command that `conn` replays: at least one. This can read ahead in the AOF.
    fn possible_authors(&mut self, conn: ConnId, config: &Config) -> Vec<Author>;
    /// The author to assume for that command, whose result differs between `authors`. With `None`, loading stops
    /// after the command, and asks the operator.
    fn choose_author(&mut self, conn: ConnId, authors: &[Author]) -> Option<Author>;
    /// Whether persistence and replication let clients write now.
    fn accepts_writes(&self) -> bool;
    /// Whether CLIENT PAUSE, a failover or a shutdown holds back writes.
    fn are_writes_paused(&self) -> bool;
    /// Whether the role, a pause or a slot migration forbids this server to remove expired keys.
    fn keeps_expired(&self) -> bool;
    /// Whether the checksums of RESTORE payloads are verified.
    fn verify_checksums(&self) -> VerifyChecksum;
    /// The bytes of buffers that do not count towards `maxmemory`.
    fn transient_memory(&self, propagation: &Propagation, keyspace: &Keyspace) -> u64;

    /// Whether this server is a node of a cluster.
    fn is_cluster_node(&self) -> bool;
    /// Whether the slot of `key` is migrating key by key, from this node or to it.
    fn is_migrating(&self, key: &[u8]) -> bool;
    /// Counts the running command as one that a cluster would refuse.
    fn count_incompatible(&mut self);
    /// All shards, in the order of their names.
    ///
    /// # Errors
    /// When the cluster is down, or a slot has no owner or one that has failed.
    fn shards(&self) -> Result<Vec<Shard>, CmdError>;
    /// The checksum of this node's slots. It is 0, as that of a node without slots, while the shards may not have all their
    /// keys: when the cluster is down for this node, when it sends a slot key by key, and while it hands slots over.
    fn own_slots(&self) -> u64;
    /// The slots whose keys this node shows: its own or those of its primary, and those that it imports key by key.
    fn served_slots(&self) -> SlotSet;
}
