//! Connection modes that several command families change: WATCH, pub/sub subscriptions and CLIENT TRACKING.

use super::session::{SessionFlags, Subscriptions};
use crate::ctx::{Caller as _, ServerCtx};
use crate::pubsub::Topic;
use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_base::map::Set;

/// Stops watching all keys.
pub(crate) fn unwatch_all(ctx: &mut ServerCtx<'_>) {
    let conn = ctx.conn;
    let session = ctx.session();
    session.flags.clear(SessionFlags::DIRTY_WATCH);
    if session.watched.is_empty() {
        debug_assert_eq!(
            session.watched_bytes, 0,
            "the client has the memory of watched keys, but watches none"
        );
        return;
    }
    session.watched_bytes = 0;
    for watched in std::mem::take(&mut session.watched) {
        ctx.keyspace.db(watched.db).unwatch(&watched.key, conn);
    }
    ctx.server.clients.update_memory(conn);
}

/// The connection's subscriptions of one kind.
#[must_use]
pub(crate) fn set_of(subs: &mut Subscriptions, topic: Topic) -> &mut Set<Bytes> {
    match topic {
        Topic::Channel => &mut subs.channels,
        Topic::Pattern => &mut subs.patterns,
        Topic::Shard => &mut subs.shard_channels,
    }
}

/// The channels or patterns of one kind that the connection has subscribed to, in sorted order.
pub(crate) fn subscribed_names(ctx: &mut ServerCtx<'_>, topic: Topic) -> Vec<Bytes> {
    let subs = ctx.session().subscriptions.as_mut();
    let names = subs.map(|subs| set_of(subs, topic).iter().cloned().collect());
    let mut names: Vec<Bytes> = names.unwrap_or_default();
    names.sort_unstable();
    names
}

/// Removes one subscription of the connection, if it exists.
pub(crate) fn unsubscribe(ctx: &mut ServerCtx<'_>, topic: Topic, name: &[u8]) {
    let conn = ctx.conn;
    let Some(subs) = ctx.session().subscriptions.as_mut() else {
        return;
    };
    if set_of(subs, topic).remove(name) {
        debug_assert!(
            name.len() <= subs.names_bytes,
            "the size of the names lacks a subscription"
        );
        subs.names_bytes -= name.len();
        ctx.server.pubsub.unsubscribe(topic, name, conn);
        update_subscribed(ctx);
    }
}

/// Puts the connection into pub/sub mode if it has subscriptions, or else out of it, and updates the subscriber
/// count.
pub(crate) fn update_subscribed(ctx: &mut ServerCtx<'_>) {
    let session = ctx.session();
    let any = session.subscription_counts() != (0, 0, 0);
    let was = session.flags.intersects(SessionFlags::PUBSUB);
    session.flags.put(SessionFlags::PUBSUB, any);
    if !any {
        session.subscriptions = None;
    }
    match (was, any) {
        (false, true) => ctx.server.pubsub.subscribers += 1,
        (true, false) => {
            debug_assert!(
                ctx.server.pubsub.subscribers > 0,
                "a client has subscribed without being counted"
            );
            ctx.server.pubsub.subscribers -= 1;
        }
        _ => {}
    }
    ctx.server.clients.update_memory(ctx.conn);
}

/// Removes all subscriptions without a reply for each, as RESET does.
pub(crate) fn unsubscribe_all(ctx: &mut ServerCtx<'_>) {
    for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
        for name in subscribed_names(ctx, topic) {
            unsubscribe(ctx, topic, &name);
        }
    }
    debug_assert!(
        ctx.session().subscriptions.is_none(),
        "after RESET the client still gets messages"
    );
}

/// Ends client-side caching for a connection, which may be closed already.
pub(crate) fn stop_tracking(ctx: &mut ServerCtx<'_>, conn: ConnId) {
    if ctx.server.tracking.get(conn).is_none() {
        return;
    }
    ctx.server.tracking.stop(conn);
    if let Some(conn) = ctx.server.clients.get_mut(conn) {
        conn.session.flags.clear(SessionFlags::TRACKING_STATE);
        conn.session.prefixes_bytes = 0;
    }
    ctx.server.clients.update_memory(conn);
    update_tracking(ctx);
}

/// Makes the databases record changed keys if any client uses CLIENT TRACKING, and stops the recording if none does.
pub(crate) fn update_tracking(ctx: &mut ServerCtx<'_>) {
    let has_cached_keys = ctx.server.tracking.is_on();
    ctx.keyspace.note_all_changes(has_cached_keys);
    ctx.keyspace.records_removed = has_cached_keys || ctx.propagation.is_recording();
}
