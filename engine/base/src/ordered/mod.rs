//! Ordered maps and sets whose machine code is shared by all key and value types.
//!
//! `BTreeMap` is compiled again for each pair of key and value types, at about 10 KB a copy. [`OrderedMap`] keeps its
//! entries in a vector, and their order in an AVL tree of positions. The tree does not know the types, so it is
//! compiled only once. Lookups, insertions and removals take O(log n), and the methods work like those of `BTreeMap`.
//!
//! Use these types for bookkeeping: clients, nodes, names, and the temporary maps of a command. Use `BTreeMap` inside
//! values and indexes, where it has fewer cache misses and never moves all of its entries at once.
//!
//! ```
//! use dovetail_base::OrderedMap;
//!
//! let mut ports = OrderedMap::new();
//! ports.insert("sentinel", 26379);
//! ports.insert("primary", 6379);
//! assert_eq!(ports.first_key_value(), Some((&"primary", &6379)));
//! ```

mod entry;
mod iter;
mod map;
mod set;
#[cfg(test)]
mod tests;
mod tree;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{Iter, IterMut, Keys, Range};
pub use map::OrderedMap;
pub use set::OrderedSet;
