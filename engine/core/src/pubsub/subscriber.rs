//! The subscriptions of one client. They always agree with the tables of [`Pubsub`], and with the client's flag.

use super::subscriptions::{Pubsub, Topic};
use crate::client::{Clients, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use bytes::Bytes;
use dovetail_base::{ConnId, glob};
use std::collections::BTreeSet;

const TOPICS: [Topic; 3] = [Topic::Channel, Topic::Pattern, Topic::Shard];
/// The memory of a subscription outside its client, in bytes: its entry in the table of [`Pubsub`], and the
/// reference count of its name.
const TABLE_ENTRY_BYTES: usize = 144;
/// The further memory of a pattern, in bytes: its entry in the index.
const INDEX_ENTRY_BYTES: usize = 144;
/// The memory of a name in its client, in a B-tree that is half full.
const TREE_ENTRY_BYTES: usize = 2 * size_of::<Bytes>();

/// The channels, patterns and shard channels of a client. Without any, it takes no memory.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(Option<Box<Names>>);

#[derive(Debug, Default)]
struct Names {
    /// Indexed by [`Topic`]. A gateway may have millions of names, and a hash set would stall the server when it doubles.
    sets: [BTreeSet<Bytes>; 3],
    /// The sum of their [`name_bytes`].
    bytes: usize,
}

/// The bytes that the text of a name takes. The index of patterns has a copy of each literal prefix.
fn name_bytes(topic: Topic, name: &[u8]) -> usize {
    match topic {
        Topic::Pattern => name.len() + glob::literal_prefix(name).len(),
        Topic::Channel | Topic::Shard => name.len(),
    }
}

impl Subscriptions {
    /// The names of one kind, sorted.
    pub(crate) fn names(&self, topic: Topic) -> impl Iterator<Item = &Bytes> + Clone {
        self.0
            .iter()
            .flat_map(move |names| &names.sets[topic as usize])
    }

    /// The number of subscriptions of one kind.
    pub(crate) fn count(&self, topic: Topic) -> usize {
        self.0
            .as_ref()
            .map_or(0, |names| names.sets[topic as usize].len())
    }

    /// Their memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.0.as_ref().map_or(0, |names| {
            let count: usize = names.sets.iter().map(BTreeSet::len).sum();
            let sets = size_of::<Names>() + count * TREE_ENTRY_BYTES;
            let index = self.count(Topic::Pattern) * INDEX_ENTRY_BYTES;
            sets + count * TABLE_ENTRY_BYTES + index + names.bytes
        })
    }
}

/// Subscribes the client to `name`, unless it is subscribed already.
pub(super) fn subscribe(ctx: &mut ServerCtx<'_>, topic: Topic, name: &Bytes) {
    let session = ctx.session();
    let is_first = !session.has(SessionFlags::PUBSUB);
    session.set_flags(SessionFlags::PUBSUB);
    let names = session.subscriptions_mut().0.get_or_insert_default();
    if names.sets[topic as usize].insert(name.clone()) {
        names.bytes += name_bytes(topic, name);
        ctx.server.pubsub.subscribe(topic, name, ctx.conn);
    }
    ctx.server.pubsub.clients += usize::from(is_first);
    ctx.server.clients.update_memory(ctx.conn);
}

/// Gives the client the subscriptions that it had before TEST.RESET, without a reply.
pub(crate) fn subscribe_again(ctx: &mut ServerCtx<'_>, former: &Subscriptions) {
    for topic in TOPICS {
        for name in former.names(topic) {
            subscribe(ctx, topic, name);
        }
    }
}

/// Removes one subscription of the client, if it exists.
pub(crate) fn unsubscribe(ctx: &mut ServerCtx<'_>, topic: Topic, name: &[u8]) {
    let Some(names) = &mut ctx.session().subscriptions_mut().0 else {
        return;
    };
    if !names.sets[topic as usize].remove(name) {
        return;
    }
    names.bytes -= name_bytes(topic, name);
    let is_last = names.sets.iter().all(BTreeSet::is_empty);
    ctx.server.pubsub.unsubscribe(topic, name, ctx.conn);
    if is_last {
        drop_subscriptions(ctx.server.clients, ctx.server.pubsub, ctx.conn);
    } else {
        ctx.server.clients.update_memory(ctx.conn);
    }
}

/// Ends all subscriptions of a connection without a reply: for RESET, or because it is closed.
pub(crate) fn drop_subscriptions(clients: &mut Clients, pubsub: &mut Pubsub, id: ConnId) {
    let Some(session) = clients.session_mut(id) else {
        return;
    };
    if !session.take_flags(SessionFlags::PUBSUB) {
        return;
    }
    let subscriptions = std::mem::take(session.subscriptions_mut());
    pubsub.clients -= 1;
    clients.update_memory(id);
    for topic in TOPICS {
        for name in subscriptions.names(topic) {
            pubsub.unsubscribe(topic, name, id);
        }
    }
}

/// Asserts that the tables agree with the subscriptions of the clients.
pub(crate) fn check(pubsub: &Pubsub, clients: &Clients) {
    for conn in clients.all() {
        let id = conn.id();
        let names = &conn.session().subscriptions().0;
        assert_eq!(
            conn.session().has(SessionFlags::PUBSUB),
            names.is_some(),
            "whether {id:?} has subscriptions"
        );
        if let Some(names) = names {
            assert!(
                !names.sets.iter().all(BTreeSet::is_empty),
                "{id:?} is in subscribed mode without a subscription"
            );
            let sizes = TOPICS.into_iter().flat_map(|topic| {
                names.sets[topic as usize]
                    .iter()
                    .map(move |name| name_bytes(topic, name))
            });
            assert_eq!(
                names.bytes,
                sizes.sum::<usize>(),
                "the size of the names that {id:?} is subscribed to"
            );
        }
    }

    for topic in TOPICS {
        let subscriptions = clients.all().flat_map(|conn| {
            let names = conn.session().subscriptions().names(topic);
            names.map(|name| (conn.id(), name))
        });
        pubsub.check(topic, &subscriptions.collect::<Vec<_>>());
    }

    assert_eq!(
        pubsub.clients,
        clients.count_flagged(SessionFlags::PUBSUB),
        "the number of clients with subscriptions"
    );
}
