//! Finds the indexes that cover a key, in a time that does not depend on the others: a radix tree of their prefixes.

use std::mem::take;

/// The items of prefixes. The nodes are in one array, so that nothing recurses, however deep the tree is.
#[derive(Debug)]
pub(super) struct Prefixes<T> {
    /// The first is the root, which stands for the empty prefix. Each other node has items or children, or is `free`.
    nodes: Vec<Node<T>>,
    free: Vec<usize>,
}

#[derive(Debug)]
struct Node<T> {
    /// The bytes between the parent and this node, without the first.
    label: Vec<u8>,
    /// The positions of the children, in the order of their first bytes.
    children: Vec<(u8, usize)>,
    items: Vec<T>,
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self {
            label: Vec::new(),
            children: Vec::new(),
            items: Vec::new(),
        }
    }
}

impl<T> Default for Prefixes<T> {
    fn default() -> Self {
        Self {
            nodes: vec![Node::default()],
            free: Vec::new(),
        }
    }
}

impl<T> Prefixes<T> {
    /// The positions of the nodes whose prefixes `key` has, from the root on.
    #[inline]
    fn path<'p>(&'p self, key: &'p [u8]) -> impl Iterator<Item = usize> {
        let child = |&(node, rest): &(usize, &'p [u8])| {
            let (first, rest) = rest.split_first()?;
            let children = &self.nodes[node].children;
            let found = children
                .binary_search_by_key(first, |(byte, _)| *byte)
                .ok()?;
            let (_, child) = children[found];
            Some((child, rest.strip_prefix(&self.nodes[child].label[..])?))
        };
        std::iter::successors(Some((0, key)), child).map(|(node, _)| node)
    }

    /// The items that have a prefix of `key`, each once.
    #[inline]
    pub(super) fn covering<'p>(&'p self, key: &'p [u8]) -> impl Iterator<Item = &'p T> {
        self.path(key).flat_map(|at| &self.nodes[at].items)
    }

    /// Adds an item with its `prefixes`.
    pub(super) fn insert(&mut self, prefixes: &[Vec<u8>], item: &T)
    where
        T: Clone,
    {
        for prefix in shortest(prefixes) {
            let at = self.node_of(prefix);
            self.nodes[at].items.push(item.clone());
        }
    }

    /// Removes the item that `is_item` selects, if it was inserted with these `prefixes`.
    pub(super) fn remove(&mut self, prefixes: &[Vec<u8>], is_item: impl Fn(&T) -> bool) {
        for prefix in shortest(prefixes) {
            let path: Vec<_> = self.path(prefix).collect();
            self.nodes[path[path.len() - 1]]
                .items
                .retain(|item| !is_item(item));

            // Free the nodes that have become empty, from the leaf upwards.
            for pair in path.windows(2).rev() {
                let (parent, node) = (pair[0], pair[1]);
                if !self.nodes[node].items.is_empty() || !self.nodes[node].children.is_empty() {
                    break;
                }
                self.nodes[parent]
                    .children
                    .retain(|(_, child)| *child != node);
                self.nodes[node] = Node::default();
                self.free.push(node);
            }
        }
    }

    /// The position of the node for `prefix`, which is made if there is none.
    fn node_of(&mut self, mut prefix: &[u8]) -> usize {
        let mut node = 0;
        while let Some((&first, rest)) = prefix.split_first() {
            let children = &self.nodes[node].children;
            let child = match children.binary_search_by_key(&first, |(byte, _)| *byte) {
                Ok(found) => children[found].1,
                Err(gap) => {
                    let child = self.add_node(Node {
                        label: rest.to_vec(),
                        ..Node::default()
                    });
                    self.nodes[node].children.insert(gap, (first, child));
                    return child;
                }
            };

            // If `prefix` ends or differs within the child's label, it needs a node at that point.
            let label = &self.nodes[child].label;
            let shared = label.iter().zip(rest).take_while(|(a, b)| a == b).count();
            if shared < label.len() {
                self.split(child, shared);
            }
            node = child;
            prefix = &rest[shared..];
        }
        node
    }

    /// Cuts the label of a node after `len` bytes. A new child gets all else.
    fn split(&mut self, at: usize, len: usize) {
        let mut lower = take(&mut self.nodes[at]);
        let first = lower.label[len];
        self.nodes[at].label = lower.label[..len].to_vec();
        lower.label.drain(..=len);
        let lower = self.add_node(lower);
        self.nodes[at].children.push((first, lower));
    }

    fn add_node(&mut self, node: Node<T>) -> usize {
        let at = self.free.pop().unwrap_or_else(|| {
            self.nodes.push(Node::default());
            self.nodes.len() - 1
        });
        self.nodes[at] = node;
        at
    }
}

/// Those `prefixes` that do not begin with another one. No key has two of them.
fn shortest(prefixes: &[Vec<u8>]) -> Vec<&[u8]> {
    let mut sorted: Vec<_> = prefixes.iter().map(Vec::as_slice).collect();
    sorted.sort();
    sorted.dedup_by(|later, earlier| later.starts_with(earlier));
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;
    use std::collections::BTreeMap;

    #[test]
    fn a_key_finds_each_item_with_one_of_its_prefixes_once() {
        let mut rng = Rng::new(1);
        let text = |rng: &mut Rng| -> Vec<u8> {
            let len = rng.below(8);
            (0..len).map(|_| u8::from(rng.below(3) == 0)).collect()
        };
        let mut tree = Prefixes::default();
        let mut model = BTreeMap::<u64, Vec<Vec<u8>>>::new();
        for _ in 0..3000 {
            let item = rng.below(30);
            if let Some(prefixes) = model.remove(&item) {
                tree.remove(&prefixes, |other| *other == item);
            } else {
                let prefixes: Vec<_> = (0..=rng.below(3)).map(|_| text(&mut rng)).collect();
                tree.insert(&prefixes, &item);
                model.insert(item, prefixes);
            }
            let key = text(&mut rng);
            let mut found: Vec<_> = tree.covering(&key).collect();
            found.sort_unstable();
            let covers =
                |prefixes: &[Vec<u8>]| prefixes.iter().any(|prefix| key.starts_with(prefix));
            let wanted = model
                .iter()
                .filter(|entry| covers(entry.1))
                .map(|entry| entry.0);
            assert_eq!(found, wanted.collect::<Vec<_>>());
        }
        for (item, prefixes) in model {
            tree.remove(&prefixes, |other| *other == item);
        }
        assert_eq!(tree.nodes.len() - tree.free.len(), 1);
    }

    #[test]
    fn a_key_visits_few_nodes_among_many_prefixes() {
        let mut tree = Prefixes::default();
        (0..2000).for_each(|n| tree.insert(&[format!("tenant{n}:").into_bytes()], &n));
        assert_eq!(tree.path(b"session:7").count(), 1);
        assert_eq!(tree.path(b"tenant1234:7").count(), 6);
    }
}
