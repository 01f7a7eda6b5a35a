//! The sweep's work on lists and streams: after a change of `value-compression`, it converts them one node at a time.
//!
//! Clients can change or rename a value between two steps. A node that the sweep misses for that reason stays readable.

use crate::keyspace::{Entry, Key, Keyspace};
use crate::value::stream::StreamId;
use crate::value::{Value, list, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_config::Encodings;

/// A list or stream whose nodes are being converted.
#[derive(Debug)]
pub(super) struct Conversion {
    db: DbIndex,
    key: Vec<u8>,
    next: NextNode,
}

#[derive(Clone, Copy, Debug)]
enum NextNode {
    /// Pops at the head renumber the nodes, so that a pass can skip some. It is therefore repeated if it has converted any.
    List {
        at: usize,
        must_repeat: bool,
    },
    Stream {
        from: StreamId,
    },
}

impl NextNode {
    const LIST_HEAD: Self = Self::List {
        at: 0,
        must_repeat: false,
    };
}

impl Conversion {
    /// `None` unless `entry` holds a list or stream with inner nodes.
    pub(super) fn of(db: DbIndex, entry: Entry<'_>) -> Option<Self> {
        let next = match object_in_memory(entry)? {
            Value::List(list) if list.nodes() > 2 => NextNode::LIST_HEAD,
            Value::Stream(stream) if stream.nodes() > 2 => NextNode::Stream {
                from: StreamId::MIN,
            },
            _ => return None,
        };
        let key = entry.key().to_vec();
        Some(Self { db, key, next })
    }

    /// Converts one node, and returns the work that is left. The key keeps its access clock, and no change is counted.
    pub(super) fn step(self, keyspace: &mut Keyspace, encodings: &Encodings) -> Option<Self> {
        let codec = keyspace.node_codec();
        let db = &mut keyspace.dbs[self.db.index()];
        if db.stored(&self.key)?.is_cold() {
            return None;
        }

        let key = Key::new(&self.key, &db.hasher);
        if db.store().await_capture(key.hash, key.bytes) {
            return Some(self);
        }

        let mut entry = db.stored_mut(&self.key)?;
        let next = match (entry.object_mut()?, self.next) {
            (Value::List(list), NextNode::List { at, must_repeat }) if at < list.nodes() => {
                let is_converted = list.convert_node(at, list::Limits::of(encodings, codec));
                NextNode::List {
                    at: at + 1,
                    must_repeat: must_repeat || is_converted,
                }
            }
            (Value::List(_), NextNode::List { must_repeat, .. }) if must_repeat => {
                NextNode::LIST_HEAD
            }
            (Value::Stream(stream), NextNode::Stream { from }) => NextNode::Stream {
                from: stream.convert_node(from, codec)?,
            },
            _ => return None,
        };
        Some(Self { next, ..self })
    }
}
