//! Messages for subscribers: PUBLISH and keyspace notifications.
//!
//! A single write can cause four notifications, so a message of a usual size is delivered without an allocation ([`Buffers`]).

use super::drop_subscriptions;
use super::subscriptions::{Matches, Topic};
use crate::client::{Conn, SessionFlags, send_message};
use crate::ctx::ServerCtx;
use bytes::Bytes;
use dovetail_base::budget::{Budget, Limits, OverBudget};
use dovetail_base::number::write_i64;
use dovetail_base::{ConnId, DbIndex};
use dovetail_dataset::keyspace::{EventClasses, KeyEvent};
use dovetail_resp::{Protocol, Reply, ReplyBuf};
use dovetail_seam::log_event;

/// A buffer that has grown beyond this many bytes is not kept for the next message.
const KEPT_BYTES: usize = 4096;
/// The same for lists of subscribers and patterns, in items.
const KEPT_ITEMS: usize = 128;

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

/// The channel or the payload of a message.
pub(super) enum Element<'a> {
    Short(&'a [u8]),
    /// The output buffers of the subscribers may share it.
    Long(Bytes),
}

impl<'a> Element<'a> {
    /// `share` returns the same bytes, and is called only if they are long.
    pub(super) fn new(bytes: &'a [u8], share: impl FnOnce() -> Bytes) -> Self {
        if bytes.len() <= KEPT_BYTES {
            Self::Short(bytes)
        } else {
            Self::Long(share())
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Short(bytes) => bytes,
            Self::Long(bytes) => bytes,
        }
    }

    fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Self::Short(bytes) => reply.bulk(bytes),
            Self::Long(bytes) => reply.bulk_shared(bytes),
        }
    }
}

/// A message on its way to the subscribers.
pub(super) struct Message<'a> {
    pub(super) topic: Topic,
    pub(super) channel: Element<'a>,
    pub(super) payload: Element<'a>,
    /// The key of a notification. Only clients that may read it get the message.
    pub(super) about: Option<(DbIndex, &'a [u8])>,
}

impl<'a> Message<'a> {
    fn of(publication: &'a Publication) -> Self {
        let element = |bytes: &'a Bytes| Element::new(bytes, || bytes.clone());
        Self {
            topic: publication.topic,
            channel: element(&publication.channel),
            payload: element(&publication.message),
            about: None,
        }
    }

    /// Writes the message for the subscribers of `pattern`, or for those of the channel itself.
    fn write(&self, pattern: Option<&Bytes>, reply: &mut Reply<'_>) {
        if let Some(pattern) = pattern {
            reply.push(4);
            reply.raw(b"$8\r\npmessage\r\n");
            reply.bulk_shared(pattern);
        } else {
            reply.push(3);
            reply.raw(match self.topic {
                Topic::Shard => b"$8\r\nsmessage\r\n",
                Topic::Channel | Topic::Pattern => b"$7\r\nmessage\r\n",
            });
        }
        self.channel.write(reply);
        self.payload.write(reply);
    }
}

/// The memory that one message after another reuses.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    /// The channel of a notification, followed by its payload.
    text: Vec<u8>,
    delivery: Delivery,
}

/// Lends the [`Buffers`] to `work`, which also needs the rest of the server.
fn with_buffers<R>(
    ctx: &mut ServerCtx<'_>,
    work: impl FnOnce(&mut ServerCtx<'_>, &mut Buffers) -> R,
) -> R {
    let mut buffers = ctx.server.pubsub.buffers.take().unwrap_or_default();
    let result = work(ctx, &mut buffers);

    let Buffers { text, delivery } = &mut *buffers;
    clear(text, KEPT_BYTES);
    clear(&mut delivery.patterns, KEPT_ITEMS);
    clear(&mut delivery.subscribers, KEPT_ITEMS);
    ctx.server.pubsub.buffers = Some(buffers);
    result
}

/// Empties `items`, and frees them if they have room for more than `kept`.
fn clear<T>(items: &mut Vec<T>, kept: usize) {
    items.clear();
    if items.capacity() > kept {
        *items = Vec::new();
    }
}

/// One message, encoded for each protocol when it is first needed.
#[derive(Debug, Default)]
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

    fn clear(&mut self) {
        self.resp2.clear(KEPT_BYTES);
        self.resp3.clear(KEPT_BYTES);
    }
}

/// Delivers a message to all subscribers of its channel.
pub(crate) fn deliver(ctx: &mut ServerCtx<'_>, publication: &Publication) {
    with_buffers(ctx, |ctx, buffers| {
        buffers
            .delivery
            .send_unlimited(ctx, &Message::of(publication));
    });
}

/// Delivers a message of a client, and returns the number of its receivers.
///
/// # Errors
/// When matching the patterns takes more steps than `budget` has. Nobody gets the message then.
pub(super) fn deliver_within(
    ctx: &mut ServerCtx<'_>,
    message: &Message<'_>,
    budget: &Budget,
) -> Result<usize, OverBudget> {
    with_buffers(ctx, |ctx, Buffers { delivery, .. }| {
        delivery.find_patterns(ctx, message, budget)?;
        let pubsub = &ctx.server.pubsub;
        let receivers =
            pubsub.receivers(message.topic, message.channel.bytes(), &delivery.patterns);
        if receivers > 0 {
            delivery.send(ctx, message);
        }
        Ok(receivers)
    })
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
    budget.add_input((publication.channel.len() + publication.message.len()) as u64);

    let message = Message::of(publication);
    with_buffers(ctx, |ctx, Buffers { delivery, .. }| {
        if delivery.find_patterns(ctx, &message, &budget).is_err() {
            delivery.patterns.clear();
            disconnect_pattern_subscribers(ctx);
        }
        delivery.send(ctx, &message);
    });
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

/// The delivery of one message.
#[derive(Debug, Default)]
struct Delivery {
    /// The patterns that match the channel.
    patterns: Matches,
    /// The subscribers of the channel or of one pattern. They are copied, because a message may close a connection.
    subscribers: Vec<ConnId>,
    encoded: EncodedMessage,
}

impl Delivery {
    fn find_patterns(
        &mut self,
        ctx: &ServerCtx<'_>,
        message: &Message<'_>,
        budget: &Budget,
    ) -> Result<(), OverBudget> {
        let (topic, channel) = (message.topic, message.channel.bytes());
        let pubsub = &ctx.server.pubsub;
        pubsub.find_matching(topic, channel, budget, &mut self.patterns)
    }

    /// Finds the patterns, however long that takes, and sends the message.
    fn send_unlimited(&mut self, ctx: &mut ServerCtx<'_>, message: &Message<'_>) {
        let found = self.find_patterns(ctx, message, &Budget::new(Limits::NONE));
        debug_assert_eq!(found, Ok(()), "there is no limit");
        self.send(ctx, message);
    }

    /// Sends the message to the subscribers of its channel, and of the patterns that were found.
    fn send(&mut self, ctx: &mut ServerCtx<'_>, message: &Message<'_>) {
        let sent_bytes = self.send_to_subscribers(ctx, message, None);
        if message.topic == Topic::Shard {
            let channel = message.channel.bytes();
            ctx.server.stats.count_shard_message(channel, sent_bytes);
        }

        let patterns = std::mem::take(&mut self.patterns);
        for (_, pattern) in &patterns {
            self.send_to_subscribers(ctx, message, Some(pattern));
        }
        self.patterns = patterns;
    }

    /// Sends the message to the subscribers of `pattern`, or to those of the channel itself. Returns the total bytes.
    fn send_to_subscribers(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        message: &Message<'_>,
        pattern: Option<&Bytes>,
    ) -> usize {
        let (topic, name) = match pattern {
            Some(pattern) => (Topic::Pattern, &**pattern),
            None => (message.topic, message.channel.bytes()),
        };
        let pubsub = &ctx.server.pubsub;
        pubsub.copy_subscribers(topic, name, &mut self.subscribers);
        if self.subscribers.is_empty() {
            return 0;
        }

        let mut sent_bytes = 0;
        for &subscriber in &self.subscribers {
            let Some(session) = ctx.server.clients.get(subscriber).map(Conn::session) else {
                continue;
            };
            debug_assert!(
                session.has(SessionFlags::PUBSUB),
                "{subscriber:?} gets a message but has no subscription"
            );
            if message
                .about
                .is_some_and(|(db, key)| !session.may_read(db, key))
            {
                continue;
            }

            // Use the session's protocol, not that of the running reply: a script may have chosen another one.
            let encoded = self
                .encoded
                .in_protocol(session.protocol(), &|reply| message.write(pattern, reply));
            sent_bytes += encoded.len();
            send_message(ctx, subscriber, encoded);
        }
        self.encoded.clear();
        sent_bytes
    }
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
    if !wanted.contains(event.class) || ctx.server.pubsub.clients() == 0 {
        return;
    }

    let (key, name) = (&*event.key, event.event.as_bytes());
    if wanted.contains(EventClasses::KEYSPACE) {
        publish_about(ctx, event, "keyspace", &[key], &[name]);
    }
    if wanted.contains(EventClasses::KEYEVENT) {
        publish_about(ctx, event, "keyevent", &[name], &[key]);
    }
    if !event.fields.is_empty() {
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
    with_buffers(ctx, |ctx, Buffers { text, delivery }| {
        text.extend_from_slice(b"__");
        text.extend_from_slice(kind.as_bytes());
        text.push(b'@');
        write_i64(text, event.db.0.into());
        text.extend_from_slice(b"__:");
        for part in subject {
            text.extend_from_slice(part);
        }
        let channel_len = text.len();
        for part in message {
            text.extend_from_slice(part);
        }

        let (channel, payload) = text.split_at(channel_len);
        let element = |bytes| Element::new(bytes, || Bytes::copy_from_slice(bytes));
        let message = Message {
            topic: Topic::Channel,
            channel: element(channel),
            payload: element(payload),
            about: Some((event.db, &event.key)),
        };
        delivery.send_unlimited(ctx, &message);
    });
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
