//! The settings, modes and statistics of a connection.

use super::postponed::Awaited;
use crate::pubsub::Subscriptions;
use crate::transaction::Transaction;
use bytes::Bytes;
use dovetail_acl::User;
use dovetail_base::{DbIndex, Micros};
use dovetail_command::CommandId;
use dovetail_config::ClientClass;
use dovetail_resp::Protocol;
use dovetail_seam::poller::{Endpoint, SocketInfo};
use std::net::IpAddr;
use std::rc::Rc;

/// The command table index that stands for no command. It is no `Option`, because every request
/// stores its command.
pub(crate) const NO_COMMAND: CommandId = CommandId::MAX;

/// Modes of a connection, one bit each. If no flag of [`Self::SLOW_PATH`] is set, a command skips most
/// checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionFlags(pub u64);

impl SessionFlags {
    /// The client must authenticate first.
    pub(crate) const UNAUTHENTICATED: Self = Self(1);
    /// The client is between MULTI and EXEC.
    pub(crate) const MULTI: Self = Self(1 << 1);
    /// A watched key has changed.
    pub(crate) const DIRTY_WATCH: Self = Self(1 << 2);
    /// The client has at least one subscription.
    pub(crate) const PUBSUB: Self = Self(1 << 3);
    /// The client uses MONITOR.
    pub(crate) const MONITOR: Self = Self(1 << 4);
    /// The client runs a blocking command.
    pub(crate) const BLOCKED: Self = Self(1 << 5);
    /// CLIENT REPLY OFF.
    pub(crate) const REPLY_OFF: Self = Self(1 << 6);
    /// The next command gets no reply.
    pub(crate) const REPLY_SKIP_NEXT: Self = Self(1 << 7);
    /// This command gets no reply.
    pub(crate) const REPLY_SKIP: Self = Self(1 << 8);
    /// The connection is not closed because of `maxmemory-clients`.
    pub(crate) const NO_EVICT: Self = Self(1 << 9);
    /// CLIENT NO-TOUCH ON: the client's commands do not update the LRU or LFU data of keys.
    pub(crate) const NO_TOUCH: Self = Self(1 << 10);
    /// The connection is closed after its replies are sent.
    pub(crate) const CLOSE_AFTER_REPLY: Self = Self(1 << 11);
    /// The connection is closed at the end of the iteration, without sending its replies.
    pub(crate) const CLOSE_ASAP: Self = Self(1 << 12);
    /// With [`Self::CLOSE_AFTER_REPLY`]: a reply was left out, so the client would take any later one for it.
    pub(crate) const HUNG_UP: Self = Self(1 << 41);
    /// The request of the client is postponed. [`Session::awaited`] says what it waits for.
    pub(crate) const PAUSED: Self = Self(1 << 13);
    /// The client runs a transaction or a script.
    pub(crate) const EXECUTING: Self = Self(1 << 14);
    /// CLIENT IMPORT-SOURCE ON: in `import-mode`, nothing has expired for the commands of this client.
    pub(crate) const IMPORT_SOURCE: Self = Self(1 << 15);
    /// The client was unblocked and has buffered requests to run.
    pub(crate) const UNBLOCKED: Self = Self(1 << 16);
    /// CLIENT CAPA REDIRECT: a replica outside of a cluster sends this client to its primary.
    pub(crate) const CAPA_REDIRECT: Self = Self(1 << 17);
    /// The blocking command has a timeout.
    pub(crate) const HAS_TIMEOUT: Self = Self(1 << 18);
    /// The client has closed its sending side. The connection is closed after all its requests are answered.
    pub(crate) const HALF_CLOSED: Self = Self(1 << 19);

    /// The client is a replica of this server.
    pub(crate) const REPLICA: Self = Self(1 << 20);
    /// The internal connection that runs the changes from this server's primary.
    pub(crate) const PRIMARY: Self = Self(1 << 21);
    /// The running transaction or script has been allowed to write: its later writes are not refused, whatever
    /// happens meanwhile.
    pub(crate) const MAY_WRITE: Self = Self(1 << 22);
    /// The running transaction or script began while this server refused reads because its data were stale.
    pub(crate) const DATA_IS_STALE: Self = Self(1 << 23);

    /// The client has connected although `maxclients` was reached: it may only use commands for operators.
    pub(crate) const OPERATOR: Self = Self(1 << 24);
    /// CLIENT TRACKING ON: the client caches keys.
    pub(crate) const TRACKING: Self = Self(1 << 25);
    /// CLIENT TRACKING BCAST: the client gets invalidations for all keys with its prefixes.
    pub(crate) const TRACKING_BROADCAST: Self = Self(1 << 26);
    /// The connection to which this client redirects its invalidation messages is closed.
    pub(crate) const TRACKING_REDIRECT_LOST: Self = Self(1 << 27);
    /// Everything that CLIENT TRACKING sets.
    pub(crate) const TRACKING_STATE: Self =
        Self(Self::TRACKING.0 | Self::TRACKING_BROADCAST.0 | Self::TRACKING_REDIRECT_LOST.0);
    /// The rules of the client's user forbid something, so each request is checked.
    pub(crate) const RESTRICTED: Self = Self(1 << 28);

    /// SCRIPT DEBUG YES: the client debugs its scripts in a forked copy of the server.
    pub(crate) const DEBUGS_COPY: Self = Self(1 << 29);
    /// SCRIPT DEBUG SYNC: the client debugs its scripts in the server's own process, which blocks all other clients.
    pub(crate) const DEBUGS_SYNC: Self = Self(1 << 30);
    /// The client debugs its scripts.
    pub(crate) const DEBUGGER: Self = Self(Self::DEBUGS_COPY.0 | Self::DEBUGS_SYNC.0);

    /// This server is a cluster node, so each request is checked for keys that need a redirection.
    pub(crate) const IN_CLUSTER: Self = Self(1 << 31);
    /// READONLY: a replica answers the client's reads of its primary's keys.
    pub(crate) const READS_REPLICA: Self = Self(1 << 32);
    /// ASKING: the next command, or the next transaction, may use keys of a slot that is arriving here.
    pub(crate) const ASKING: Self = Self(1 << 33);
    /// The current command or transaction was preceded by ASKING.
    pub(crate) const ASKED: Self = Self(1 << 34);
    /// Everything that ASKING sets.
    pub(crate) const ASKING_STATE: Self = Self(Self::ASKING.0 | Self::ASKED.0);
    /// The connection is encrypted.
    pub(crate) const ENCRYPTED: Self = Self(1 << 35);
    /// The client has connected to `quorum-discovery-port`, and takes this server for a sentinel.
    pub(crate) const DISCOVERY: Self = Self(1 << 43);

    /// The peer is the source of a slot migration. `cluster::slot_migration` reads its input.
    pub(crate) const SLOT_PEER: Self = Self(1 << 36);
    /// The running command is a change from the primary outside any transaction or script, so it may wait for a long
    /// computation.
    pub(crate) const LONE_CHANGE: Self = Self(1 << 37);
    /// Such a change has done only a part of its work, and must run again.
    pub(crate) const UNFINISHED_CHANGE: Self = Self(1 << 55);
    /// Such a change runs again.
    pub(crate) const REPEATED_CHANGE: Self = Self(1 << 57);
    /// The poller does not read from the client, because many of its requests wait for the store for cold values or for flow control.
    pub(crate) const INPUT_STOPPED: Self = Self(1 << 38);
    /// The connection has ended, but requests that it has delivered still wait. Their replies are dropped.
    pub(crate) const GONE: Self = Self(1 << 45);
    /// The client may have given up waiting for its replies, so a command such as BLPOP must not take data for it.
    pub(crate) const ABANDONED: Self = Self(1 << 46);

    /// The client is in the middle of a streamed reply.
    pub(crate) const STREAMING: Self = Self(1 << 52);

    /// The server has `enable-test-commands`, so a fault may hit each request.
    pub(crate) const TESTED: Self = Self(1 << 39);
    /// TEST.FAULT LOSE-REPLY has hit the current request. The connection is closed when the request has ended.
    pub(crate) const LOSES_REPLY: Self = Self(1 << 40);

    /// The connection's requests are not run for now.
    pub(crate) const WAITING: Self = Self(Self::BLOCKED.0 | Self::PAUSED.0);
    /// The connection runs no further requests.
    pub(crate) const CLOSING: Self = Self(Self::CLOSE_AFTER_REPLY.0 | Self::CLOSE_ASAP.0);
    /// The poller gets no further output of the connection.
    pub(crate) const NO_OUTPUT: Self = Self(Self::CLOSE_ASAP.0 | Self::HUNG_UP.0);
    /// The input of the connection is not run as client requests.
    pub(crate) const NO_REQUESTS: Self = Self(Self::CLOSING.0 | Self::SLOT_PEER.0);
    /// The flags that stay fixed from the start to the end of a transaction or script. Otherwise some of its
    /// commands could run and others be refused.
    pub(crate) const UNIT: Self =
        Self(Self::EXECUTING.0 | Self::MAY_WRITE.0 | Self::DATA_IS_STALE.0);
    /// The current command gets no reply.
    pub(crate) const SILENT: Self =
        Self(Self::REPLY_OFF.0 | Self::REPLY_SKIP.0 | Self::LOSES_REPLY.0);

    /// The modes in which a command cannot take the fast path, and goes through all checks before it runs.
    pub(crate) const MODES: Self = Self(
        Self::UNAUTHENTICATED.0
            | Self::MULTI.0
            | Self::PUBSUB.0
            | Self::MONITOR.0
            | Self::BLOCKED.0
            | Self::REPLY_OFF.0
            | Self::REPLY_SKIP_NEXT.0
            | Self::REPLY_SKIP.0
            | Self::CLOSE_AFTER_REPLY.0
            | Self::CLOSE_ASAP.0
            | Self::REPLICA.0
            | Self::OPERATOR.0
            | Self::DISCOVERY.0
            | Self::IMPORT_SOURCE.0
            | Self::ABANDONED.0
            | Self::TESTED.0,
    );
    /// If any of these flags is set, a command needs an extra check, or its keys must be remembered for CLIENT
    /// TRACKING.
    pub(crate) const SLOW_PATH: Self = Self(
        Self::MODES.0
            | Self::CAPA_REDIRECT.0
            | Self::RESTRICTED.0
            | Self::IN_CLUSTER.0
            | Self::TRACKING.0,
    );

    /// Whether any of `flags` is set.
    #[must_use]
    #[inline]
    pub(crate) const fn intersects(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }

    /// Sets `flags`.
    #[inline]
    pub(crate) const fn set(&mut self, flags: Self) {
        self.0 |= flags.0;
    }

    /// Clears `flags`.
    #[inline]
    pub(crate) const fn clear(&mut self, flags: Self) {
        self.0 &= !flags.0;
    }

    /// Clears `flags`, and returns whether any of them was set.
    pub(crate) const fn take(&mut self, flags: Self) -> bool {
        let was_set = self.intersects(flags);
        self.clear(flags);
        was_set
    }

    /// Sets or clears `flags`.
    pub(crate) const fn put(&mut self, flags: Self, on: bool) {
        if on {
            self.set(flags)
        } else {
            self.clear(flags)
        }
    }
}

impl std::ops::BitOr for SessionFlags {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The modes of CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    /// Replies are sent.
    On,
    /// No replies are sent.
    Off,
    /// The next reply is skipped.
    Skip,
}

/// The part of a connection that commands read and change. The first fields are those that every request uses: one cache
/// line.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Session {
    /// The modes of the connection, such as MULTI or MONITOR.
    pub(super) flags: SessionFlags,
    /// The selected database.
    pub(super) db: DbIndex,
    /// The protocol of the replies.
    pub(super) protocol: Protocol,
    /// The event that the postponed request of the client waits for.
    pub(super) awaited: Option<Awaited>,
    /// The command table index of the client's last command. [`NO_COMMAND`] before the first one.
    pub(super) last_command: u16,
    /// When the client last sent something.
    pub(super) last_active: Micros,
    /// Number of bytes received.
    pub(super) bytes_in: u64,
    /// Number of bytes passed to the poller.
    pub(super) bytes_out: u64,
    /// Number of commands run.
    pub(super) commands: u64,
    /// The state of MULTI and WATCH.
    pub(super) transaction: Transaction,
    /// The offset in `dovetail_command::propagation` at which the client's last write ends.
    pub(super) last_write_offset: u64,
    /// CLIENT ID, a counter that begins at 1.
    pub(super) client_id: u64,
    /// Memory for the arguments of a blocking command.
    pub(super) blocked_args_bytes: usize,
    /// The last request that has waited for cold values, as its value of `commands`, and how often it has waited.
    cold_waits: (u64, u8),
    /// Memory for the prefixes of CLIENT TRACKING.
    pub(super) prefixes_bytes: usize,
    /// The subscriptions of the client.
    pub(super) subscriptions: Subscriptions,
    /// When the connection was accepted.
    pub(super) created: Micros,
    /// Both addresses and the file descriptor.
    pub(super) socket_info: SocketInfo,
    /// CLIENT SETNAME. Empty if not set.
    pub(super) name: Bytes,
    /// CLIENT SETINFO LIB-NAME.
    pub(super) lib_name: Bytes,
    /// CLIENT SETINFO LIB-VER.
    pub(super) lib_ver: Bytes,
    /// The user whose rules apply; `None` for the connections of the server itself.
    pub(super) user: Option<Rc<User>>,
}

impl Session {
    /// The state of a new connection.
    #[must_use]
    pub(crate) fn new(client_id: u64, socket_info: SocketInfo, now: Micros) -> Self {
        Self {
            flags: SessionFlags::default(),
            db: DbIndex(0),
            protocol: Protocol::Resp2,
            awaited: None,
            last_command: NO_COMMAND,
            client_id,
            last_active: now,
            bytes_in: 0,
            bytes_out: 0,
            commands: 0,
            cold_waits: (0, 0),
            last_write_offset: 0,
            transaction: Transaction::default(),
            blocked_args_bytes: 0,
            prefixes_bytes: 0,
            subscriptions: Subscriptions::default(),
            created: now,
            socket_info,
            name: Bytes::new(),
            lib_name: Bytes::new(),
            lib_ver: Bytes::new(),
            user: None,
        }
    }

    /// Whether any of `flags` is set.
    #[inline]
    pub(crate) const fn has(&self, flags: SessionFlags) -> bool {
        self.flags.intersects(flags)
    }

    /// Sets `flags`.
    #[inline]
    pub(crate) const fn set_flags(&mut self, flags: SessionFlags) {
        self.flags.set(flags);
    }

    /// Clears `flags`.
    #[inline]
    pub(crate) const fn clear_flags(&mut self, flags: SessionFlags) {
        self.flags.clear(flags);
    }

    /// Sets or clears `flags`.
    pub(crate) const fn put_flags(&mut self, flags: SessionFlags, on: bool) {
        self.flags.put(flags, on);
    }

    /// Clears `flags`, and returns whether any of them was set.
    pub(crate) const fn take_flags(&mut self, flags: SessionFlags) -> bool {
        self.flags.take(flags)
    }

    /// The state of MULTI and WATCH.
    #[inline]
    pub(crate) const fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    /// The subscriptions of the client.
    #[inline]
    pub(crate) const fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    /// The state of MULTI and WATCH, for `transaction` to change.
    pub(crate) const fn transaction_mut(&mut self) -> &mut Transaction {
        &mut self.transaction
    }

    /// The subscriptions, for `pubsub` to change.
    pub(crate) const fn subscriptions_mut(&mut self) -> &mut Subscriptions {
        &mut self.subscriptions
    }

    /// Selects a database.
    pub(crate) const fn select(&mut self, db: DbIndex) {
        self.db = db;
    }

    /// Counts a request that begins.
    #[inline]
    pub(crate) const fn begin_request(&mut self) {
        self.commands += 1;
    }

    /// Undoes the beginning of a request that is postponed, and so will begin again.
    pub(crate) const fn rewind_request(&mut self) {
        if self.flags.take(SessionFlags::ASKED) {
            self.flags.set(SessionFlags::ASKING);
        }
        self.commands -= 1;
    }

    /// Notes the command that runs now, for CLIENT LIST.
    #[inline]
    pub(crate) const fn note_command(&mut self, command: CommandId) {
        self.last_command = command;
    }

    /// Notes that the last request has named an unknown command, for CLIENT LIST.
    pub(crate) const fn note_unknown_command(&mut self) {
        self.last_command = NO_COMMAND;
    }

    /// Notes that the client's last write ends at `offset`. Its replies and WAIT wait for that offset.
    #[inline]
    pub(crate) const fn note_write(&mut self, offset: u64) {
        self.last_write_offset = offset;
    }

    /// Notes that the client is active, and has sent `bytes`.
    pub(crate) const fn note_input(&mut self, bytes: usize, now: Micros) {
        self.last_active = now;
        self.bytes_in += bytes as u64;
    }

    /// Counts the arguments of a blocking command and the queues of its keys as memory of the client, until it is unblocked.
    pub(crate) const fn set_blocked_args_bytes(&mut self, bytes: usize) {
        self.blocked_args_bytes = bytes;
    }

    /// Notes CLIENT TRACKING ON, whose new prefixes take `prefixes_bytes`.
    pub(crate) const fn start_tracking(&mut self, is_broadcast: bool, prefixes_bytes: usize) {
        self.flags.clear(SessionFlags::TRACKING_STATE);
        self.flags.set(SessionFlags::TRACKING);
        self.flags
            .put(SessionFlags::TRACKING_BROADCAST, is_broadcast);
        self.prefixes_bytes += prefixes_bytes;
    }

    /// Notes CLIENT TRACKING OFF.
    pub(crate) const fn stop_tracking(&mut self) {
        self.flags.clear(SessionFlags::TRACKING_STATE);
        self.prefixes_bytes = 0;
    }

    /// Logs the client in as `user`. The caller has checked a password, a certificate or the like.
    pub(super) fn log_in(&mut self, user: &Rc<User>) {
        self.flags.clear(SessionFlags::UNAUTHENTICATED);
        self.follow_rules_of(user);
    }

    /// Resets the client to the default user, like a new connection. It may then have to log in.
    pub(super) fn log_out(&mut self, default: &Rc<User>) {
        let needs_login = default.needs_login();
        self.flags.put(SessionFlags::UNAUTHENTICATED, needs_login);
        self.follow_rules_of(default);
    }

    /// Makes `user` the client's ACL user, and notes whether its requests need permission checks.
    pub(super) fn follow_rules_of(&mut self, user: &Rc<User>) {
        let is_restricted = !user.is_unrestricted();
        self.flags.put(SessionFlags::RESTRICTED, is_restricted);
        self.user = Some(Rc::clone(user));
    }

    /// The name of the user, as CLIENT LIST shows it.
    #[must_use]
    pub(crate) fn user_name(&self) -> &[u8] {
        match &self.user {
            Some(user) => user.name(),
            None => b"(superuser)",
        }
    }

    /// Memory in bytes: the transaction, subscriptions, watched keys, names, tracked prefixes, and arguments of a
    /// blocking command.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        let names = self.name.len() + self.lib_name.len() + self.lib_ver.len();
        self.transaction.memory()
            + self.subscriptions.memory()
            + names
            + self.blocked_args_bytes
            + self.prefixes_bytes
    }

    /// Whether this is the internal connection that runs the changes from this server's primary.
    #[must_use]
    pub(crate) const fn is_primary(&self) -> bool {
        self.flags.intersects(SessionFlags::PRIMARY) && self.client_id > 0
    }

    /// Whether the client says that it is a Sentinel, by a name that begins with `sentinel-`. Any client can say so.
    #[must_use]
    pub(crate) fn is_sentinel(&self) -> bool {
        self.name.starts_with(b"sentinel-")
    }

    /// Whether the client uses a unix socket.
    #[must_use]
    pub(super) fn is_unix(&self) -> bool {
        matches!(self.socket_info.local, Endpoint::Unix(_))
    }

    /// The address of the client. For a unix socket, this is the path of the listener.
    #[must_use]
    pub(crate) fn peer_text(&self) -> String {
        self.shown_peer().to_string()
    }

    /// Whether the outcome of the next EXEC depends on a WATCH.
    pub(crate) fn is_watching(&self) -> bool {
        self.has(SessionFlags::DIRTY_WATCH) || !self.transaction().watched().is_empty()
    }

    /// The address that [`Self::peer_text`] formats.
    pub(super) fn shown_peer(&self) -> &Endpoint {
        if self.is_unix() {
            &self.socket_info.local
        } else {
            &self.socket_info.peer
        }
    }

    /// The IP address to which the client has connected; `None` for a unix socket.
    #[must_use]
    pub(crate) const fn local_ip(&self) -> Option<IpAddr> {
        match &self.socket_info.local {
            Endpoint::Ip(address) => Some(address.ip()),
            Endpoint::Unix(_) => None,
        }
    }

    /// Whether the client runs on the same machine.
    #[must_use]
    pub(crate) fn is_local(&self) -> bool {
        self.socket_info.peer.is_local()
    }

    /// The client's class for `client-output-buffer-limit`.
    #[must_use]
    pub(crate) fn class(&self) -> ClientClass {
        if self.flags.intersects(SessionFlags::REPLICA) {
            ClientClass::Replica
        } else if self.flags.intersects(SessionFlags::PUBSUB) {
            ClientClass::PubSub
        } else {
            ClientClass::Normal
        }
    }

    /// Applies CLIENT REPLY.
    pub(super) fn set_reply_mode(&mut self, mode: ReplyMode) {
        self.flags.clear(
            SessionFlags::REPLY_OFF | SessionFlags::REPLY_SKIP_NEXT | SessionFlags::REPLY_SKIP,
        );
        match mode {
            ReplyMode::On => {}
            ReplyMode::Off => self.flags.set(SessionFlags::REPLY_OFF),
            ReplyMode::Skip => self.flags.set(SessionFlags::REPLY_SKIP_NEXT),
        }
    }

    /// How often the current request has started to read cold values and has waited for them.
    #[must_use]
    pub(crate) const fn cold_waits(&self) -> u8 {
        match self.cold_waits {
            (request, waits) if request == self.commands => waits,
            _ => 0,
        }
    }

    /// Notes that the current request waits for cold values. A further wait counts only if it has started a read.
    pub(crate) fn note_cold_wait(&mut self, has_started: bool) {
        let waits = self.cold_waits() + u8::from(has_started);
        self.cold_waits = (self.commands, waits.max(1));
    }

    /// The `flags` field of CLIENT LIST.
    #[must_use]
    pub(super) fn flag_letters(&self) -> String {
        // The order is that of Redis, in which `U` (a Unix socket) stands between these two groups.
        let before_unix = [
            (SessionFlags::REPLICA, 'S'),
            (SessionFlags::PRIMARY, 'M'),
            (SessionFlags::MONITOR, 'O'),
            (SessionFlags::PUBSUB, 'P'),
            (SessionFlags::MULTI, 'x'),
            (SessionFlags::WAITING, 'b'),
            (SessionFlags::TRACKING, 't'),
            (SessionFlags::TRACKING_REDIRECT_LOST, 'R'),
            (SessionFlags::TRACKING_BROADCAST, 'B'),
            (SessionFlags::DIRTY_WATCH, 'd'),
            (SessionFlags::CLOSE_AFTER_REPLY, 'c'),
            (SessionFlags::UNBLOCKED, 'u'),
            (SessionFlags::CLOSE_ASAP, 'A'),
        ];
        let after_unix = [
            (SessionFlags::READS_REPLICA, 'r'),
            (SessionFlags::NO_EVICT, 'e'),
            (SessionFlags::NO_TOUCH, 'T'),
            (SessionFlags::IMPORT_SOURCE, 'I'),
        ];

        let mut flags = self.flags;
        // A client that only waits for the disk is not shown as blocked.
        if self.awaited == Some(Awaited::Store) {
            flags.clear(SessionFlags::PAUSED);
        }

        let letter_if_set =
            |(flag, letter): (SessionFlags, char)| flags.intersects(flag).then_some(letter);
        let mut letters: String = before_unix.into_iter().filter_map(letter_if_set).collect();
        if self.is_unix() {
            letters.push('U');
        }
        letters.extend(after_unix.into_iter().filter_map(letter_if_set));
        if letters.is_empty() {
            letters.push('N');
        }
        letters
    }

    /// The offset in `dovetail_command::propagation` at which the client's last write ends.
    pub(crate) const fn last_write_offset(&self) -> u64 {
        self.last_write_offset
    }

    /// The modes of the connection, such as MULTI or MONITOR.
    pub(crate) const fn flags(&self) -> SessionFlags {
        self.flags
    }

    /// The user whose rules apply; `None` for the connections of the server itself.
    pub(crate) const fn user(&self) -> Option<&Rc<User>> {
        self.user.as_ref()
    }

    /// Number of commands run.
    pub(crate) const fn commands(&self) -> u64 {
        self.commands
    }

    /// Both addresses and the file descriptor.
    pub(crate) const fn socket_info(&self) -> &SocketInfo {
        &self.socket_info
    }

    /// The command table index of the client's last command. [`NO_COMMAND`] before the first one.
    pub(crate) const fn last_command(&self) -> u16 {
        self.last_command
    }

    /// CLIENT SETNAME. Empty if not set.
    pub(crate) const fn name(&self) -> &Bytes {
        &self.name
    }

    /// CLIENT ID, a counter that begins at 1.
    pub(crate) const fn client_id(&self) -> u64 {
        self.client_id
    }

    /// The protocol of the replies.
    pub(crate) const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The selected database.
    pub(crate) const fn db(&self) -> DbIndex {
        self.db
    }

    /// When the client last sent something.
    pub(crate) const fn last_active(&self) -> Micros {
        self.last_active
    }
}
