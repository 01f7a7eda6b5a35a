//! Copies the nodes and the idempotent ids of a stream to bytes and back, for the cold store.
//!
//! The form in snapshots loses details that clients can notice. For example, deleted entries count towards the limits
//! of a node. Without them, later entries would go to other nodes, and approximate trimming would remove other entries.
//! Format: `[1 if producers follow, else 0] [producers] [tail] [full nodes]`. Before each node stands the
//! id of the last entry that was added to it.
//! Invariant: only this program reads the bytes, and the store detects damage. So they are not validated.

use super::node::Node;
use super::number::{push, push_id, take, take_id};
use super::{Producers, Stream, StreamId};

impl Stream {
    /// Appends the nodes and the idempotent ids to `out`, exactly as they are.
    pub(crate) fn pack(&self, out: &mut Vec<u8>) {
        push(out, self.producers().is_some().into());
        if let Some(producers) = self.producers() {
            producers.pack(out);
        }
        let last_added = self.last_added();
        for (last, node) in [(&last_added, &self.tail)].into_iter().chain(&self.full) {
            push_id(out, *last);
            node.pack(out);
        }
    }

    /// Restores the nodes and idempotent ids that [`Self::pack`] has written. The caller has already set the last id,
    /// the other counters and the groups of this stream, but has added no entries.
    pub(crate) fn unpack(&mut self, mut packed: &[u8]) {
        debug_assert!(self.is_empty(), "the stream has entries already");
        let packed = &mut packed;
        let producers = (take(packed) == 1).then(|| Box::new(Producers::unpack(packed)));
        let last_added = Some(take_id(packed)).filter(|id| *id != self.last_id);
        self.tail = Node::unpack(packed);
        while !packed.is_empty() {
            self.full.insert(take_id(packed), Node::unpack(packed));
        }
        let len = self.full.values().chain([&self.tail]).map(Node::len).sum();
        let extra = self.extra();
        extra.last_added = last_added;
        extra.producers = producers;
        if extra.entries_added == len
            && extra.max_deleted_id == StreamId::MIN
            && extra.last_added.is_none()
            && extra.groups.is_empty()
            && extra.producers.is_none()
        {
            self.extra = None;
        }
        self.len = len;
    }
}
