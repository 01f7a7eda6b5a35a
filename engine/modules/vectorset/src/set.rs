//! The value of a key: named elements, each with a vector and perhaps attributes.
//!
//! Shape: an element has the same number in the graph and in the array of names and attributes.
//! Invariant: nothing depends on chance. The level of a node is a hash of its name, so a replica that gets the same
//! commands builds the same graph.

use crate::order::{Cursor, Order};
use crate::projection::Projection;
use crate::vector::{Vector, VectorFormat};
use dovetail_indexes::vectors::Rows;
use dovetail_indexes::vectors::hnsw::{Hnsw, Node};
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::ValueType;
use siphasher::sip::SipHasher13;
use std::ops::{Bound, RangeBounds, RangeInclusive};

/// The most components of a vector.
pub(crate) const DIMENSION_MAX: usize = 1 << 16;
/// The most elements of a set.
pub(crate) const ELEMENTS_MAX: usize = Node::MAX as usize - 1;
/// The values that the option M can have.
pub(crate) const M_RANGE: RangeInclusive<usize> = 4..=4096;
/// The value of M if none is given.
pub(crate) const M_DEFAULT: usize = 16;

/// The name and attributes that a set stores for a node, besides its vector.
#[derive(Clone, Debug, Default)]
pub(crate) struct Element {
    pub(crate) name: Box<[u8]>,
    /// Usually a JSON object. Empty if the element has no attributes.
    pub(crate) attributes: Box<[u8]>,
}

impl Element {
    fn memory(&self) -> usize {
        heap_bytes(self.name.len()) + heap_bytes(self.attributes.len())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct VectorSet {
    graph: Hnsw<VectorFormat>,
    /// The option M, as it was given.
    m: usize,
    projection: Option<Projection>,
    elements: Rows<Element>,
    order: Order,
    /// The sum of [`Element::memory`].
    element_bytes: usize,
    /// The number of elements that have attributes.
    with_attributes: usize,
}

impl VectorSet {
    /// An empty set. `m` is within [`M_RANGE`], and `projection` makes vectors of the dimension of `format`.
    pub(crate) fn new(format: VectorFormat, m: usize, projection: Option<Projection>) -> Self {
        Self {
            graph: Hnsw::new(format, m),
            m,
            projection,
            elements: Rows::new(1),
            order: Order::default(),
            element_bytes: 0,
            with_attributes: 0,
        }
    }

    pub(crate) fn graph(&self) -> &Hnsw<VectorFormat> {
        &self.graph
    }

    /// The dimension and the quantization of the stored vectors.
    pub(crate) fn format(&self) -> VectorFormat {
        self.graph.measure()
    }

    /// The option M, as it was given.
    pub(crate) fn m(&self) -> usize {
        self.m
    }

    /// The matrix of the option REDUCE.
    pub(crate) fn projection(&self) -> Option<&Projection> {
        self.projection.as_ref()
    }

    /// The number of elements. Their nodes are the numbers below it.
    pub(crate) fn len(&self) -> usize {
        self.elements.len()
    }

    /// The number of elements that have attributes.
    pub(crate) fn with_attributes(&self) -> usize {
        self.with_attributes
    }

    fn element(&self, node: Node) -> &Element {
        &self.elements.get(node as usize)[0]
    }

    pub(crate) fn name(&self, node: Node) -> &[u8] {
        &self.element(node).name
    }

    pub(crate) fn vector(&self, node: Node) -> Vector<'_> {
        Vector(self.graph.vector(node))
    }

    /// The attributes of the element with this node, if it has any.
    pub(crate) fn attributes(&self, node: Node) -> Option<&[u8]> {
        Some(&*self.element(node).attributes).filter(|attributes| !attributes.is_empty())
    }

    /// The position that `name` has or would get in the order, and its node if it exists.
    fn locate(&self, name: &[u8]) -> (Cursor, Option<Node>) {
        let position = self.order.seek(|node| self.name(node) < name);
        let found = self.order.iter_from(position).next();
        (position, found.filter(|node| self.name(*node) == name))
    }

    /// The node of the element `name`. It is valid until an element is removed.
    pub(crate) fn find(&self, name: &[u8]) -> Option<Node> {
        self.locate(name).1
    }

    /// The nodes whose names are from `start` to `end`, in the order of the names' bytes.
    pub(crate) fn range(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> impl Iterator<Item = Node> {
        let from = (start, Bound::Unbounded);
        let until = (Bound::Unbounded, end);
        let has = |bounds: &(Bound<&[u8]>, Bound<&[u8]>), node| {
            RangeBounds::<[u8]>::contains(bounds, self.name(node))
        };
        let position = self.order.seek(|node| !has(&from, node));
        self.order
            .iter_from(position)
            .take_while(move |node| has(&until, *node))
    }

    /// Adds the element `name`, or gives it another vector. `ef` is the number of candidates for its links. The set
    /// must have fewer than [`ELEMENTS_MAX`] elements.
    pub(crate) fn put(&mut self, name: &[u8], vector: Vector<'_>, ef: usize) -> (Node, Put) {
        match self.locate(name) {
            (_, Some(node)) if self.vector(node) == vector => (node, Put::Unchanged),
            (_, Some(node)) => {
                self.graph.replace(node, vector.0, ef);
                (node, Put::Replaced)
            }
            (position, None) => {
                let node = self
                    .graph
                    .insert(vector.0, SipHasher13::new().hash(name), ef);
                let name = name.into();
                let attributes = Box::default();
                self.push(position, node, Element { name, attributes });
                (node, Put::Added)
            }
        }
    }

    fn push(&mut self, position: Cursor, node: Node, element: Element) {
        self.element_bytes += element.memory();
        self.with_attributes += usize::from(!element.attributes.is_empty());
        self.elements.push()[0] = element;
        self.order.insert(position, node);
    }

    /// Replaces the attributes of an element; the empty text removes them. Returns whether they were different.
    pub(crate) fn set_attributes(&mut self, node: Node, attributes: &[u8]) -> bool {
        let stored = &mut self.elements.get_mut(node as usize)[0].attributes;
        if **stored == *attributes {
            return false;
        }
        let old = std::mem::replace(stored, attributes.into());
        self.element_bytes += heap_bytes(attributes.len());
        self.element_bytes -= heap_bytes(old.len());
        self.with_attributes += usize::from(!attributes.is_empty());
        self.with_attributes -= usize::from(!old.is_empty());
        true
    }

    /// Removes the element `name`. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        let (position, Some(node)) = self.locate(name) else {
            return false;
        };
        // The last element gets the number of the removed one.
        let last = &self.elements.get(self.len() - 1)[0];
        self.order.replace(self.locate(&last.name).0, node);
        self.order.remove(position);
        self.graph.swap_remove(node);
        self.drop_element(node as usize);
        true
    }

    fn drop_element(&mut self, index: usize) {
        let element = &self.elements.get(index)[0];
        self.element_bytes -= element.memory();
        self.with_attributes -= usize::from(!element.attributes.is_empty());
        self.elements.swap_remove(index);
    }

    /// Adds an element of a saved set, with its links as [`Hnsw::load`] takes them. Returns false if its name exists
    /// already. Call [`Self::finish_loading`] after the last one.
    pub(crate) fn load(
        &mut self,
        element: Element,
        vector: Vector<'_>,
        levels: &[Vec<Node>],
    ) -> bool {
        let (position, None) = self.locate(&element.name) else {
            return false;
        };
        let node = self.graph.load(vector.0, levels);
        self.push(position, node, element);
        true
    }

    /// See [`Hnsw::resolve_links`] and [`Hnsw::finish_loading`].
    pub(crate) fn finish_loading<E>(
        &mut self,
        node_of: impl Fn(u32) -> Result<Node, E>,
    ) -> Result<(), E> {
        self.graph.resolve_links(node_of)?;
        self.graph.finish_loading();
        Ok(())
    }
}

/// The result of [`VectorSet::put`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Put {
    Added,
    /// The element had another vector.
    Replaced,
    /// The element had the same vector.
    Unchanged,
}

impl ValueType for VectorSet {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>())
            + self.graph.memory()
            + self.projection().map_or(0, Projection::memory)
            + self.elements.memory()
            + self.order.memory()
            + self.element_bytes
    }

    fn free_effort(&self) -> usize {
        self.graph.allocations() + self.order.allocations() + self.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.free_effort() > 0 {
            if !self.graph.free_one() && !self.order.free_one() {
                self.drop_element(self.len() - 1);
            }
            *budget -= 1;
        }
    }

    fn elements(&self) -> Option<usize> {
        Some(self.len())
    }

    fn check(&self) {
        self.graph.check();
        self.order.check();
        let nodes: Vec<Node> = self.order.iter_from(Cursor::default()).collect();
        assert_eq!((nodes.len(), self.graph.len()), (self.len(), self.len()));
        assert!(nodes.is_sorted_by(|one, next| self.name(*one) < self.name(*next)));
        let bytes = nodes.iter().map(|node| self.element(*node).memory());
        assert_eq!(self.element_bytes, bytes.sum::<usize>());
        let attributes = nodes.iter().filter_map(|node| self.attributes(*node));
        assert_eq!(self.with_attributes, attributes.count());
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.graph.defragment(mover);
        self.order.defragment(mover);
        if let Some(projection) = &mut self.projection {
            projection.defragment(mover);
        }

        self.elements.defragment(mover);
        mover.each(self.elements.len(), |mover, index| {
            let element = &mut self.elements.get_mut(index)[0];
            mover.slice(&mut element.name);
            mover.slice(&mut element.attributes);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vector::Quantization;
    use dovetail_base::rng::Rng;
    use std::collections::BTreeMap;

    fn format(dimension: usize) -> VectorFormat {
        let quantization = Quantization::Q8;
        VectorFormat {
            dimension,
            quantization,
        }
    }

    fn any_vector(format: VectorFormat, rng: &mut Rng) -> Vec<u8> {
        let components = (0..format.dimension).map(|_| rng.below(200) as f32 - 100.0);
        format.encode(&components.collect::<Vec<_>>())
    }

    #[test]
    fn each_name_keeps_its_vector_and_attributes_while_others_come_and_go() {
        let mut set = VectorSet::new(format(4), 4, None);
        let mut model = BTreeMap::new();
        let rng = &mut Rng::new(1);
        for step in 0..6000 {
            let name = rng.below(1200).to_string().into_bytes();
            if rng.below(4) < if step < 3000 { 1 } else { 3 } {
                assert_eq!(set.remove(&name), model.remove(&name).is_some());
                continue;
            }
            let vector = any_vector(format(4), rng);
            let attributes = b"x".repeat(step % 3 * 20);
            let (node, put) = set.put(&name, Vector(&vector), 8);
            set.set_attributes(node, &attributes);
            assert_eq!(
                put == Put::Added,
                model.insert(name, (vector, attributes)).is_none()
            );
        }
        set.check();
        let found = set.range(Bound::Unbounded, Bound::Unbounded).map(|node| {
            let vector = set.vector(node);
            let attributes = set.attributes(node);
            (
                set.name(node).to_vec(),
                (vector.0.to_vec(), attributes.unwrap_or_default().to_vec()),
            )
        });
        assert!(found.eq(model));
    }

    #[test]
    fn an_element_with_100_components_takes_about_300_bytes() {
        let mut set = VectorSet::new(format(100), M_DEFAULT, None);
        let rng = &mut Rng::new(2);
        for number in 0..2048 {
            let name = format!("item:{number}");
            set.put(name.as_bytes(), Vector(&any_vector(format(100), rng)), 1);
        }
        let each = set.memory() / set.len();
        assert!((280..320).contains(&each), "{each} bytes");
    }
}
