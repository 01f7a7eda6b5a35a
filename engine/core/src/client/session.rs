//! The settings, modes and statistics of a connection.

use super::flags::SessionFlags;
use super::waiting::Awaited;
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
    /// The value of `CLIENT SETINFO LIB-NAME`.
    pub(crate) fn library_name(&self) -> &[u8] {
        &self.lib_name
    }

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
    pub(crate) fn set_flags(&mut self, flags: SessionFlags) {
        self.flags.insert(flags);
    }

    /// Clears `flags`.
    #[inline]
    pub(crate) fn clear_flags(&mut self, flags: SessionFlags) {
        self.flags.remove(flags);
    }

    /// Sets or clears `flags`.
    pub(crate) fn put_flags(&mut self, flags: SessionFlags, on: bool) {
        self.flags.set(flags, on);
    }

    /// Clears `flags`, and returns whether any of them was set.
    pub(crate) fn take_flags(&mut self, flags: SessionFlags) -> bool {
        let was_set = self.has(flags);
        self.flags.remove(flags);
        was_set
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
    pub(crate) fn rewind_request(&mut self) {
        if self.take_flags(SessionFlags::ASKED) {
            self.flags.insert(SessionFlags::ASKING);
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
    pub(crate) fn start_tracking(&mut self, is_broadcast: bool, prefixes_bytes: usize) {
        self.flags.remove(SessionFlags::TRACKING_STATE);
        self.flags.insert(SessionFlags::TRACKING);
        self.flags
            .set(SessionFlags::TRACKING_BROADCAST, is_broadcast);
        self.prefixes_bytes += prefixes_bytes;
    }

    /// Notes CLIENT TRACKING OFF.
    pub(crate) fn stop_tracking(&mut self) {
        self.flags.remove(SessionFlags::TRACKING_STATE);
        self.prefixes_bytes = 0;
    }

    /// Logs the client in as `user`. The caller has checked a password, a certificate or the like.
    pub(super) fn log_in(&mut self, user: &Rc<User>) {
        self.flags.remove(SessionFlags::LOGGED_OUT);
        self.follow_rules_of(user);
    }

    /// Resets the client to the default user, like a new connection. It may then have to log in.
    pub(super) fn log_out(&mut self, default: &Rc<User>) {
        let needs_login = default.needs_login();
        self.flags.set(SessionFlags::LOGGED_OUT, needs_login);
        self.follow_rules_of(default);
    }

    /// Makes `user` the client's ACL user, and notes whether its requests need permission checks.
    pub(super) fn follow_rules_of(&mut self, user: &Rc<User>) {
        let is_restricted = !user.is_unrestricted();
        self.flags.set(SessionFlags::RESTRICTED, is_restricted);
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
        self.flags.remove(
            SessionFlags::REPLY_OFF | SessionFlags::REPLY_SKIP_NEXT | SessionFlags::REPLY_SKIP,
        );
        match mode {
            ReplyMode::On => {}
            ReplyMode::Off => self.flags.insert(SessionFlags::REPLY_OFF),
            ReplyMode::Skip => self.flags.insert(SessionFlags::REPLY_SKIP_NEXT),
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

    /// Whether INFO and CLIENT LIST show the client as blocked.
    pub(super) fn shows_as_blocked(&self) -> bool {
        let is_client = !self.has(SessionFlags::PRIMARY);
        self.has(SessionFlags::BLOCKED)
            || (is_client && self.awaited.is_some_and(Awaited::shows_as_blocked))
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
        if !self.shows_as_blocked() {
            flags.remove(SessionFlags::POSTPONED);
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
