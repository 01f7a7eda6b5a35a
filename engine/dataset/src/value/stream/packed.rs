//! Copies the nodes and the idempotent ids of a stream to bytes and back, for the cold store.
//!
//! The form in snapshots loses details that clients can notice. For example, deleted entries count towards the limits
//! of a node. Without them, later entries would go to other nodes, and approximate trimming would remove other entries.
//! `docs/internals/formats/cold-values.md` has the format.

use super::node::Node;
use super::number::{push, push_id, take_id, try_take};
use super::{Producers, Stream, StreamId};
use crate::value::NodeCodec;

impl Stream {
    /// Appends the nodes and the idempotent ids to `out`, exactly as they are.
    pub(crate) fn pack(&self, out: &mut Vec<u8>) {
        self.pack_head(out);
        for (last, node) in self.full.iter() {
            push_id(out, *last);
            node.pack(out);
        }
    }

    /// Appends the idempotent ids and the tail.
    pub(super) fn pack_head(&self, out: &mut Vec<u8>) {
        push(out, self.producers().is_some().into());
        if let Some(producers) = self.producers() {
            producers.pack(out);
        }
        push_id(out, self.last_added());
        self.tail.pack(out);
    }

    /// Restores the nodes and idempotent ids that [`Self::pack`] has written. The caller has already set the last id,
    /// the other counters and the groups of this stream, but has added no entries. `None` if the bytes are incomplete.
    pub(crate) fn unpack(&mut self, mut packed: &[u8], codec: Option<NodeCodec>) -> Option<()> {
        let packed = &mut packed;
        self.unpack_head(packed)?;
        while !packed.is_empty() {
            let (last, node) = (take_id(packed)?, Node::unpack(packed)?);
            self.len += node.len();
            self.push_full(last, node, codec);
        }
        let len = self.len;
        self.extra.take_if(|extra| {
            extra.entries_added == len
                && extra.max_deleted_id == StreamId::MIN
                && extra.last_added.is_none()
                && extra.groups.is_empty()
                && extra.producers.is_none()
        });
        Some(())
    }

    /// Restores what [`Self::pack_head`] has written, and advances past it.
    pub(super) fn unpack_head(&mut self, packed: &mut &[u8]) -> Option<()> {
        debug_assert!(self.is_empty(), "the stream has entries already");
        let producers = match try_take::<u8>(packed)? {
            0 => None,
            _ => Some(Box::new(Producers::unpack(packed)?)),
        };
        let last_added = Some(take_id(packed)?).filter(|id| *id != self.last_id);
        let extra = self.extra();
        extra.last_added = last_added;
        extra.producers = producers;
        self.tail = Node::unpack(packed)?;
        self.len = self.tail.len();
        Some(())
    }
}
