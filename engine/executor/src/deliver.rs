//! Messages for other connections than the running one: PUBLISH, keyspace notifications, MONITOR. Those about changed
//! keys are written in [`tracking`](super::tracking).

use super::CommandRunner;
use super::redact::redacted;
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex};
use dovetail_context::command::CommandId;
use dovetail_context::command::ctx::Publication;
use dovetail_context::command::spec::Flags;
use dovetail_context::conn::SessionFlags;
use dovetail_context::pubsub::Topic;
use dovetail_dataset::keyspace::{EventClasses, KeyEvent};
use dovetail_resp::{Args, OwnedArgs, Protocol, Reply, ReplyBuf};
use dovetail_seam::poller::Endpoint;
use std::fmt::Write;

/// One message, encoded for each protocol when it is first needed.
#[derive(Default)]
pub(super) struct EncodedMessage {
    resp2: ReplyBuf,
    resp3: ReplyBuf,
}

impl EncodedMessage {
    /// The message in this protocol, as `write` writes it.
    pub(super) fn in_protocol(
        &mut self,
        protocol: Protocol,
        write: &dyn Fn(&mut Reply<'_>),
    ) -> &ReplyBuf {
        let buf = match protocol {
            Protocol::Resp2 => &mut self.resp2,
            Protocol::Resp3 => &mut self.resp3,
        };
        if buf.is_empty() {
            write(&mut Reply { buf, protocol });
        }
        match protocol {
            Protocol::Resp2 => &self.resp2,
            Protocol::Resp3 => &self.resp3,
        }
    }
}

impl CommandRunner<'_> {
    /// Delivers a message to all subscribers of its channel.
    pub(super) fn deliver(&mut self, publication: &Publication) {
        self.deliver_about(publication, None);
    }

    /// The same for a message about a key: only clients that may read the key get it.
    fn deliver_about(&mut self, publication: &Publication, about: Option<(DbIndex, &[u8])>) {
        let Publication {
            topic,
            channel,
            message,
        } = publication;
        let kind = match topic {
            Topic::Shard => Bytes::from_static(b"smessage"),
            Topic::Channel | Topic::Pattern => Bytes::from_static(b"message"),
        };
        let direct = self.ctx.pubsub.subscribers(*topic, channel).to_vec();
        self.send_to_all(&direct, &[&kind, channel, message], about);
        if *topic != Topic::Channel {
            return;
        }
        let matching: Vec<(Bytes, Vec<ConnId>)> = self
            .ctx
            .pubsub
            .matching(channel)
            .map(|(pattern, subscribers)| (pattern.clone(), subscribers.to_vec()))
            .collect();
        let kind = Bytes::from_static(b"pmessage");
        for (pattern, subscribers) in matching {
            self.send_to_all(&subscribers, &[&kind, &pattern, channel, message], about);
        }
    }

    fn send_to_all(
        &mut self,
        subscribers: &[ConnId],
        words: &[&Bytes],
        about: Option<(DbIndex, &[u8])>,
    ) {
        let write = |reply: &mut Reply<'_>| {
            reply.push(words.len());
            for word in words {
                reply.bulk_shared(word);
            }
        };
        let mut encoded = EncodedMessage::default();
        for subscriber in subscribers {
            let Some(conn) = self.ctx.clients.get(*subscriber) else {
                continue;
            };
            debug_assert!(
                conn.session.flags.intersects(SessionFlags::PUBSUB),
                "{subscriber:?} gets a message but has no subscription"
            );
            if about.is_some_and(|(db, key)| !conn.session.may_read(db, key)) {
                continue;
            }
            // Not that of the reply: a script may have chosen another one for it.
            let protocol = conn.session.protocol;
            self.send_message(*subscriber, encoded.in_protocol(protocol, &write));
        }
    }

    /// Sends a message to a connection. The running connection gets it after its reply.
    pub(super) fn send_message(&mut self, to: ConnId, message: &ReplyBuf) {
        let is_running = to == self.ctx.conn && self.takes_own_messages();
        if is_running {
            self.own_messages.append_copy(message);
        } else if let Some(conn) = self.ctx.clients.conn_to_write_to(to) {
            // If this is the running connection, the message follows all replies to the present batch.
            let before = conn.output.capacity();
            conn.output.append_copy(message);
            let now = conn.output.capacity();
            self.ctx.clients.note_replies(before, now);
        }
    }

    /// Whether messages for the running connection are sent right after its reply. On the fast path there are none,
    /// except for a client that gets the messages of another one by CLIENT TRACKING REDIRECT.
    fn takes_own_messages(&self) -> bool {
        let conn = self.ctx.clients.get(self.ctx.conn);
        conn.is_some_and(|conn| conn.session.flags.intersects(SessionFlags::SLOW_PATH))
    }

    /// Publishes an event of a key, if its class is enabled. Its subscribers learn the name of the key.
    pub(super) fn publish_event(&mut self, event: &KeyEvent) {
        debug_assert!(
            event.db.index() < self.ctx.keyspace.count(),
            "{} happened in database {}, which does not exist",
            event.event,
            event.db.0
        );
        let wanted = self.ctx.keyspace.notifies();
        if !wanted.contains(event.class) {
            return;
        }
        let publish = |prefix: &str, name: &[u8], message: &[u8]| {
            let mut channel = format!("__{prefix}@{}__:", event.db.0).into_bytes();
            channel.extend_from_slice(name);
            let message = Bytes::copy_from_slice(message);
            Publication {
                topic: Topic::Channel,
                channel: channel.into(),
                message,
            }
        };
        let about = Some((event.db, &*event.key));
        if wanted.contains(EventClasses::KEYSPACE) {
            let message = publish("keyspace", &event.key, event.event.as_bytes());
            self.deliver_about(&message, about);
        }
        if wanted.contains(EventClasses::KEYEVENT) {
            let message = publish("keyevent", event.event.as_bytes(), &event.key);
            self.deliver_about(&message, about);
        }
    }

    /// Sends a command to all MONITOR clients.
    #[cold]
    pub(super) fn feed_monitors(&mut self, command: CommandId, args: &Args<'_>) {
        let row = self.ctx.commands.row(command);
        let skipped = row
            .flags
            .intersects(Flags::SKIP_MONITOR.union(Flags::ADMIN));
        if skipped || self.ctx.clients.monitors.is_empty() {
            return;
        }
        let redacted = redacted(row, args);
        self.write_to_monitors(&redacted.as_ref().map_or(*args, OwnedArgs::args), None);
    }

    /// Sends a command that runs a script to all MONITOR clients, before the commands of the script, and also if there is no
    /// such script.
    pub(super) fn show_script_to_monitors(&mut self, command: CommandId, args: &Args<'_>) {
        let flags = self.ctx.commands.row(command).flags;
        if !self.ctx.clients.monitors.is_empty() && flags.intersects(Flags::SKIP_MONITOR) {
            self.write_to_monitors(args, None);
        }
    }

    /// Sends a command of a script to all MONITOR clients.
    #[cold]
    pub(super) fn feed_monitors_from_script(&mut self, command: CommandId, args: &Args<'_>) {
        let row = self.ctx.commands.row(command);
        if !row
            .flags
            .intersects(Flags::SKIP_MONITOR.union(Flags::ADMIN))
        {
            self.write_to_monitors(args, Some("lua"));
        }
    }

    /// Sends a line to all MONITOR clients. It names `origin`, or the client's address if there is none.
    #[cold]
    pub(super) fn write_to_monitors(&mut self, args: &Args<'_>, origin: Option<&str>) {
        let line = self.monitor_line(args, origin);
        for monitor in self.ctx.clients.monitors.clone() {
            let conn = self.ctx.clients.get(monitor);
            if conn.is_none_or(|conn| conn.session.flags.intersects(SessionFlags::REPLY_OFF)) {
                continue;
            }
            debug_assert!(
                conn.is_some_and(|conn| conn.session.flags.intersects(SessionFlags::MONITOR)),
                "{monitor:?} would see the commands of all clients"
            );
            if monitor == self.ctx.conn {
                self.own_messages.tail().extend_from_slice(line.as_bytes());
            } else if let Some(conn) = self.ctx.clients.conn_to_write_to(monitor) {
                let before = conn.output.capacity();
                conn.output.tail().extend_from_slice(line.as_bytes());
                let now = conn.output.capacity();
                self.ctx.clients.note_replies(before, now);
            }
        }
    }

    fn monitor_line(&mut self, args: &Args<'_>, origin: Option<&str>) -> String {
        let now = self.ctx.now.unix_us;
        let (secs, micros) = (now / 1_000_000, now % 1_000_000);
        let from = match &self.ctx.session().socket_info.peer {
            _ if origin.is_some() => origin.unwrap_or_default().to_owned(),
            Endpoint::Unix(_) => {
                let Endpoint::Unix(path) = &self.ctx.session().socket_info.local else {
                    return String::new();
                };
                format!("unix:{path}")
            }
            ip @ Endpoint::Ip(_) => ip.to_string(),
        };
        let mut line = format!("+{secs}.{micros:06} [{} {from}]", self.ctx.db.0);
        for word in args.iter_from(0) {
            line.push_str(" \"");
            for byte in word {
                match byte {
                    b'\\' | b'"' => line.extend(['\\', char::from(*byte)]),
                    b'\n' => line.push_str("\\n"),
                    b'\r' => line.push_str("\\r"),
                    b'\t' => line.push_str("\\t"),
                    0x07 => line.push_str("\\a"),
                    0x08 => line.push_str("\\b"),
                    b' '..=b'~' => line.push(char::from(*byte)),
                    _ => {
                        // Writing to a string cannot fail.
                        let _ = write!(line, "\\x{byte:02x}");
                    }
                }
            }
            line.push('"');
        }
        line.push_str("\r\n");
        line
    }
}
