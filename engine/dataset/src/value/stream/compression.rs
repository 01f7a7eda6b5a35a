//! Compression of streams: a node is compressed when it is full, unless it is the first one.
//!
//! A read decompresses into a copy. A change decompresses the node itself, and compresses it again unless it has become the first
//! one, where trimming and deleting usually go on.

use super::node::Node;
use super::{Stream, StreamId};
use crate::value::{CompressedNode, NodeCodec};

impl Stream {
    /// Adds `node`, whose last entry has the id `last`, after the other full nodes.
    pub(super) fn push_full(&mut self, last: StreamId, mut node: Node, codec: Option<NodeCodec>) {
        if !self.full.is_empty() {
            node.convert(codec);
        }
        self.full.insert(last, node);
    }

    /// Converts the node that would have `id` to `codec`. Returns the id at which to continue; `None` at the end.
    pub(crate) fn convert_node(
        &mut self,
        id: StreamId,
        codec: Option<NodeCodec>,
    ) -> Option<StreamId> {
        let first = self.first_id();
        let (last, mut node) = self.full.range_mut(id..).next()?;
        let is_first = node.first == first;
        node.convert(if is_first { None } else { codec });
        last.next()
    }

    pub(in crate::value) fn compressed_nodes(&self) -> impl Iterator<Item = &CompressedNode> {
        self.full.values().filter_map(Node::compressed)
    }
}
