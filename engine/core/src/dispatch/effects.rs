//! The work that a command leaves for the dispatcher, because it concerns other clients or the event loop.

use crate::client::Pause;
use crate::migrate::Migration;
use crate::pubsub::Topic;
use crate::replication::PrimaryConn;
use bytes::Bytes;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_command::ctx::Wait;
use dovetail_config::{Changes, ShutdownOptions};
use dovetail_resp::OwnedArgs;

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

/// How DEBUG RELOAD and DEBUG LOADAOF load the dataset again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reload {
    /// Save the dataset first.
    pub(crate) save_first: bool,
    /// Load the append-only file instead of the snapshot.
    pub(crate) from_log: bool,
}

/// A save that a child process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackgroundSave {
    /// BGSAVE.
    Save,
    /// BGSAVE SCHEDULE: if a child is already running, the save starts after that child.
    ScheduledSave,
    /// BGREWRITEAOF.
    LogRewrite,
}

/// The error of SHUTDOWN when the process cannot end.
pub(crate) const SHUTDOWN_FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// The error of DEBUG RESTART and DEBUG CRASH-AND-RECOVER when the process cannot start again.
pub(crate) const RESTART_FAILED: &str = "ERR failed to restart the server. Check server logs.";

/// The error of WAITAOF when it should wait for the local disk and there is no append-only file.
pub(crate) const WAITAOF_NEEDS_LOG: &str =
    "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

/// Why a blocked client is unblocked; it decides the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnblockReason {
    /// CLIENT UNBLOCK TIMEOUT: the same reply as after the client's own timeout.
    Timeout,
    /// CLIENT UNBLOCK ERROR: the error `UNBLOCKED`.
    Error,
    /// Enough replicas or disks have the client's writes.
    Satisfied,
    /// The server has become a primary or a replica.
    RoleChange,
}

/// The work that a command asks the dispatcher to do after the handler has returned. `apply_effects` carries
/// out the fields in the order of their declaration.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// A shortcut, so that the dispatcher checks only one field after most commands: true if a field other than
    /// `run_script` is set, or a key with blocked clients has changed.
    pub(crate) any: bool,
    /// EVAL: run the script that the handler has prepared, before all other effects. `dispatch` does
    /// this, not `apply_effects`: the outcome of the script is the outcome of the command.
    pub(crate) run_script: bool,
    /// Messages to deliver.
    pub(crate) publish: Vec<Publication>,
    /// EXEC: run the queued commands; their replies follow.
    pub(crate) run_transaction: bool,
    /// Start a child process that saves. The executor writes the reply.
    pub(crate) background_save: Option<BackgroundSave>,
    /// A configuration change of `appendonly` or `persistence-backend`. The executor switches the backend, writes the
    /// reply, and reverts the configuration if the switch fails.
    pub(crate) switch_log: Option<Changes>,
    /// Replace the dataset by what is stored on disk. The executor writes the reply.
    pub(crate) reload: Option<Reload>,
    /// Close these connections to former primaries.
    pub(crate) close_primaries: Vec<PrimaryConn>,
    /// The server has become a primary, a replica, or the replica of another primary.
    pub(crate) role_changed: bool,
    /// FAILOVER ABORT: cancel the failover in progress.
    pub(crate) abort_failover: bool,
    /// Unblock these clients.
    pub(crate) unblock: Vec<(ConnId, UnblockReason)>,
    /// CLIENT KILL: close these connections without sending their remaining replies.
    pub(crate) kill: Vec<ConnId>,
    /// CLIENT PAUSE: begin or replace a pause; `Some(None)` ends it.
    pub(crate) pause: Option<Option<Pause>>,
    /// The name of the poller (the I/O backend of the event loop) to switch to after a configuration change.
    pub(crate) switch_poller: Option<&'static str>,
    /// The host has opened new listeners: close these old ones.
    pub(crate) close_listeners: Option<Vec<ListenerId>>,
    /// The options for sockets of new connections have changed: apply them.
    pub(crate) apply_socket_options: bool,
    /// DEBUG PAUSE-CRON: stop or continue the periodic tasks.
    pub(crate) pause_cron: Option<bool>,
    /// SHUTDOWN ABORT: cancel a shutdown that waits for replicas.
    pub(crate) abort_shutdown: bool,
    /// SHUTDOWN: end the process.
    pub(crate) shutdown: Option<ShutdownOptions>,
    /// DEBUG RESTART: save what SHUTDOWN would save, and start the program again after this time.
    pub(crate) restart: Option<Micros>,
    /// MIGRATE: send these keys to another server, while the client is blocked.
    pub(crate) migrate: Option<Box<Migration>>,
    /// The nanoseconds that the dispatcher spent on this command's long computation, before the command ran again.
    pub(crate) computed_ns: u64,
    /// The command has no reply yet, and waits for this; see `Server::wait`.
    pub(crate) wait: Option<Wait>,
    /// A rewritten request, which runs instead of the original when the blocked client is woken.
    pub(crate) retry_as: Option<OwnedArgs>,
}
