//! Messages for subscribers: PUBLISH and keyspace notifications.

use super::drop_subscriptions;
use super::subscriptions::Topic;
use crate::client::{Conn, SessionFlags, send_message};
use crate::ctx::ServerCtx;
use bytes::Bytes;
use dovetail_base::budget::{Budget, Limits};
use dovetail_base::{ConnId, DbIndex};
use dovetail_dataset::keyspace::{EventClasses, KeyEvent};
use dovetail_resp::{Protocol, Reply, ReplyBuf};
use dovetail_seam::log_event;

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

/// One message, encoded for each protocol when it is first needed.
#[derive(Default)]
pub(crate) struct EncodedMessage {
    resp2: ReplyBuf,
    resp3: ReplyBuf,
}

impl EncodedMessage {
    /// Returns the message encoded in this protocol. `write` encodes it on first use.
    pub(crate) fn in_protocol(
        &mut self,
        protocol: Protocol,
        write: &dyn Fn(&mut Reply<'_>),
    ) -> &mut ReplyBuf {
        let buf = match protocol {
            Protocol::Resp2 => &mut self.resp2,
            Protocol::Resp3 => &mut self.resp3,
        };
        if buf.is_empty() {
            write(&mut Reply { buf, protocol });
        }
        buf
    }
}

/// Delivers a message to all subscribers of its channel.
pub(crate) fn deliver(ctx: &mut ServerCtx<'_>, publication: &Publication) {
    deliver_about(ctx, publication, None);
}

/// Delivers a message that another server has accepted, and so cannot be refused. That server has not seen the patterns of
/// this one. If they take more than `command-max-steps`, their subscribers are disconnected, and so know that they
/// may have missed something.
pub(crate) fn deliver_forwarded(ctx: &mut ServerCtx<'_>, publication: &Publication) {
    let steps = match ctx.config.limits.command_max_steps {
        0 => u64::MAX,
        steps => steps,
    };
    let budget = Budget::new(Limits {
        steps,
        ..Limits::NONE
    });
    let (topic, channel) = (publication.topic, &publication.channel);
    budget.add_input((channel.len() + publication.message.len()) as u64);

    let patterns = ctx.server.pubsub.matching(topic, channel, &budget);
    if patterns.is_err() {
        disconnect_pattern_subscribers(ctx);
    }
    deliver_matched(ctx, publication, &patterns.unwrap_or_default(), None);
}

#[cold]
fn disconnect_pattern_subscribers(ctx: &mut ServerCtx<'_>) {
    let server = &mut ctx.server;
    for slot in 0..server.clients.slots() {
        let conn = server.clients.at(slot);
        let has_patterns = |conn: &&Conn| {
            let mut patterns = conn.session().subscriptions().names(Topic::Pattern);
            patterns.next().is_some()
        };
        if let Some(id) = conn.filter(has_patterns).map(Conn::id) {
            drop_subscriptions(server.clients, server.pubsub, id);
            server.clients.close_now(id);
        }
    }

    let line = "Disconnected the subscribers of patterns, because matching one message took more than command-max-steps";
    ctx.host.log(log_event::CLIENT_DROPPED, line);
}

/// Like [`deliver`], for a message about a key: only clients that may read the key get it.
fn deliver_about(
    ctx: &mut ServerCtx<'_>,
    publication: &Publication,
    about: Option<(DbIndex, &[u8])>,
) {
    let unlimited = Budget::new(Limits::NONE);
    let patterns = ctx
        .server
        .pubsub
        .matching(publication.topic, &publication.channel, &unlimited);
    deliver_matched(ctx, publication, &patterns.unwrap_or_default(), about);
}

/// Delivers a message to the subscribers of its channel and of `patterns`, which match the channel.
pub(super) fn deliver_matched(
    ctx: &mut ServerCtx<'_>,
    publication: &Publication,
    patterns: &[Bytes],
    about: Option<(DbIndex, &[u8])>,
) {
    let Publication {
        topic,
        channel,
        message,
    } = publication;

    let kind = match topic {
        Topic::Shard => Bytes::from_static(b"smessage"),
        Topic::Channel | Topic::Pattern => Bytes::from_static(b"message"),
    };
    let direct = ctx.server.pubsub.subscribers(*topic, channel);
    let sent_bytes = send_to_all(ctx, &direct, &[&kind, channel, message], about);
    if *topic == Topic::Shard {
        ctx.server.stats.count_shard_message(channel, sent_bytes);
    }

    let kind = Bytes::from_static(b"pmessage");
    for pattern in patterns {
        let subscribers = ctx.server.pubsub.subscribers(Topic::Pattern, pattern);
        send_to_all(
            ctx,
            &subscribers,
            &[&kind, pattern, channel, message],
            about,
        );
    }
}

/// Sends a push message with `elements` to each subscriber, and returns the total bytes. It is encoded
/// once for each protocol.
/// If the message is `about` a key, subscribers that may not read that key are skipped.
fn send_to_all(
    ctx: &mut ServerCtx<'_>,
    subscribers: &[ConnId],
    elements: &[&Bytes],
    about: Option<(DbIndex, &[u8])>,
) -> usize {
    let write = |reply: &mut Reply<'_>| {
        reply.push(elements.len());
        for element in elements {
            reply.bulk_shared(element);
        }
    };

    let mut encoded = EncodedMessage::default();
    let mut sent_bytes = 0;
    for subscriber in subscribers {
        let Some(conn) = ctx.server.clients.get(*subscriber) else {
            continue;
        };
        debug_assert!(
            conn.session().has(SessionFlags::PUBSUB),
            "{subscriber:?} gets a message but has no subscription"
        );
        if about.is_some_and(|(db, key)| !conn.session().may_read(db, key)) {
            continue;
        }

        // Use the session's protocol, not that of the running reply: a script may have chosen another one.
        let protocol = conn.session().protocol();
        let message = encoded.in_protocol(protocol, &write);
        sent_bytes += message.len();
        send_message(ctx, *subscriber, message);
    }
    sent_bytes
}

/// Publishes the keyspace notification for an event, if `notify-keyspace-events` enables its class.
pub(super) fn publish_event(ctx: &mut ServerCtx<'_>, event: &KeyEvent) {
    debug_assert!(
        event.db.index() < ctx.keyspace.count(),
        "{} happened in database {}, which does not exist",
        event.event,
        event.db.0
    );

    let wanted = ctx.keyspace.notifies();
    if !wanted.contains(event.class) {
        return;
    }

    let (key, name) = (&*event.key, event.event.as_bytes());
    if wanted.contains(EventClasses::KEYSPACE) {
        publish_about(ctx, event, "keyspace", &[key], &[name]);
    }
    if wanted.contains(EventClasses::KEYEVENT) {
        publish_about(ctx, event, "keyevent", &[name], &[key]);
    }
    if !event.fields.is_empty() && ctx.server.pubsub.clients() > 0 {
        publish_fields(ctx, event, wanted);
    }
}

/// Publishes the subkey notifications for an event of hash fields. A list of fields has the form `2:f1,3:f,2`.
fn publish_fields(ctx: &mut ServerCtx<'_>, event: &KeyEvent, wanted: EventClasses) {
    let with_len = |text: &[u8]| [text.len().to_string().as_bytes(), b":", text].concat();
    let fields: Vec<_> = event.fields.iter().map(|field| with_len(field)).collect();
    let fields = &*fields.join(&b',');
    let (key, name) = (&*event.key, event.event.as_bytes());

    if wanted.contains(EventClasses::SUBKEYSPACE) {
        publish_about(ctx, event, "subkeyspace", &[key], &[name, b"|", fields]);
    }
    if wanted.contains(EventClasses::SUBKEYEVENT) {
        publish_about(
            ctx,
            event,
            "subkeyevent",
            &[name],
            &[&with_len(key), b"|", fields],
        );
    }

    // With a newline in the key, the channel would also be that of a field of another key.
    if wanted.contains(EventClasses::SUBKEYSPACE_ITEM) && !key.contains(&b'\n') {
        for field in &event.fields {
            publish_about(ctx, event, "subkeyspaceitem", &[key, b"\n", field], &[name]);
        }
    }
    if wanted.contains(EventClasses::SUBKEYSPACE_EVENT) {
        publish_about(
            ctx,
            event,
            "subkeyspaceevent",
            &[name, b"|", key],
            &[fields],
        );
    }
}

/// Publishes the parts of `message` on the channel `__<kind>@<db>__:<subject>`, for clients that may read the event's key.
fn publish_about(
    ctx: &mut ServerCtx<'_>,
    event: &KeyEvent,
    kind: &str,
    subject: &[&[u8]],
    message: &[&[u8]],
) {
    let mut channel = format!("__{kind}@{}__:", event.db.0).into_bytes();
    subject
        .iter()
        .for_each(|part| channel.extend_from_slice(part));
    let publication = Publication {
        topic: Topic::Channel,
        channel: channel.into(),
        message: message.concat().into(),
    };
    deliver_about(ctx, &publication, Some((event.db, &event.key)));
}

/// Appends to the reply the messages that the current command has caused for its own connection.
#[inline]
pub(crate) fn send_own_messages(ctx: &mut ServerCtx<'_>) {
    if !ctx.server.own_messages.is_empty() {
        append_own_messages(ctx);
    }
}

#[cold]
fn append_own_messages(ctx: &mut ServerCtx<'_>) {
    let messages = &mut ctx.server.own_messages;
    let clients = &mut *ctx.server.clients;
    if clients.is_streaming(ctx.conn) {
        clients.hold_message(ctx.conn, |held| held.append(messages));
    } else {
        // The pieces of the messages are lent already, and would hide earlier ones that are not.
        clients.lend_pieces(ctx.conn, ctx.reply.buf);
        ctx.reply.buf.append(messages);
    }
}
